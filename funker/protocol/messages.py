"""The messages of the wire protocol, and their codec. Pure.

A message is a list of frames: `kind` (ASCII), `header` (a JSON object of at most 64 KiB), and for
some kinds a `body` of opaque bytes.

- Each class below is one kind. Its annotations are the schema of the header.
- Fields with their default value aren't sent. Readers drop unknown fields, so that newer peers can
  add some.
- `decode` returns a `Message` or raises `ProtocolError`, whatever the frames are.
- An absent body (`None`) differs from an empty body (`b""`).

`tests/vectors/messages.json` has examples for implementations in other languages.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, NoReturn, Self, dataclass_transform

from funker.protocol.errors import CallError, PayloadTooLarge, ProtocolError, call_error
from funker.util.fast_json import dumps

#: The version of the protocol.
PROTOCOL = 1
#: Bytes. Router and replicas parse each header, so headers stay small.
MAX_HEADER = 64 * 1024
#: Bytes. The default of `FUNKER_MAX_BODY`.
MAX_BODY = 16 * 1024 * 1024
#: The port on which replicas accept direct calls.
REPLICA_PORT = 5570

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
BYTES = "application/octet-stream"
#: The answer of a job's call that has only paused: a line for each step that the job waits for.
PAUSE = "text/vnd.funker.pause"

#: Bytes of JSON to which `encode` shortens a text if the header is too large.
_CLIPPED = {
    "message": 4096,
    "hint": 1024,
    "exception_type": 1024,
    "traceback": 24 * 1024,
    "text": 24 * 1024,
    "output_tail": 24 * 1024,
}

# The types of header fields. _CHECKS has a check for each, by name.
Id = str  # 32 lower-case hexadecimal digits: 128 bits
Count = int  # 0 … 2**53 - 1, so that JSON numbers hold it in every language
Strings = Sequence[str]
Times = Mapping[str, Count]  # milliseconds by phase
Stamps = Mapping[str, Count]  # by epoch of a router
Figures = Mapping[str, Count]  # of a process, by name
HttpRequest = Mapping[str, Any]  # method, path, query: str; headers: pairs of name and value
HttpResponse = Mapping[str, Any]  # status: Count; headers: pairs of name and value

_is_hex128 = re.compile(r"[0-9a-f]{32}").fullmatch


_PAIRS = (list, tuple)


def _is_id(value: object) -> bool:
    return type(value) is str and _is_hex128(value) is not None


def _is_str(value: object) -> bool:
    return type(value) is str


def _is_bool(value: object) -> bool:
    return type(value) is bool


def _is_count(value: object) -> bool:
    return type(value) is int and 0 <= value < 2**53


def _is_counts(value: object) -> bool:
    return type(value) is dict and all(map(_is_count, value.values()))


def _is_strs(value: object) -> bool:
    return isinstance(value, list | tuple) and all(map(_is_str, value))


def _are_headers(value: object) -> bool:
    if type(value) is not list:
        return False
    for pair in value:  # runs for each request: `all` takes four times as long
        if type(pair) not in _PAIRS or len(pair) != 2:
            return False
        name, text = pair
        if type(name) is not str or type(text) is not str:
            return False
    return True


def _is_http_request(value: object) -> bool:
    return (
        type(value) is dict
        and all(_is_str(value.get(name)) for name in ("method", "path", "query"))
        and _are_headers(value.get("headers"))
    )


def is_http_response(value: object) -> bool:
    return (
        type(value) is dict
        and _is_count(value.get("status"))
        and _are_headers(value.get("headers"))
    )


_CHECKS: dict[str, Callable[[object], bool]] = {
    "str": _is_str,
    "bool": _is_bool,
    "Id": _is_id,
    "Id | None": lambda value: value is None or _is_id(value),
    "Count": _is_count,
    "Count | None": lambda value: value is None or _is_count(value),
    "Strings": _is_strs,
    "Times": _is_counts,
    "Stamps": _is_counts,
    "Figures": _is_counts,
    "HttpRequest | None": lambda value: value is None or _is_http_request(value),
    "HttpResponse | None": lambda value: value is None or is_http_response(value),
}


#: Equals no field's value.
_NO_DEFAULT = object()


@dataclass_transform(kw_only_default=True, frozen_default=True)
class Message:
    """A frozen record. Written by hand, because importing `dataclasses` costs a replica 10 ms."""

    kind: ClassVar[str]
    _carries_body: ClassVar[bool]
    _checks: ClassVar[dict[str, Callable[[object], bool]]]
    _names: ClassVar[frozenset[str]]
    _defaults: ClassVar[dict[str, Any]]
    #: The fields of the header, each with the value that isn't sent.
    _sent: ClassVar[dict[str, Any]]

    def __init_subclass__(cls, kind: str) -> None:
        fields: dict[str, str] = dict(cls.__annotations__)
        cls.kind = kind
        cls._names = frozenset(fields)
        cls._carries_body = fields.pop("body", None) is not None
        cls._checks = {name: _CHECKS[annotation] for name, annotation in fields.items()}
        cls._defaults = {name: cls.__dict__[name] for name in fields if name in cls.__dict__}
        cls._sent = {name: cls._defaults.get(name, _NO_DEFAULT) for name in fields}
        if cls._carries_body:
            cls._defaults["body"] = None
        KINDS[kind.encode()] = cls

    def __init__(self, **values: Any) -> None:
        merged = self._defaults | values
        if len(merged) != len(self._names) or merged.keys() != self._names:
            wanted = sorted(self._names)
            got = sorted(values)
            raise TypeError(f"{type(self).__name__} takes {wanted}, got {got}")
        self.__dict__.update(merged)

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"{type(self).__name__} is frozen; use replace({name}=...)")

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.__dict__ == other.__dict__

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        shown = {k: v for k, v in self.__dict__.items() if v != self._defaults.get(k)}
        return f"{self.kind}({', '.join(f'{k}={short(v)}' for k, v in shown.items())})"

    def replace(self, **changes: Any) -> Self:
        """Return a copy with some fields changed."""
        copy = type(self).__new__(type(self))
        copy.__dict__.update(self.__dict__, **changes)
        if len(copy.__dict__) != len(self._names):
            return type(self)(**copy.__dict__)  # raises an error that names the field
        return copy


KINDS: dict[bytes, type[Message]] = {}


class Call(Message, kind="CALL"):
    """Run `function` once. A replica that knows the `id` repeats its answer."""

    id: Id
    function: str
    #: How long the handler may run after ACCEPT. null: as long as the function's own limit allows.
    timeout_ms: Count | None = None
    #: How long the caller waits, from the moment of sending.
    deadline_ms: Count | None = None
    #: The session of the replica that shall run the call, because addresses are reused.
    session: str = ""
    #: The `link` of the replica's last READY. A replica ignores calls from before its return.
    link: Count = 0
    attempt: Count = 1
    idempotent: bool = False
    content_type: str = JSON
    traceparent: str = ""
    #: The call whose function makes this call.
    parent: Id | None = None
    #: The HTTP request that made the call.
    http: HttpRequest | None = None
    #: From a gateway: the SHA-256 of the caller's token, in hexadecimal digits. Empty: no token.
    credential: str = ""
    #: The name of the caller's key. Written by the router, except for calls of the jobs' process.
    caller: str = ""
    #: The caller's own service. Short names mean functions of the same stack first.
    service: str = ""
    #: Why the jobs' process makes the call: `schedule:JOB`, `event:JOB` or `job:JOB`. Or `mcp`.
    source: str = ""
    #: How long the call goes on without its caller, and how long its outcome is kept.
    keep_ms: Count = 0
    #: The largest answer, in bytes. 0: the function's own limit.
    max_answer: Count = 0
    #: The answer may be streamed: up to this many bytes before the first MORE. 0: not streamed.
    stream: Count = 0
    #: Bytes of the answer that the caller has, or 1 if part of an upload was sent. If not 0, the
    #: call can't start again.
    seen: Count = 0
    #: The body follows in PARTs, for which the replica asks with MORE.
    upload: bool = False
    #: A gateway uses a slot of a web server for requests of its own, until it ends the body. The
    #: answer begins with the server's address.
    visit: bool = False
    #: The deadline covers the whole stream, not only its start.
    firm: bool = False
    #: The call was sent before. Without a body, the message asks what became of the call.
    resend: bool = False
    accepted_by: str = ""
    #: How long routers have looked for the replica since the call was first sent again.
    missing_ms: Count = 0
    #: The routers that may have the call, each with the stamp of an earlier PONG.
    routers: Stamps = {}  # noqa: RUF012 - frozen like the message
    body: bytes | None = None


class Accept(Message, kind="ACCEPT"):
    """The handler starts. From here on the call may have effects."""

    id: Id
    replica: str = ""


class Busy(Message, kind="BUSY"):
    """The replica didn't take the call. `session` is the replica's own."""

    id: Id
    session: str = ""


class Result(Message, kind="RESULT"):
    id: Id
    content_type: str = JSON
    replica: str = ""
    times: Times = {}  # noqa: RUF012 - frozen like the message
    #: What the process used: `cpu_us`, microseconds of CPU time, and `memory`, the peak in bytes.
    process: Figures = {}  # noqa: RUF012
    #: The HTTP status and headers. null: the status is 200.
    http: HttpResponse | None = None
    #: The body is a JSON array of the values that the handler yielded.
    items: bool = False
    #: Bytes that were sent before in PARTs. 0: the body is the whole answer.
    end: Count = 0
    body: bytes | None = None


class Part(Message, kind="PART"):
    """The next bytes of a streamed answer, or of an upload. `at` counts the bytes before.

    An answer consists of parts as `framed_parts` frames them; messages may cut a part anywhere. The
    first message also has the fields of the RESULT and ACCEPT.
    """

    id: Id
    at: Count = 0
    #: The end of an upload.
    last: bool = False
    content_type: str = JSON
    replica: str = ""
    http: HttpResponse | None = None
    items: bool = False
    body: bytes | None = None


class More(Message, kind="MORE"):
    """The caller has `seen` bytes of the answer, and accepts up to `room` bytes in total. A replica
    sends the same for an upload, which implies ACCEPT."""

    id: Id
    seen: Count = 0
    room: Count
    #: Send everything after `seen` again, including a RESULT.
    again: bool = False


class Error(Message, kind="ERROR"):
    """A typed failure (`errors.py`). An ERROR is never answered with an ERROR."""

    #: null if the message with the mistake was unreadable.
    id: Id | None = None
    code: str
    message: str
    hint: str = ""
    function: str = ""
    replica: str = ""
    exception_type: str = ""
    traceback: str = ""
    output_tail: str = ""
    #: As in a RESULT, and `exit`, the status of the process as a shell shows it: 137 is SIGKILL.
    process: Figures = {}  # noqa: RUF012
    #: The function certainly didn't start.
    retry_safe: bool = False
    #: A retry would fail in the same way.
    permanent: bool = False

    def exception(self) -> CallError:
        return call_error(**self.__dict__)


class Ack(Message, kind="ACK"):
    """The caller has the outcome of call `id`. For BYE and FAILED, `id` is the session."""

    id: Id
    #: After FAILED: milliseconds to wait before the next try.
    wait_ms: Count | None = None
    #: More calls with outcomes, for peers with `many_acks`.
    ids: Strings = ()


class Cancel(Message, kind="CANCEL"):
    """Stop the call. From a router to a gateway: end this visit soon, as the replica leaves."""

    id: Id


class Served(Message, kind="SERVED"):
    """From a gateway: the requests during a visit, since the last such message. See
    `funker.telemetry.proxy_stats`."""

    #: The visit.
    id: Id
    body: bytes | None = None


class Ready(Message, kind="READY"):
    """A replica joins a router, for the first time or again."""

    function: str
    replica: str
    node: str = ""
    version: str = ""
    #: The deployed version: a digest, an ID or a hash.
    image: str = ""
    session: Id
    #: The number of the replica's connection to a router, from 1 on.
    link: Count = 0
    #: How many calls the replica runs at once, and how many more it takes now.
    slots: Count = 1
    free: Count = 1
    #: Bytes of the largest body. 0: unknown.
    max_body: Count = 0
    #: The calls that run, and those with an unacknowledged outcome.
    held: Strings = ()
    #: The longest `keep_ms` of these calls.
    keep_ms: Count = 0
    #: The replica takes one call in its life, and then leaves without a BYE.
    once: bool = False
    #: The replica accepts an ACK for several calls, and uploads. Other runtimes may lack both.
    many_acks: bool = False
    parts: bool = False
    #: Whether a call can leave anything behind in the replica: "enforced" (nothing), "partial: WHY"
    #: or "off: WHY". Empty: unknown.
    residue: str = ""
    #: The replica has a web server, and takes calls with `visit`.
    visits: bool = False
    #: The SHA-256 of the token that stands for the replica's key over HTTP, in hexadecimal digits.
    credential: str = ""
    protocol: Count = PROTOCOL


class Failed(Message, kind="FAILED"):
    """The handler can't be loaded. `killed`: the process was killed, perhaps by accident."""

    function: str
    replica: str
    version: str = ""
    session: Id
    message: str
    traceback: str = ""
    killed: bool = False


class Crashed(Message, kind="CRASHED"):
    """A ready process of the function has ended, and no call was the cause. Not answered."""

    function: str
    replica: str
    #: Like "exited with status 1" or "was killed by SIGSEGV".
    how: str
    #: For how long the process was ready.
    uptime_ms: Count = 0
    #: More than 1 if this crash shows that the ones before weren't caused by calls either.
    count: Count = 1


class Bye(Message, kind="BYE"):
    """The replica takes no more calls. Answered with an ACK of its session."""

    replica: str
    session: Id
    held: Strings = ()


class Ping(Message, kind="PING"):
    """Ask for a PONG. To a replica: could you take a call of `function`?"""

    number: Count
    function: str = ""
    #: The stamp of the last PONG.
    echo: Count = 0


class Pong(Message, kind="PONG"):
    """Answers a PING. With number 0, a replica tells a caller that the call still runs."""

    number: Count
    #: From a router: an id that changes with each start, the stamp for the next PING to echo, and
    #: whether the router knows the sender.
    epoch: str = ""
    stamp: Count = 0
    known: bool = True
    #: Bytes of the largest body. 0: unknown.
    max_body: Count = 0
    # The next two fields are read until 0.3, because routers of 0.1.0 support neither.
    #: From a router to a new client: accepts an ACK for several calls.
    many_acks: bool = False
    #: From a router: supports PARTs.
    parts: bool = False
    #: From a replica: its function, all names of the function, its own name, and its state: boot,
    #: idle, busy or failed (with the reason).
    function: str = ""
    names: Strings = ()
    replica: str = ""
    session: str = ""
    state: str = ""
    message: str = ""
    traceback: str = ""
    #: The replica takes calls only from its router.
    routed: bool = False
    #: The shell command for a container's health check that waits for the handler.
    health_check: str = ""
    #: How a process of the replica last crashed after it was ready. Empty: none has.
    crash: str = ""
    protocol: Count = PROTOCOL


class Output(Message, kind="OUTPUT"):
    """The last output of a call, for the router's history. Sent when the worker is dead."""

    id: Id
    text: str


class Query(Message, kind="QUERY"):
    """A question to a router.

    `what` is `status`, `calls` (the last `limit` calls of `function`), `call`, `metrics`,
    `function` (which one the asker, or the service `id`, means by this name), `key` (whether the
    router accepts the public key `id`), or `controller` (the status without functions). The jobs'
    process also asks for `receipts`, and for the `grants` of the key with the name `id`.
    """

    number: Count
    what: str
    function: str = ""
    id: str = ""
    limit: Count = 0
    #: As in a CALL.
    credential: str = ""
    #: The version of the answer that the asker has, and how long to wait for a newer one. For
    #: `status`, `calls` and `receipts`; of receipts, `seen` is the last one that is stored.
    seen: Count = 0
    wait_ms: Count = 0
    #: With `controller`, from the jobs' process: what has stopped there, as a JSON list of
    #: `funker.protocol.status.Fact`. Empty: this is only a question.
    facts: str = ""


class Snapshot(Message, kind="SNAPSHOT"):
    """All functions as the reconciler knows them, as JSON. Answered with a REPLY: the status."""

    number: Count
    body: bytes | None = None


class Demand(Message, kind="DEMAND"):
    """Calls wait without a free or starting replica. Sent by a router to the reconciler, with the
    status of these functions as JSON. Not answered."""

    body: bytes | None = None


class Reply(Message, kind="REPLY"):
    """A router's answer to a QUERY or SNAPSHOT, as JSON."""

    number: Count
    #: Why the router can't answer. The body is then absent.
    error: str = ""
    #: The version of the answer, for questions that may wait for news.
    version: Count = 0
    body: bytes | None = None


def encode(message: Message) -> list[bytes]:
    """Return the frames of a message.

    If the header exceeds 64 KiB, long texts (messages, tracebacks, output) lose their beginnings.
    Raises `PayloadTooLarge` if the header is still too large, because of a huge name or list.
    """
    fields = message.__dict__
    header = dumps({k: v for k, d in message._sent.items() if (v := fields[k]) != d})
    if len(header) > MAX_HEADER:
        header = dumps(_clipped(json.loads(header)))
    if len(header) > MAX_HEADER:
        raise PayloadTooLarge(f"{message.kind} header of {len(header)} bytes exceeds {MAX_HEADER}")
    frames = [message.kind.encode(), header]
    if message._carries_body and fields["body"] is not None:
        frames.append(fields["body"])
    return frames


def _not_json(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is no JSON")


# `json.loads` also accepts UTF-16 and NaN, unlike parsers of other languages.
_parser = json.JSONDecoder(parse_constant=_not_json)
_scan: Callable[[str, int], tuple[object, int]] = _parser.scan_once  # type: ignore[attr-defined]


def _parsed(text: str) -> object:
    """Parse a text as one JSON value. Raises ValueError, RecursionError."""
    try:
        value, end = _scan(text, 0)
    except StopIteration:
        end = -1
    # Only this slower parser skips white space, which peers hardly ever send, and explains errors.
    return value if end == len(text) else _parser.decode(text)


def _clipped(header: dict[str, Any]) -> dict[str, Any]:
    return {k: clip(v, _CLIPPED[k]) if k in _CLIPPED else v for k, v in header.items()}


def decode(frames: Sequence[bytes]) -> Message:
    """Return the message in `frames`. Raises `ProtocolError` for any mistake."""
    if not 2 <= len(frames) <= 3:
        raise ProtocolError(f"a message has 2 or 3 frames, got {len(frames)}")
    cls = KINDS.get(frames[0])
    if cls is None:
        raise ProtocolError(f"unknown kind {frames[0][:16]!r}")
    values = cls._defaults | _header(cls, frames[1])
    if len(frames) == 3:
        if not cls._carries_body:
            raise ProtocolError(f"{cls.kind} carries no body")
        values["body"] = frames[2]
    if len(values) < len(cls._names):
        missing = [name for name in cls._checks if name not in values]
        raise ProtocolError(f"{cls.kind} lacks {', '.join(missing)}")
    message = cls.__new__(cls)
    message.__dict__.update(values)  # checked above, so `__init__` needn't check again
    return message


def _header(cls: type[Message], frame: bytes) -> dict[str, Any]:
    if len(frame) > MAX_HEADER:
        raise ProtocolError(f"{cls.kind} header of {len(frame)} bytes exceeds {MAX_HEADER}")
    try:
        header = _parsed(str(frame, "utf-8"))
    except (ValueError, RecursionError) as error:
        raise ProtocolError(f"{cls.kind} header isn't JSON: {type(error).__name__}") from None
    if type(header) is not dict:
        raise ProtocolError(f"{cls.kind} header isn't a JSON object")
    checks = cls._checks
    values: dict[str, Any] = {}
    for name, value in header.items():
        if (check := checks.get(name)) is None:
            continue
        if not check(value):
            raise ProtocolError(f"{cls.kind} header: bad {name} {short(value)}")
        values[name] = tuple(value) if type(value) is list else value
    return values


def media_type(content_type: str) -> str:
    """Return `text/plain` for `Text/Plain; charset=utf-8`. Case doesn't matter (RFC 9110)."""
    return content_type.partition(";")[0].strip().lower()


#: The bytes of UTF-8 that no character begins with.
_CONTINUATION = bytes(range(0x80, 0xC0))


def clip(text: str, limit: int) -> str:
    """Return the end of a text, with at most `limit` bytes of JSON. Tracebacks and logs say most at
    the end.

    A character takes 1 to 12 bytes, hence the loop.
    """
    text = text[-limit:]
    while (size := len(json.dumps(text))) > limit:
        text = text[max(1, len(text) - len(text) * limit // size) :]
    return text


def whole_characters(data: bytes) -> bytes:
    """Return UTF-8 without a character that is cut off at the end. Other bytes stay unchanged."""
    for length in range(1, min(len(data), 3) + 1):
        byte = data[-length]
        if byte < 0x80 or byte >= 0xF8:  # ASCII, or no UTF-8
            break
        if byte >= 0xC0:  # the first byte of a character says how many follow
            size = 2 + (byte >= 0xE0) + (byte >= 0xF0)
            return data[:-length] if length < size else data
    return data


def text_of_end(data: bytes) -> str:
    """Decode the end of an output, which may begin within a character."""
    return data.lstrip(_CONTINUATION).decode(errors="replace")


def short(value: object) -> str:
    """Return a value as logs and errors show it."""
    text = repr(value)
    return text if len(text) <= 60 else text[:57] + "..."
