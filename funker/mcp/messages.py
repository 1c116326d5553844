"""Parses and builds the JSON-RPC messages of a Model Context Protocol (MCP) tool server. Pure.

Since version 2026-07-28, each request states its protocol version in `_meta`. Older clients begin
with an `initialize` handshake. Both are handled statelessly, so any gateway process can respond.
"""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from funker import __version__
from funker.mcp.error_codes import error_details
from funker.protocol.errors import BadRequest

#: Protocol versions without a handshake.
MODERN_VERSIONS = ("2026-07-28",)
#: Protocol versions with an `initialize` handshake, newest first.
LEGACY_VERSIONS = ("2025-11-25", "2025-06-18", "2025-03-26")
#: The only version with JSON-RPC batches. Its clients send no version header.
_BATCH_VERSION = "2025-03-26"
#: Maximum number of messages in a batch, whose results are all in memory at once.
MAX_BATCH_SIZE = 20

# JSON-RPC and MCP error codes.
PARSE_ERROR = -32700
INVALID_REQUEST = -32600
METHOD_NOT_FOUND = -32601
INVALID_PARAMS = -32602
INTERNAL_ERROR = -32603
_HEADER_MISMATCH = -32020
_UNSUPPORTED_VERSION = -32022

#: Cache hints for tool lists. They are private because a list depends on the token.
CACHE_HINTS = {"ttlMs": 10_000, "cacheScope": "private"}
#: The prefix of the keys that MCP reserves in a message's `_meta`.
_META = "io.modelcontextprotocol/"
#: By method, the parameter that a modern client mirrors in the header `Mcp-Name`.
_NAME_PARAMETERS = {"tools/call": "name", "prompts/get": "name", "resources/read": "uri"}
#: A `traceparent` of W3C Trace Context. Later versions may append fields.
_TRACEPARENT = re.compile(r"[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(?:-[!-~]{0,200})?")
_SERVER = {"name": "funker", "version": __version__}


class Refused(Exception):
    """Raised to respond with a JSON-RPC error, before any tool has started.

    `code` is JSON-RPC's code, `funker_code` Funker's, and `status` the HTTP status.
    """

    def __init__(
        self,
        code: int,
        message: str,
        status: int = 200,
        *,
        funker_code: str = BadRequest.code,
        **data: Any,
    ) -> None:
        super().__init__(message)
        self.status = status
        data |= error_details(funker_code, retry_safe=True)
        self.error = {"code": code, "message": message, "data": data}


class Message(NamedTuple):
    #: None for a notification, which gets no response.
    id: Any = None
    method: str = ""
    params: Mapping[str, Any] = {}
    meta: Mapping[str, Any] = {}

    @property
    def is_request(self) -> bool:
        """Whether the sender waits for a response, unlike for a notification or a response."""
        return self.id is not None and bool(self.method)

    @property
    def version(self) -> Any:
        """The protocol version in `_meta`, or None for legacy clients."""
        return self.meta.get(f"{_META}protocolVersion")

    @property
    def traceparent(self) -> str:
        """The trace context in `_meta`, or "" if there is no valid one."""
        value = self.meta.get("traceparent")
        return value if isinstance(value, str) and _TRACEPARENT.fullmatch(value) else ""

    def result(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        if not self.version:
            return self.response(result=dict(fields))
        meta = {f"{_META}serverInfo": _SERVER, **fields.get("_meta", {})}
        return self.response(result={"resultType": "complete", **fields, "_meta": meta})

    def response(self, **fields: Any) -> dict[str, Any]:
        return {"jsonrpc": "2.0", **({} if self.id is None else {"id": self.id}), **fields}


def parse(body: bytes) -> Any:
    """Parse the JSON of a message or a batch. Raises `Refused`."""
    try:
        return json.loads(body)
    except ValueError, RecursionError:
        raise Refused(PARSE_ERROR, "the body isn't JSON", 400) from None


def envelope(fields: Any) -> Message:
    """Return only the id and method of a message, even of an invalid one, to respond to it."""
    if not isinstance(fields, dict):
        return Message()
    id = fields.get("id")
    is_valid_id = type(id) in (str, int) or (type(id) is float and math.isfinite(id))
    return Message(id if is_valid_id else None, str(fields.get("method", "")))


def read(fields: Any) -> Message:
    """Validate one parsed JSON-RPC message. Raises `Refused`."""
    if not isinstance(fields, dict):
        raise Refused(INVALID_REQUEST, "a message has to be an object", 400)
    message = envelope(fields)
    # Responses may have the id null, and some clients give it to their notifications.
    is_request = bool(message.method) and not message.method.startswith("notifications/")
    has_id = "id" in fields if is_request else fields.get("id") is not None
    if has_id and message.id is None:
        raise Refused(INVALID_REQUEST, "id has to be a string or a number", 400)
    if not message.method and not {"result", "error"} & fields.keys():
        raise Refused(INVALID_REQUEST, "the message has no method", 400)
    params = _object(fields, "params")
    _object(params, "arguments")
    return message._replace(params=params, meta=_object(params, "_meta"))


def check_batch(batch: Sequence[Any], headers: Mapping[bytes, bytes]) -> None:
    """Raise `Refused` for a batch that is invalid as a whole."""
    if headers.get(b"mcp-protocol-version", b"") not in (b"", _BATCH_VERSION.encode()):
        raise Refused(INVALID_REQUEST, f"only the version {_BATCH_VERSION} has batches", 400)
    if not 0 < len(batch) <= MAX_BATCH_SIZE:
        raise Refused(INVALID_REQUEST, f"a batch has to have 1 to {MAX_BATCH_SIZE} messages", 400)
    ids = [message.id for message in map(envelope, batch) if message.is_request]
    if len({*ids}) < len(ids):
        raise Refused(INVALID_REQUEST, "the requests of a batch need different ids", 400)


def check_cursor(message: Message) -> None:
    """Raise `Refused` for a request with a cursor. Lists have one page, so no cursor is valid."""
    if message.params.get("cursor") not in (None, ""):
        raise Refused(INVALID_PARAMS, "invalid cursor: request the list without one")


def _object(fields: Mapping[str, Any], name: str) -> dict[str, Any]:
    if not isinstance(value := fields.get(name) or {}, dict):
        raise Refused(INVALID_PARAMS, f"{name} has to be an object", 400)
    return value


def headers_for(message: Message) -> dict[str, str]:
    """Return the HTTP headers in which a modern client must mirror its message."""
    if message.version is None:
        return {}
    parameter = _NAME_PARAMETERS.get(message.method)
    name_header = {"mcp-name": str(message.params.get(parameter))} if parameter else {}
    return {
        "mcp-protocol-version": str(message.version),
        "mcp-method": message.method,
        **name_header,
    }


def check_version(message: Message, headers: Mapping[bytes, bytes]) -> None:
    """Raise `Refused` for an unsupported version, or for headers that contradict the message."""
    header_version = (
        headers.get(b"mcp-protocol-version", b"").decode("latin-1") or LEGACY_VERSIONS[-1]
    )
    if (version := message.version or header_version) not in (*MODERN_VERSIONS, *LEGACY_VERSIONS):
        supported = [*MODERN_VERSIONS, *LEGACY_VERSIONS]
        raise Refused(
            _UNSUPPORTED_VERSION, "unsupported version", 400, supported=supported, requested=version
        )
    for name in ("protocolVersion", "clientCapabilities") if version in MODERN_VERSIONS else ():
        if _META + name not in message.meta:
            raise Refused(INVALID_PARAMS, f"_meta lacks {_META}{name}", 400)
    for name, value in headers_for(message).items():
        encoded = value.encode(errors="replace")
        if headers.get(name.encode()) not in (
            encoded,
            b"=?base64?%b?=" % base64.b64encode(encoded),
        ):
            raise Refused(_HEADER_MISMATCH, f"the header {name} isn't {value!r}", 400)


def lifecycle_result(message: Message) -> dict[str, Any]:
    """Return the result of `initialize`, `server/discover` or `ping`. Raises `Refused`."""
    common: dict[str, Any] = {"capabilities": {"tools": {}}}
    if message.method == "initialize":
        version = (
            requested
            if (requested := message.params.get("protocolVersion")) in LEGACY_VERSIONS
            else LEGACY_VERSIONS[0]
        )
        return {**common, "protocolVersion": version, "serverInfo": _SERVER}
    if message.method == "server/discover":
        return {**common, "supportedVersions": [*MODERN_VERSIONS, *LEGACY_VERSIONS], **CACHE_HINTS}
    if message.method == "ping" and not message.version:
        return {}
    raise Refused(METHOD_NOT_FOUND, f"no method {message.method}", 404 if message.version else 200)
