"""`/mcp`: exposes the functions that a token may call as Model Context Protocol (MCP) tools."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import json
import secrets
from collections.abc import Mapping
from typing import Any

from funker.client.call_encoding import request
from funker.client.caller_settings import max_body
from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.api.tool_list import ToolCache
from funker.gateway.http.cycle import RequestCycle
from funker.gateway.http.response import text_response
from funker.gateway.http.types import Header
from funker.gateway.request.function_cache import FunctionCache
from funker.gateway.request.headers import credential_of
from funker.gateway.request.routes import host_of
from funker.mcp import messages, tool_calls
from funker.mcp.messages import Message, Refused
from funker.mcp.tool_schema import validation_errors
from funker.protocol.errors import CallError, PayloadTooLarge, Unauthorized
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.framing import ChunkReader
from funker.protocol.messages import JSON, Call, Cancel, Error, Result

#: Interval of heartbeats during a tool call. Clients time out after 60 s without one.
HEARTBEAT_INTERVAL_S = 5.0
#: Maximum number of argument validation errors in one response.
_MAX_VALIDATION_ERRORS = 10
_SESSION_HEADER = b"mcp-session-id"
_EVENT_STREAM_HEADERS = [
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-cache"),
    (b"x-accel-buffering", b"no"),
]
_NO_TOKEN = "A valid token is required. `funker mcp` prints a command with one."  # noqa: S105


class Mcp:
    """The MCP endpoint. `timeout_s` is how long a tool call may wait for its result to begin."""

    def __init__(self, router: LoopTransport, cache: FunctionCache, timeout_s: float) -> None:
        self._router = router
        self._cache = cache
        self._timeout_s = timeout_s
        self.tools = ToolCache(router)

    async def __call__(self, cycle: RequestCycle) -> None:
        """Handle one JSON-RPC message."""
        request_headers = dict(cycle.head.headers)
        message = Message()
        status = 200
        headers: list[Header] = []
        try:
            self._check(cycle.head.method, request_headers)
            message = messages.read(await _body(cycle))
            credential = credential_of(request_headers.get(b"authorization", b"").decode("latin-1"))
            if message.id is None or not message.method:
                if message.method == "notifications/cancelled":
                    # Cancel through the router, since another gateway process may own the call.
                    id = _call_id(credential, request_headers, message.params.get("requestId"))
                    self._router.report(Cancel(id=id))
                await cycle.respond(202, [(b"content-length", b"0")], b"")
                return
            messages.check_version(message, request_headers)
            if (result := await self._result(message, credential, cycle)) is None:
                return
            payload = message.result(result)
            if message.method == "initialize":  # the session id only scopes later cancellations
                headers.append((_SESSION_HEADER, secrets.token_hex(16).encode()))
        except Refused as refused:
            status = refused.status
            payload = message.response(error=refused.error)
            if status == 405:
                headers.append((b"allow", b"POST"))
        except CallError as error:
            status = error.status
            error_message = f"{error.message}. {error.hint}"
            if isinstance(error, Unauthorized):  # without `resource_metadata`: there is no OAuth
                status = 401
                error_message = _NO_TOKEN
                headers.append((b"www-authenticate", b'Bearer realm="funker"'))
            payload = message.response(
                error={"code": messages.INTERNAL_ERROR, "message": error_message}
            )
        await cycle.respond(*text_response(status, json.dumps(payload), headers, content_type=JSON))

    def _check(self, method: str, request_headers: Mapping[bytes, bytes]) -> None:
        if method != "POST":  # checked before the token, or clients would start OAuth discovery
            raise Refused(messages.INVALID_REQUEST, "messages are sent with POST", 405)
        if (origin := request_headers.get(b"origin")) is not None:
            host = host_of([(b"host", origin.partition(b"://")[2])])
            if not self._cache.hosts.is_dashboard(host):
                raise Refused(
                    messages.INVALID_REQUEST, "cross-origin requests are not allowed", 403
                )

    async def _result(
        self, message: Message, credential: str, cycle: RequestCycle
    ) -> dict[str, Any] | None:
        """Return the result of a request, or None if it has been sent as an event stream."""
        tools = await self.tools.get(credential, bypass_cache=message.method == "tools/list")
        if message.method == "tools/list":
            return {"tools": [tool.definition for tool in tools.values()], **messages.CACHE_HINTS}
        if message.method != "tools/call":
            return messages.lifecycle_result(message)
        name = str(message.params.get("name"))
        arguments = message.params.get("arguments") or {}
        tool = tools.get(name)
        if tool is None or any(validation_errors(arguments, tool.definition["inputSchema"])):
            # The cached tool may predate a deploy.
            tool = (await self.tools.get(credential, bypass_cache=True)).get(name)
            if tool is None:
                raise Refused(messages.INVALID_PARAMS, f"Unknown tool: {name}")
            errors = validation_errors(arguments, tool.definition["inputSchema"])
            if first_errors := [*itertools.islice(errors, _MAX_VALIDATION_ERRORS)]:
                return tool_calls.failure(*first_errors, "Nothing was done. Correct the arguments.")
        try:
            content_type, body = tool_calls.body_for(arguments, tool.signature)
        except ValueError as error:
            return tool_calls.failure(f"a text or data URL can't be read: {error}")
        request_headers = dict(cycle.head.headers)
        call = request(tool.function, body, content_type, deadline=self._timeout_s).replace(
            id=_call_id(credential, request_headers, message.id),
            credential=credential,
            source="mcp",
            stream=WINDOW_BYTES,
            traceparent=request_headers.get(b"traceparent", b"").decode("latin-1"),
        )
        return await _ToolCall(message, cycle).result(self._router, call)


class _ToolCall:
    """A running tool call. The response becomes an event stream at the first progress update."""

    def __init__(self, message: Message, cycle: RequestCycle) -> None:
        self._message = message
        self._cycle = cycle
        self._progress_token = message.meta.get("progressToken")
        self._progress_count = 0

    async def result(self, router: LoopTransport, call: Call) -> dict[str, Any] | None:
        heartbeat_task = asyncio.create_task(self._send_heartbeats(call.function))
        try:
            outcome = await router.begin_routed(call)
            if isinstance(outcome, AsyncStreamReader):
                outcome = await self._collect(outcome)
        except CallError as error:
            outcome = Error(**error.fields())
        finally:
            heartbeat_task.cancel()
        result = tool_calls.tool_result(outcome)
        if not self._progress_count:
            return result
        await self._cycle.end(_event(self._message.result(result)))
        return None

    async def _collect(self, reader: AsyncStreamReader) -> Result:
        """Collect a streamed result into one `Result`, reporting each chunk as progress."""
        chunk_reader = ChunkReader()
        chunks = []
        size = 0
        try:
            async for data in reader:
                if (size := size + len(data)) > max_body():
                    raise PayloadTooLarge(f"the result has more than {max_body()} bytes")
                for chunk in chunk_reader.chunks(data):
                    chunks.append(chunk)
                    if self._progress_token is not None:
                        await self._send_progress(chunk[:1000].decode(errors="replace"))
        finally:
            reader.close()
        head = reader.head
        body = b"[%b]" % b",".join(chunks) if head.items else b"".join(chunks)
        return Result(id=head.id, content_type=head.content_type, http=head.http, body=body)

    async def _send_heartbeats(self, function: str) -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)
            await self._send_progress(f"{function} is running")

    async def _send_progress(self, message: str) -> None:
        self._progress_count += 1
        progress = {
            "progressToken": self._progress_token,
            "progress": self._progress_count,
            "message": message,
        }
        if self._progress_count == 1:
            await self._cycle.begin(200, _EVENT_STREAM_HEADERS)
        notification = {"jsonrpc": "2.0", "method": "notifications/progress", "params": progress}
        await self._cycle.write(b":\n\n" if self._progress_token is None else _event(notification))


def _event(message: Mapping[str, Any]) -> bytes:
    return f"event: message\ndata: {json.dumps(message)}\n\n".encode()


def _call_id(credential: str, request_headers: Mapping[bytes, bytes], request_id: object) -> str:
    """Derive the call id from the session and request id, so that any gateway can cancel the call.

    Without a session, the id is random.
    """
    session = request_headers.get(_SESSION_HEADER) or secrets.token_bytes(16)
    return hashlib.sha256(repr((credential, session, request_id)).encode()).hexdigest()[:32]


async def _body(cycle: RequestCycle) -> bytes:
    body = bytearray()
    has_more = True
    while has_more:
        data, has_more = await cycle.read()
        body += data
        if len(body) > max_body():
            raise PayloadTooLarge(f"the message has more than {max_body()} bytes")
    return bytes(body)
