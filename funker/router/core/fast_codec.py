"""Fast paths for encoding and decoding the headers of the most frequent messages. Pure.

Encoding covers CALL and PONG. A dispatched CALL gets a new function, session, deadline and attempt,
and is encoded exactly as by `encode` in a third of the time: the fields that address the replica
are encoded only once, and most calls have few other fields.

Decoding covers ACCEPT, PART, MORE, RESULT and ACK, which are only forwarded. The router needs just
the call id, but must be sure that the receiver can decode the message. So each pattern matches a
complete header as `encode` writes it. Anything that doesn't match falls back to `decode`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from funker.protocol.messages import PROTOCOL, Call
from funker.util.fast_json import dumps, loads

#: CALL fields that the router overwrites, or that only the router needs.
_ROUTER_FIELDS = {
    "id",
    "function",
    "session",
    "link",
    "deadline_ms",
    "attempt",
    "resend",
    "accepted_by",
    "missing_ms",
    "routers",
    "credential",
    "access_tag",
    "caller",
    "operator",
    "lease",
    "affinity",
    "in_canary",
    "probe",
    "priority",
}
#: The fields that are copied unchanged, each with its default value, which is omitted.
_COPIED_FIELDS = {
    name: value for name, value in Call._header_defaults.items() if name not in _ROUTER_FIELDS
}


def encode_address(function: str, session: str, link: int) -> bytes:
    """Encode the header fields that address a replica. They are the same for all its calls."""
    fields: dict[str, object] = {"function": function, "session": session}
    return _encode_fields(fields | {"link": link} if link else fields)


def encode_call_header(
    call: Call,
    address: bytes,
    *,
    deadline_ms: int,
    attempt: int,
    caller: str = "",
    is_operator: bool = False,
) -> bytes:
    """Encode a CALL header. `address` comes from `encode_address`. The deadline is relative."""
    values = call.__dict__
    fields = {
        name: value
        for name, default in _COPIED_FIELDS.items()
        if (value := values[name]) != default
    }
    if attempt != 1:
        fields["attempt"] = attempt
    if caller:
        fields["caller"] = caller
    if is_operator:
        fields["operator"] = True
    rest = b"," + _encode_fields(fields) if fields else b""
    return b'{"id":"%s",%s,"deadline_ms":%d%s}' % (call.id.encode(), address, deadline_ms, rest)


#: The fields that end every PONG. Like `encode`, this omits the protocol if it is the default.
_PONG_END = b',"parts":true}' if PROTOCOL == 1 else b',"parts":true,"protocol":%d}' % PROTOCOL


def encode_pong(
    number: int, epoch: bytes, *, stamp: int, known: bool, max_body: int
) -> list[bytes]:
    """Encode a PONG exactly as `encode` would. `epoch` comes from `json_text`.

    For a new peer, the PONG also announces the body size limit.
    """
    rest = b"" if known else b',"known":false,"max_body":%d,"many_acks":true' % max_body
    head = b'{"number":%d,"epoch":%s,"stamp":%d%s' % (number, epoch, stamp, rest)
    return [b"PONG", head + _PONG_END]


def json_text(text: str) -> bytes:
    return dumps(text)


def _encode_fields(values: dict[str, object]) -> bytes:
    return dumps(values)[1:-1]


#: The start of a JSON header, up to and including the call's id, which is captured.
_ID = rb'\{"id":"([0-9a-f]{32})"'
#: A JSON string of printable ASCII without quotes or escapes, short enough for a header.
_TEXT = rb'"[ !#-\[\]-~]{0,1000}"'
#: A non-negative JSON integer of at most 15 digits, which is always below 2**53.
_COUNT = rb"(?:0|[1-9][0-9]{0,14})"
_STAT = rb'"[a-z_]{1,20}":' + _COUNT
#: A JSON object of named integers.
_STATS = rb"\{" + _STAT + rb"(?:," + _STAT + rb"){0,20}\}"
_TIMES = rb'(?:,"times":' + _STATS + rb")?"
_PROCESS = rb'(?:,"process":' + _STATS + rb")?"
_CONTENT_TYPE = rb'(?:,"content_type":' + _TEXT + rb")?"
_REPLICA = rb'(?:,"replica":' + _TEXT + rb")?"
_SEEN = rb'(?:,"seen":' + _COUNT + rb")?"

_header_matchers = {
    b"ACCEPT": re.compile(_ID + _REPLICA + rb"\}").fullmatch,
    b"RESULT": re.compile(_ID + _CONTENT_TYPE + _REPLICA + _TIMES + _PROCESS + rb"\}").fullmatch,
    b"ACK": re.compile(_ID + rb"\}").fullmatch,
    b"PART": re.compile(_ID + rb',"at":' + _COUNT + rb"\}").fullmatch,
    b"MORE": re.compile(_ID + _SEEN + rb',"room":' + _COUNT + rb"\}").fullmatch,
}
_stats_finders = {
    name: re.compile(rb',"%s":(' % name.encode() + _STATS + rb")").search
    for name in ("times", "process")
}
#: Finds the HTTP status in a RESULT header.
_http_status = re.compile(rb'"status":\s*(\d{3})\b').search
#: The maximum number of frames by message kind: the kind, the header and, for some, a body.
_MAX_FRAMES = {b"ACCEPT": 2, b"RESULT": 3, b"ACK": 2, b"PART": 3, b"MORE": 2}


def read_id(frames: Sequence[bytes]) -> str | None:
    """Return the call id, or None if the message needs a full `decode`."""
    kind = frames[0]
    fullmatch = _header_matchers.get(kind)
    if fullmatch is None or not 2 <= len(frames) <= _MAX_FRAMES[kind]:
        return None
    match = fullmatch(frames[1])
    return match[1].decode() if match else None


def http_status(header: bytes) -> int | None:
    """Return the HTTP status in a RESULT header, or None if it has none.

    JSON escapes quotes inside strings, so the pattern can only match the field itself.
    """
    match = _http_status(header) if b'"http"' in header else None
    return int(match[1]) if match else None


def read_stats(name: str, header: bytes) -> dict[str, int]:
    """Extract `times` or `process` from a RESULT header. Empty unless formatted as by `encode`."""
    match = _stats_finders[name](header)
    return loads(match[1]) if match else {}
