"""Caches the functions that a token may call, as MCP tools. The router still checks each call."""

from __future__ import annotations

import time
from typing import Any, NamedTuple

from funker.admin import dashboard_api
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.api.builtin_calls import CALL_TIMEOUT_S
from funker.mcp import tool_schema
from funker.mcp.tool_output import ToolOutput, tool_output
from funker.protocol.errors import CallError, Unauthorized
from funker.spec import signature as parameters
from funker.spec.signature_schema import Schema

#: How long a token's tool list is reused.
CACHE_TTL_S = 5.0
#: How long a call waits for a new list before it uses the expired one.
REFRESH_TIMEOUT_S = 2.0
#: Maximum number of cached tool lists. The cache is cleared when it is full.
MAX_CACHE_ENTRIES = 256


class Tool(NamedTuple):
    function: str
    signature: parameters.Signature
    #: The tool's entry in the result of `tools/list`.
    definition: dict[str, Any]
    #: The exact schema of the arguments. The definition has a simplified one.
    schema: Schema
    output: ToolOutput | None


class ToolCache:
    def __init__(self, router: LoopTransport) -> None:
        self._router = router
        self._entries: dict[str, tuple[float, dict[str, Tool]]] = {}

    async def get(self, credential: str, *, bypass_cache: bool = False) -> dict[str, Tool]:
        """Return the tools by name. Raises `CallError`, also for an unknown token."""
        fetched_at, tools = self._entries.get(credential, (-CACHE_TTL_S, {}))
        if bypass_cache or time.monotonic() > fetched_at + CACHE_TTL_S:
            has_fallback = bool(tools) and not bypass_cache
            timeout_s = REFRESH_TIMEOUT_S if has_fallback else CALL_TIMEOUT_S
            try:
                tools = await self._fetch(credential, timeout_s, bypass_cache=bypass_cache)
            except CallError as error:
                # Known tools stay callable while the job service or the reconciler is down.
                if not has_fallback or isinstance(error, Unauthorized):
                    raise
            if len(self._entries) >= MAX_CACHE_ENTRIES:
                self._entries = {}
            self._entries[credential] = time.monotonic(), tools
        return tools

    async def _fetch(
        self, credential: str, timeout_s: float, *, bypass_cache: bool
    ) -> dict[str, Tool]:
        request = dashboard_api.tools(bypass_cache=bypass_cache)
        call = request.call(deadline=timeout_s, idempotent=True).replace(credential=credential)
        listed = [_tool(**fields) for fields in request.result(await self._router.run_routed(call))]
        return {tool.definition["name"]: tool for tool in listed}


def _tool(name: str, label: str, is_idempotent: bool, **_: object) -> Tool:
    signature = parameters.read({parameters.LABEL: label})
    definition = tool_schema.tool_definition(name, signature, is_idempotent=is_idempotent)
    schema = tool_schema.arguments_schema(signature)
    return Tool(name, signature, definition, schema, tool_output(signature))
