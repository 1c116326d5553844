"""Caches the functions that a token may call, as MCP tools. The router still checks each call."""

from __future__ import annotations

import time
from typing import Any, NamedTuple

from funker.admin import dashboard_api
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.api.builtin_calls import CALL_TIMEOUT_S
from funker.mcp import tool_schema
from funker.spec import signature as parameters

#: How long a token's tool list is reused.
CACHE_TTL_S = 5.0
#: Maximum number of cached tool lists. The cache is cleared when it is full.
MAX_CACHE_ENTRIES = 256


class Tool(NamedTuple):
    function: str
    signature: parameters.Signature
    #: The tool's entry in the result of `tools/list`.
    described: dict[str, Any]


class ToolList:
    def __init__(self, router: LoopTransport) -> None:
        self._router = router
        self._kept: dict[str, tuple[float, dict[str, Tool]]] = {}

    async def of(self, credential: str, *, is_new: bool = False) -> dict[str, Tool]:
        """Return the tools by name. Raises `CallError`, also for an unknown token."""
        fetched_at, tools = self._kept.get(credential, (-CACHE_TTL_S, {}))
        if is_new or time.monotonic() > fetched_at + CACHE_TTL_S:
            request = dashboard_api.tools(bypass_cache=is_new)
            call = request.call(deadline=CALL_TIMEOUT_S).replace(credential=credential)
            listed = [
                _tool(**fields) for fields in request.result(await self._router.run_routed(call))
            ]
            tools = {tool.described["name"]: tool for tool in listed}
            if len(self._kept) >= MAX_CACHE_ENTRIES:
                self._kept = {}
            self._kept[credential] = time.monotonic(), tools
        return tools


def _tool(name: str, label: str, is_idempotent: bool, **_: object) -> Tool:
    signature = parameters.read({parameters.LABEL: label})
    return Tool(
        name, signature, tool_schema.described(name, signature, is_idempotent=is_idempotent)
    )
