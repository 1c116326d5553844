"""`/mcp`: exposes the functions that a token may call as Model Context Protocol (MCP) tools."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
import secrets
import time
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any, NamedTuple

from funker.client.call_encoding import request
from funker.client.caller_settings import max_body
from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.api.tool_list import Tool, ToolCache
from funker.gateway.http.cycle import RequestCycle
from funker.gateway.http.response import text_response
from funker.gateway.http.types import Header
from funker.gateway.request.admitter import Admitter
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.errors import Denial
from funker.gateway.request.headers import endpoint_credential
from funker.gateway.request.routes import host_of
from funker.gateway.response.error_filter import ErrorFilter
from funker.mcp import messages, tool_calls
from funker.mcp.messages import Message, Refused
from funker.mcp.progress import Progress
from funker.mcp.result_content import MAX_ATTACHED_BYTES
from funker.mcp.tool_arguments import TOO_DEEP, checked_arguments
from funker.protocol.errors import (
    CallError,
    FunctionNotFound,
    PayloadTooLarge,
    RouterUnavailable,
    Unauthorized,
)
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.framing import ChunkReader
from funker.protocol.messages import BYTES, JSON, Call, Cancel, Error, Result
from funker.telemetry.proxy_stats import STALE_ACCESS

#: Interval of heartbeats during a tool call. Clients time out after 60 s without one.
HEARTBEAT_INTERVAL_S = 5.0
#: Larger results are converted in a thread, because that can take seconds.
_MAX_INLINE_RESULT_BYTES = 256 * 1024
#: The official Python client 2.x fails a call at a server-sent event of 1 MiB. This much fits in
#: one, as base64 and with a text.
_MAX_ATTACHED_BYTES_IN_SMALL_EVENT = 600_000
_SMALL_EVENT_USER_AGENT = b"python-httpx2/"
_SESSION_HEADER = b"mcp-session-id"
_EVENT_STREAM = "text/event-stream"
_UNBUFFERED_HEADERS = [(b"cache-control", b"no-cache"), (b"x-accel-buffering", b"no")]
#: By HTTP status. The challenge has no `resource_metadata`, because there is no OAuth.
_REFUSAL_HEADERS = {
    401: [(b"www-authenticate", b'Bearer realm="funker"')],
    405: [(b"allow", b"POST")],
}
_NO_TOKEN = "A valid token is required. `funker mcp` prints a command with one."  # noqa: S105


class _Reply(NamedTuple):
    """A JSON-RPC response, with the HTTP status and headers that it has outside a batch."""

    payload: dict[str, Any]
    status: int = 200
    headers: Sequence[Header] = ()


class _Exchange:
    """One POST. Its response is JSON, or an event stream from the first progress update on."""

    def __init__(self, cycle: RequestCycle, admitter: Admitter) -> None:
        self.headers = dict(cycle.head.headers)
        self.credential = endpoint_credential(self.headers)
        self.client = admitter.client(cycle.head.client, cycle.head.headers, self.credential)
        self._cycle = cycle
        #: The content type of the response, once it has begun.
        self._content_type = ""

    @property
    def max_attached_bytes(self) -> int:
        """How many bytes of pictures and files the client can receive in this response."""
        has_small_events = self.headers.get(b"user-agent", b"").startswith(_SMALL_EVENT_USER_AGENT)
        if has_small_events and self._content_type == _EVENT_STREAM:
            return _MAX_ATTACHED_BYTES_IN_SMALL_EVENT
        return MAX_ATTACHED_BYTES

    def call_id(self, request_id: object) -> str:
        """Derive a call id from the session and request id, so that any gateway can cancel it.

        Without a session, the id is random.
        """
        session = self.headers.get(_SESSION_HEADER) or secrets.token_bytes(16)
        identity = repr((self.credential, session, request_id))
        return hashlib.sha256(identity.encode()).hexdigest()[:32]

    async def notify(self, notification: Mapping[str, Any]) -> None:
        await self.begin(_EVENT_STREAM)
        if self._content_type == _EVENT_STREAM:
            await self._cycle.write(_event(notification))

    async def keep_alive(self) -> None:
        """Send bytes without meaning. Prefers JSON, whose size clients don't limit."""
        may_be_cancelled = _SESSION_HEADER in self.headers
        await self.begin(_EVENT_STREAM if may_be_cancelled else JSON)
        await self._cycle.write(b"\n" if self._content_type == JSON else b":\n\n")

    async def begin(self, content_type: str) -> None:
        """Begin the response, unless it has begun."""
        if not self._content_type:
            self._content_type = content_type
            headers = [(b"content-type", content_type.encode()), *_UNBUFFERED_HEADERS]
            await self._cycle.begin(200, headers)

    async def finish(self, replies: Sequence[_Reply], *, is_batch: bool = False) -> None:
        payloads = [reply.payload for reply in replies]
        if self._content_type == _EVENT_STREAM:
            await self._cycle.end(b"".join(map(_event, payloads)))
            return
        text = json.dumps(payloads if is_batch else payloads[0]) if payloads else ""
        if self._content_type:
            await self._cycle.end(text.encode())
        elif not replies:
            await self._cycle.respond(202, [(b"content-length", b"0")], b"")
        else:
            # A batch succeeds as a whole, unless its token is invalid.
            unauthorized = (reply for reply in replies if reply.status == 401)
            _, status, headers = next(unauthorized, _Reply({})) if is_batch else replies[0]
            await self._cycle.respond(*text_response(status, text, headers, content_type=JSON))


class Mcp:
    """The MCP endpoint."""

    def __init__(
        self,
        router: LoopTransport,
        refresher: FunctionCacheRefresher,
        admitter: Admitter,
    ) -> None:
        self._router = router
        self._refresher = refresher
        self._cache = refresher.cache
        self._admitter = admitter
        self._tools = ToolCache(router)

    async def __call__(self, cycle: RequestCycle) -> None:
        """Handle one JSON-RPC message, or a batch."""
        exchange = _Exchange(cycle, self._admitter)
        try:
            self._check(cycle.head.method, exchange.headers)
            body = messages.parse(await _body(cycle))
            if isinstance(body, list):
                messages.check_batch(body, exchange.headers)
        except (Refused, CallError) as error:
            await exchange.finish([_error_reply(Message(), error)])
            return
        if isinstance(body, list):
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(self._reply(fields, exchange)) for fields in body]
            replies = [task.result() for task in tasks]
        else:
            replies = [await self._reply(body, exchange)]
        await exchange.finish([*filter(None, replies)], is_batch=isinstance(body, list))

    def _check(self, method: str, request_headers: Mapping[bytes, bytes]) -> None:
        if method != "POST":  # checked before the token, or clients would start OAuth discovery
            raise Refused(messages.INVALID_REQUEST, "messages are sent with POST", 405)
        if (origin := request_headers.get(b"origin")) is not None:
            host = host_of([(b"host", origin.partition(b"://")[2])])
            if not host or not self._cache.hosts.is_dashboard(host):  # `null` has no host
                reason = "cross-origin requests are not allowed"
                raise Refused(messages.INVALID_REQUEST, reason, 403, funker_code=Unauthorized.code)

    async def _reply(self, fields: Any, exchange: _Exchange) -> _Reply | None:
        """Handle a message. Return None for a notification, and for a cancelled request."""
        try:
            message = messages.read(fields)
            if not message.is_request:
                if message.method == "notifications/cancelled":
                    # Cancel through the router, since another gateway process may own the call.
                    call_id = exchange.call_id(message.params.get("requestId"))
                    self._router.report(Cancel(id=call_id))
                return None
            messages.check_version(message, exchange.headers)
            result = await self._result(message, exchange)
        except Denial as denial:
            reason = f"{denial.message}. {denial.hint}"
            refused = Refused(
                messages.INTERNAL_ERROR, reason, denial.status, funker_code=denial.code
            )
            return _error_reply(messages.envelope(fields), refused)._replace(headers=denial.headers)
        except (Refused, CallError) as error:
            return _error_reply(messages.envelope(fields), error)
        if result is None:
            await exchange.begin(_EVENT_STREAM)  # only that can end without a response
            return None
        if message.method == "initialize":  # the session id only scopes later cancellations
            session = (_SESSION_HEADER, secrets.token_hex(16).encode())
            return _Reply(message.result(result), headers=[session])
        return _Reply(message.result(result))

    async def _result(self, message: Message, exchange: _Exchange) -> dict[str, Any] | None:
        """Return the result of a request, or None if the client has cancelled it."""
        credential = exchange.credential
        tools = await self._tools.get(credential, bypass_cache=message.method == "tools/list")
        if message.method == "tools/list":
            messages.check_cursor(message)
            names = [tool.function for tool in tools.values()]
            visible = await self._admitter.visible(names, exchange.client)
            definitions = [tool.definition for tool in tools.values() if tool.function in visible]
            return {"tools": definitions, **messages.CACHE_HINTS}
        if message.method != "tools/call":
            return messages.lifecycle_result(message)
        name = str(message.params.get("name"))
        tool = tools.get(name)
        arguments, errors = _checked_arguments(message, tool) if tool else ({}, [])
        if tool is None or errors:
            # The cached tool may predate a deploy.
            tool = (await self._tools.get(credential, bypass_cache=True)).get(name)
            if tool is None:
                reason = f"Unknown tool: {name}"
                raise Refused(messages.INVALID_PARAMS, reason, funker_code=FunctionNotFound.code)
            arguments, errors = _checked_arguments(message, tool)
            if errors:  # they describe the tool
                await self._admitter.require(tool.function, exchange.client, 0)
                return tool_calls.invalid_arguments(*errors, tool_calls.CORRECT_ARGUMENTS_ADVICE)
        try:
            content_type, body = tool_calls.body_for(arguments, tool.signature)
        except ValueError as error:
            return tool_calls.invalid_arguments(f"a text or data URL can't be read: {error}")
        except RecursionError:
            return tool_calls.invalid_arguments(TOO_DEEP, tool_calls.CORRECT_ARGUMENTS_ADVICE)
        call = request(tool.function, body, content_type).replace(
            id=exchange.call_id(message.id),
            credential=credential,
            source="mcp",
            stream=WINDOW_BYTES,
            traceparent=message.traceparent
            or exchange.headers.get(b"traceparent", b"").decode("latin-1"),
        )
        return await _ToolCall(message, exchange, tool).result(
            self._router, call, self._begin(call, exchange)
        )

    async def _begin(self, call: Call, exchange: _Exchange) -> Result | Error | AsyncStreamReader:
        """Make a tool's call if its function admits the client. Raises `Denial`, `CallError`."""
        if not self._cache.find(call.function).is_listed:
            await self._refresher.refresh()
        while True:
            tag = await self._admitter.require(call.function, exchange.client)
            outcome = await self._router.begin_routed(call.replace(access_tag=tag))
            if not (isinstance(outcome, Error) and outcome.code == STALE_ACCESS):
                return outcome
            if not (outcome.retry_safe and await self._refresher.refresh()):
                raise RouterUnavailable(outcome.message, hint=outcome.hint)
            call = call.replace(id=secrets.token_hex(16))


class _ToolCall:
    """A running tool call, which reports its progress to the client."""

    def __init__(self, message: Message, exchange: _Exchange, tool: Tool) -> None:
        self._exchange = exchange
        self._tool = tool
        token = message.meta.get("progressToken")
        self._progress = None if token is None else Progress(token, time.monotonic())

    async def result(
        self,
        router: LoopTransport,
        call: Call,
        begin: Awaitable[Result | Error | AsyncStreamReader],
    ) -> dict[str, Any] | None:
        """Return the tool result, or None if the client has cancelled the call."""
        heartbeat_task = asyncio.create_task(self._send_heartbeats(call.function))
        try:
            outcome = await begin
            if isinstance(outcome, AsyncStreamReader):
                outcome = await self._collect(outcome)
        except CallError as error:
            outcome = Error(**error.fields())
        finally:
            heartbeat_task.cancel()
        if tool_calls.is_cancelled_by_client(outcome):
            return None
        if isinstance(outcome, Error):  # the tool list may have been cached for a removed key
            outcome = await ErrorFilter(router).for_token(outcome, call.function, call.credential)
        convert = functools.partial(
            tool_calls.tool_result,
            outcome,
            output=self._tool.output,
            max_attached_bytes=self._exchange.max_attached_bytes,
        )
        is_large = (
            isinstance(outcome, Result) and len(outcome.body or b"") > _MAX_INLINE_RESULT_BYTES
        )
        return await asyncio.to_thread(convert) if is_large else convert()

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
                    if self._progress is not None and reader.head.content_type != BYTES:
                        await self._send_progress(tool_calls.progress_message(reader.head, chunk))
        finally:
            reader.close()
        return tool_calls.joined_result(reader.head, chunks)

    async def _send_heartbeats(self, function: str) -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)
            if self._progress is None:
                await self._exchange.keep_alive()
            else:
                await self._send_progress(f"{function} is running")

    async def _send_progress(self, message: str) -> None:
        assert self._progress is not None
        if notification := self._progress.advance(message, time.monotonic()):
            await self._exchange.notify(notification)


def _event(message: Mapping[str, Any]) -> bytes:
    return f"event: message\ndata: {json.dumps(message)}\n\n".encode()


def _checked_arguments(message: Message, tool: Tool) -> tuple[dict[str, Any], list[str]]:
    return checked_arguments(message.params.get("arguments") or {}, tool.schema, tool.signature)


def _error_reply(message: Message, error: Refused | CallError) -> _Reply:
    refused = error if isinstance(error, Refused) else _as_refusal(error)
    headers = _REFUSAL_HEADERS.get(refused.status, ())
    return _Reply(message.response(error=refused.error), refused.status, headers)


def _as_refusal(error: CallError) -> Refused:
    """Convert an error from reading the request or the list of tools."""
    if isinstance(error, Unauthorized):
        return Refused(messages.INTERNAL_ERROR, _NO_TOKEN, 401, funker_code=error.code)
    reason = f"{error.message}. {error.hint}"
    return Refused(messages.INTERNAL_ERROR, reason, error.status, funker_code=error.code)


async def _body(cycle: RequestCycle) -> bytes:
    body = bytearray()
    has_more = True
    while has_more:
        data, has_more = await cycle.read()
        body += data
        if len(body) > max_body():
            raise PayloadTooLarge(f"the message has more than {max_body()} bytes")
    return bytes(body)
