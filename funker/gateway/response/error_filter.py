"""Gives the text of a function's errors only to clients with a valid token."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Any

from funker.client.transport.event_loop import LoopTransport
from funker.gateway.request.cache_refresh import ROUTER_QUERY_TIMEOUT_S
from funker.gateway.request.errors import HeadersTooLarge
from funker.gateway.request.function_request import Request
from funker.protocol.errors import CallError
from funker.protocol.hidden_errors import has_private_text, hidden, hides_errors
from funker.protocol.key_permissions import is_reserved
from funker.protocol.messages import Error
from funker.telemetry.proxy_stats import ASLEEP


class ErrorFilter:
    """Asks the router about each failed call, because the cache lags behind a deploy.

    Only the router can tell whether a token is valid. Without a reply, no token counts as valid.
    """

    def __init__(self, router: LoopTransport) -> None:
        self._router = router

    @staticmethod
    def applies_to(error: Error, function: str) -> bool:
        """Whether the error may have to be hidden. The job service filters the errors of jobs."""
        is_from_gateway = error.code in (ASLEEP, HeadersTooLarge.code)
        return has_private_text(error) and not (is_from_gateway or is_reserved(function))

    async def for_request(self, error: Error, request: Request) -> Error:
        """Return the error as the request's client may see it."""
        name = request.target.function
        if not self.applies_to(error, name):
            return error
        reply = await self._ask(name, request.credential)
        if not hides_errors(reply):
            return error
        if request.token and request.token != request.credential:  # at a public path
            reply = await self._ask(name, request.token)
        if reply.get("caller"):
            return error
        return hidden(error, function=name, call_id=request.request_id)

    async def for_token(self, error: Error, function: str, credential: str) -> Error:
        """Return the error as the holder of a token may see it, who was accepted a moment ago."""
        if self.applies_to(error, function):
            reply = await self._ask(function, credential)
            if hides_errors(reply) and not reply.get("caller"):
                return hidden(error, function=function, call_id="")
        return error

    async def _ask(self, function: str, credential: str) -> Mapping[str, Any]:
        reply: Mapping[str, Any] = {}
        if self._router.is_attached:
            with contextlib.suppress(CallError, TimeoutError):
                async with asyncio.timeout(ROUTER_QUERY_TIMEOUT_S):
                    reply = await self._router.query(
                        "function", function=function, credential=credential
                    )
        return reply
