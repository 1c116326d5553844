"""The messages of the wire protocol, and their codec. Pure.

A message is a list of frames: `kind` (ASCII), `header` (a JSON object of at most 64 KiB), and for
some kinds a `body` of opaque bytes.

- Each class below defines one message kind. Its annotations are the schema of the header.
- Fields that have their default value are omitted. Decoding ignores unknown fields, so newer peers
  can add fields.
- For any input, `decode` either returns a `Message` or raises `ProtocolError`.
- An absent body (`None`) differs from an empty body (`b""`).

`tests/vectors/messages.json` has examples for implementations in other languages.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, NoReturn, Self, dataclass_transform

from funker.protocol.errors import (
    CallError,
    PayloadTooLarge,
    ProtocolError,
    call_error,
    caller_status,
)
from funker.util.fast_json import dumps

#: The protocol version. Senders pass it to READY and PONG. The default of those fields stays 1,
#: because a default isn't sent, and the receiver would fill in its own version.
PROTOCOL = 1
#: Maximum header size. Kept small because routers and replicas parse every header.
MAX_HEADER_BYTES = 64 * 1024
#: The default of `FUNKER_MAX_BODY`.
MAX_BODY = 16 * 1024 * 1024
#: The port on which replicas accept direct calls.
REPLICA_PORT = 5570

JSON = "application/json"
#: A JSON object whose values were typed as text, as in `funker call add x=1`. Runtimes convert them
#: by the handler's annotations.
TEXT_ARGUMENTS = f"{JSON}; values=text"
TEXT = "text/plain; charset=utf-8"
BYTES = "application/octet-stream"
#: Content type of the result of a suspended job: one line per step that the job is waiting for.
PAUSE = "text/vnd.funker.pause"
#: The body of such a result that asks for a new call at once. No step's name can contain a tab.
RESUME_NOW = "\tresume"
#: Content type of a step's result that has values beyond JSON, such as a `Decimal`.
STEP_VALUE = "application/vnd.funker.step+json"

#: If a header is too large, `encode` truncates these fields to this many bytes of JSON.
_TRUNCATION_LIMITS = {
    "message": 4096,
    "hint": 1024,
    "exception_type": 1024,
    "traceback": 24 * 1024,
    "text": 24 * 1024,
    "output_tail": 24 * 1024,
}

# Header field types. `_VALIDATORS` has a validator for each, keyed by the text of the annotation.
Id = str  # 32 lower-case hexadecimal digits: 128 bits
Count = int  # 0 … 2**53 - 1, the range that JSON numbers represent exactly in every language
Integer = int  # a `Count`, or its negative
Strings = Sequence[str]
Counts = Sequence[Count]
Times = Mapping[str, Count]  # milliseconds by phase
Stamps = Mapping[str, Count]  # PONG stamps by router epoch
ProcessStats = Mapping[str, Count]  # resource usage of a process, by name
HttpRequest = Mapping[str, Any]  # method, path, query: str; headers: pairs of name and value
HttpResponse = Mapping[str, Any]  # status: Count; headers: pairs of name and value

_is_hex128 = re.compile(r"[0-9a-f]{32}").fullmatch
#: Funker's own runtime has a hash of its files as its version.
_is_own_runtime = re.compile(r"[0-9a-f]{12}").fullmatch


#: The types that are accepted for a pair: a list from JSON, or a tuple from Python code.
_PAIR_TYPES = (list, tuple)


def is_id(value: object) -> bool:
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
    for pair in value:  # hot path: `all` takes four times as long
        if type(pair) not in _PAIR_TYPES or len(pair) != 2:
            return False
        name, text = pair
        if type(name) is not str or type(text) is not str:
            return False
    return True


def _is_http_request(value: object) -> bool:
    return (
        type(value) is dict
        and type(value.get("method")) is type(value.get("path")) is type(value.get("query")) is str
        and _are_headers(value.get("headers"))
    )


def is_http_response(value: object) -> bool:
    return (
        type(value) is dict
        and _is_count(value.get("status"))
        and _are_headers(value.get("headers"))
    )


#: The validator of a message field, by the text of its type annotation.
_VALIDATORS: dict[str, Callable[[object], bool]] = {
    "str": _is_str,
    "bool": _is_bool,
    "Id": is_id,
    "Id | None": lambda value: value is None or is_id(value),
    "Count": _is_count,
    "Count | None": lambda value: value is None or _is_count(value),
    "Counts | None": lambda value: (
        value is None or (type(value) is list and all(map(_is_count, value)))
    ),
    "Integer": lambda value: type(value) is int and abs(value) < 2**53,
    "Strings": _is_strs,
    "Times": _is_counts,
    "Stamps": _is_counts,
    "ProcessStats": _is_counts,
    "HttpRequest | None": lambda value: value is None or _is_http_request(value),
    "HttpResponse | None": lambda value: value is None or is_http_response(value),
}


#: Sentinel for required fields. Compares unequal to every value.
_NO_DEFAULT = object()


@dataclass_transform(kw_only_default=True, frozen_default=True)
class Message:
    """A frozen record. Not a dataclass, because that import adds 10 ms to replica startup."""

    kind: ClassVar[str]
    _carries_body: ClassVar[bool]
    _validators: ClassVar[dict[str, Callable[[object], bool]]]
    _field_names: ClassVar[frozenset[str]]
    _defaults: ClassVar[dict[str, Any]]
    #: Header fields with their defaults. `encode` omits a field that has its default value.
    _header_defaults: ClassVar[dict[str, Any]]

    def __init_subclass__(cls, kind: str) -> None:
        fields: dict[str, str] = dict(cls.__annotations__)
        cls.kind = kind
        cls._field_names = frozenset(fields)
        cls._carries_body = fields.pop("body", None) is not None
        cls._validators = {name: _VALIDATORS[annotation] for name, annotation in fields.items()}
        cls._defaults = {name: cls.__dict__[name] for name in fields if name in cls.__dict__}
        cls._header_defaults = {name: cls._defaults.get(name, _NO_DEFAULT) for name in fields}
        if cls._carries_body:
            cls._defaults["body"] = None
        KINDS[kind.encode()] = cls

    def __init__(self, **values: Any) -> None:
        merged = self._defaults | values
        if len(merged) != len(self._field_names) or not self._field_names.issuperset(values):
            expected = sorted(self._field_names)
            got = sorted(values)
            raise TypeError(f"{type(self).__name__} takes {expected}, got {got}")
        object.__setattr__(self, "__dict__", merged)

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"{type(self).__name__} is frozen; use replace({name}=...)")

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.__dict__ == other.__dict__

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        fields = {k: v for k, v in self.__dict__.items() if v != self._defaults.get(k)}
        return f"{self.kind}({', '.join(f'{k}={short_repr(v)}' for k, v in fields.items())})"

    def replace(self, **changes: Any) -> Self:
        """Return a copy with some fields changed."""
        copy = type(self).__new__(type(self))
        object.__setattr__(copy, "__dict__", self.__dict__ | changes)
        if len(copy.__dict__) != len(self._field_names):
            return type(self)(**copy.__dict__)  # raises a TypeError that names the unknown field
        return copy


#: The message classes by their first frame, such as `b"CALL"`. Subclasses register themselves.
KINDS: dict[bytes, type[Message]] = {}


class Call(Message, kind="CALL"):
    """Run `function` once. A replica that has already seen the `id` repeats its response."""

    id: Id
    function: str
    #: Handler timeout, measured from ACCEPT. None applies the function's own timeout.
    timeout_ms: Count | None = None
    #: Time left until the caller's deadline when the message was sent. Without one, the call
    #: may wait for `default_wait_s`, and then run until its timeout.
    deadline_ms: Count | None = None
    #: Session of the target replica. Needed because IP addresses are reused.
    session: str = ""
    #: The `link` of the replica's last READY. Replicas ignore calls for an earlier connection.
    link: Count = 0
    attempt: Count = 1
    idempotent: bool = False
    content_type: str = JSON
    traceparent: str = ""
    #: The id of the call whose handler makes this call.
    parent: Id | None = None
    #: The originating HTTP request, if any.
    http: HttpRequest | None = None
    #: Set by gateways: the hex SHA-256 of the client's token. Empty if there is no token. The
    #: command line's relay sends the operator token.
    credential: str = ""
    #: Set by gateways: the `FunctionStatus.access_tag` of the settings that they have applied to
    #: the request. The router refuses the call if those settings have changed.
    access_tag: str = ""
    #: Name of the caller's key. The router overwrites it, except in calls from the job service.
    caller: str = ""
    #: Set by the router: the call had the operator token, so it comes from the command line.
    operator: bool = False
    #: The caller's swarm service. Short names resolve to functions in the same stack first.
    service: str = ""
    #: What triggered the call: `schedule:JOB`, `event:JOB` or `job:JOB` (job service), or `mcp`.
    source: str = ""
    #: For a job: how often its handler has failed in earlier calls.
    failed_runs: Count = 0
    #: For a job: whether it has had an earlier call, which may have left a journal.
    resumed: bool = False
    #: For a schedule's job: the Unix time that it is scheduled for.
    scheduled_at: Count = 0
    #: How long the call continues, and its outcome is retained, while the caller is disconnected.
    keep_ms: Count = 0
    #: Orders the calls with `keep_ms` in a router's queue. Higher ones start first.
    priority: Integer = 0
    #: Maximum result size in bytes. 0 applies the function's own limit.
    max_answer: Count = 0
    #: Initial flow control window for a streamed result, in bytes. 0 disables streaming.
    stream: Count = 0
    #: A NUL and its types (see `values`) may follow each JSON item of the stream.
    typed_items: bool = False
    #: Bytes of the result that the caller has received, or 1 if an upload has begun. If nonzero,
    #: the call can't be restarted.
    seen: Count = 0
    #: The body follows in PART messages, which the replica requests with MORE.
    upload: bool = False
    #: Requests a reservation: the gateway holds a slot and proxies requests to the replica's web
    #: server until it ends the call's body. The first chunk of the result is the server's address.
    visit: bool = False
    #: From a gateway to a replica: the id of the LEASE that permits this call.
    lease: str = ""
    #: Session affinity: the `affinity_id` of the replica to use if it has a free slot.
    affinity: str = ""
    #: The call of a job that has run in its function's canary, and so waits for the canary.
    in_canary: bool = False
    #: A request that neither starts a replica nor keeps one from scaling to zero, as a monitor's.
    probe: bool = False
    #: The deadline applies to the entire stream, not only to the first chunk.
    firm: bool = False
    #: The call was sent before. A resend without a body only queries the call's outcome.
    resend: bool = False
    #: In a resend, the replica that sent ACCEPT, if any.
    accepted_by: str = ""
    #: How long routers have been waiting for the call's replica since the first resend.
    missing_ms: Count = 0
    #: Epochs of the routers that may have received the call, each with an earlier PONG's stamp.
    routers: Stamps = {}  # noqa: RUF012 - frozen like the message
    body: bytes | None = None


class Accept(Message, kind="ACCEPT"):
    """The handler is starting. From this point on, the call may have side effects."""

    id: Id
    replica: str = ""
    #: How long ago the handler started, if the replica has delayed this message noticeably.
    delay_ms: Count = 0


class Busy(Message, kind="BUSY"):
    """The replica did not accept the call. `session` is the sender's session."""

    id: Id
    session: str = ""


class Result(Message, kind="RESULT"):
    id: Id
    content_type: str = JSON
    replica: str = ""
    times: Times = {}  # noqa: RUF012 - frozen like the message
    #: Resource usage of the process: `cpu_us` (CPU time in microseconds) and `memory` (peak bytes).
    #: `uncontended_us` is the call's run time without its waits for a core. Of that,
    #: a process that is started for each call has needed `start_us` before the call.
    process: ProcessStats = {}  # noqa: RUF012
    #: The HTTP status and headers. None means status 200.
    http: HttpResponse | None = None
    #: The body is a JSON array of the values that the handler yielded.
    items: bool = False
    #: Number of bytes already streamed in PART messages. 0 if the body is the complete result.
    end: Count = 0
    #: From the job service: lets the caller send its next requests there without the router.
    ticket: str = ""
    body: bytes | None = None


class Part(Message, kind="PART"):
    """The next bytes of a streamed result or an upload. `at` is their offset in the stream.

    A streamed result is a sequence of length-prefixed chunks (see `framing`), and message
    boundaries may fall anywhere within a chunk. The first message also carries the fields of RESULT
    and ACCEPT.
    """

    id: Id
    at: Count = 0
    #: Marks the end of an upload.
    last: bool = False
    content_type: str = JSON
    replica: str = ""
    http: HttpResponse | None = None
    items: bool = False
    body: bytes | None = None


class More(Message, kind="MORE"):
    """A flow control window update.

    The receiver has `seen` bytes of the stream, and accepts data up to the offset `room`. Callers
    send MORE for results. Replicas send it for uploads, where it implies ACCEPT.
    """

    id: Id
    seen: Count = 0
    room: Count
    #: Requests retransmission of everything after `seen`, including the RESULT.
    again: bool = False


class Error(Message, kind="ERROR"):
    """A typed failure (see `errors`). Peers never respond to an ERROR with another ERROR."""

    #: None if the offending message could not be decoded.
    id: Id | None = None
    code: str
    message: str
    hint: str = ""
    function: str = ""
    replica: str = ""
    exception_type: str = ""
    traceback: str = ""
    output_tail: str = ""
    #: As in RESULT, plus `exit`: the exit status in shell convention, where 137 is SIGKILL.
    process: ProcessStats = {}  # noqa: RUF012
    #: The handler is guaranteed not to have started.
    retry_safe: bool = False
    #: A retry would fail in the same way.
    permanent: bool = False
    #: The handler didn't run, because the arguments don't match its parameters. The caller is at
    #: fault, even if the code is `function_error`.
    invalid_arguments: bool = False
    #: With the code `bad_request`: the status and headers of the handler's `CallerError`.
    http: HttpResponse | None = None

    @property
    def status(self) -> int:
        """The HTTP status of a `CallerError`, or 0 for any other error."""
        return caller_status(self.code, self.http)

    def exception(self) -> CallError:
        return call_error(**self.__dict__)


class Ack(Message, kind="ACK"):
    """The caller has received the outcome of call `id`. For BYE and FAILED, `id` is the session."""

    id: Id
    #: In response to FAILED: how long the replica waits before the next attempt to load.
    wait_ms: Count | None = None
    #: Additional calls to acknowledge. Only sent to peers that advertise `many_acks`.
    ids: Strings = ()


class Cancel(Message, kind="CANCEL"):
    """Cancel a call, or a replica's LEASE.

    From a router to a gateway: release this reservation after its current request.
    """

    id: Id


class Withdraw(Message, kind="WITHDRAW"):
    """Cancel a call only if it is queued at the router and has never started."""

    id: Id


class Faulted(Message, kind="FAULTED"):
    """The job service's report that a step has failed in a job's running call.

    The call's outcome doesn't show that: to wait for the step's retry, it ends with a RESULT.
    """

    id: Id


class Lease(Message, kind="LEASE"):
    """From a router to a replica: connect to this gateway, and accept its calls for a while."""

    #: Also the secret with which the replica proves to the gateway that it has this message.
    id: Id
    #: Where the gateway listens, as in `bypass.pinned_tls.Endpoint`.
    endpoint: str
    #: The `caller` of the calls.
    caller: str = ""
    #: The upper bound of their `max_answer`.
    max_answer: Count = MAX_BODY


class Served(Message, kind="SERVED"):
    """A gateway's report of the requests that it proxied under a reservation since its last report.

    `funker.telemetry.proxy_stats` defines the body.
    """

    #: The id of the reservation or the lease.
    id: Id
    #: The id is that of a lease, and `funker.telemetry.leased_calls` defines the body.
    for_calls: bool = False
    body: bytes | None = None


class Probed(Message, kind="PROBED"):
    """A gateway's report on a task of an adopted service. It is ready unless there is a problem."""

    task: str
    problem: str = ""
    #: The problem is that the task's address doesn't respond at all.
    unreachable: bool = False


class Provided(Message, kind="PROVIDED"):
    """A gateway's report that the Traefik at the address `proxy` has reached it.

    If Traefik has fetched routes, the body has the name of each of their services on a line.
    """

    proxy: str
    #: Traefik has also loaded these routes.
    loaded: bool = False
    body: bytes | None = None


class Judged(Message, kind="JUDGED"):
    """A gateway's report on what the Traefik at the address `proxy` lets sleep.

    The body is a JSON object with the `funker.protocol.upstreams.Verdict` of each service.
    """

    proxy: str
    body: bytes | None = None


class Denied(Message, kind="DENIED"):
    """A gateway's report of requests that a function's admission policies have refused."""

    function: str
    #: The error code of the responses.
    code: str
    count: Count
    #: The error message of the last one.
    message: str


class Ready(Message, kind="READY"):
    """Registers a replica with a router. Repeated after each reconnect."""

    function: str
    replica: str
    node: str = ""
    version: str = ""
    #: The deployed version: a digest, an ID or a hash.
    image: str = ""
    session: Id
    #: Sequence number of the replica's router connection, starting at 1.
    link: Count = 0
    #: Maximum number of concurrent calls.
    slots: Count = 1
    #: Number of slots that are currently free.
    free: Count = 1
    #: How many calls may wait briefly in the replica while its only slot is busy.
    prefetch: Count = 0
    #: Maximum body size in bytes. 0 if unknown.
    max_body: Count = 0
    #: Ids of the calls that are running or have an unacknowledged outcome.
    held: Strings = ()
    #: The largest `keep_ms` among the `held` calls.
    keep_ms: Count = 0
    #: A one-shot replica: it handles a single call, then exits without sending BYE.
    once: bool = False
    #: The replica supports batched ACKs. Other runtimes may not.
    many_acks: bool = False
    #: The replica supports streamed uploads. Other runtimes may not.
    parts: bool = False
    #: How well the sandbox keeps calls from leaving state behind in the replica: "enforced",
    #: "partial: REASON" or "off: REASON". Empty if unknown.
    residue: str = ""
    #: The replica runs a web server and supports reservations (`Call.visit`).
    visits: bool = False
    #: The replica supports leases (LEASE).
    call_leases: bool = False
    #: The replica sets the variables that `FUNKER_SECRET_ENV_NAME` asks for.
    secret_env: bool = False
    #: The hex SHA-256 of the HTTP token that is derived from the replica's key.
    credential: str = ""
    protocol: Count = 1


def is_runtime_too_old(version: str, *, sets_secret_variables: bool) -> bool:
    """Whether the runtime of a replica or an image is Funker's own, from before release 0.3.0.

    Such a runtime claims protocol 1, too, but the job service doesn't understand its workflows.
    """
    return not sets_secret_variables and _is_own_runtime(version) is not None


class Failed(Message, kind="FAILED"):
    """The handler failed to load. `killed` means by a signal, so the failure may be transient."""

    function: str
    replica: str
    version: str = ""
    session: Id
    message: str
    traceback: str = ""
    killed: bool = False


class Crashed(Message, kind="CRASHED"):
    """A ready process of the function died, and no call caused it. Not acknowledged."""

    function: str
    replica: str
    #: For example "exited with status 1" or "was killed by SIGSEGV".
    how: str
    #: How long the process had been ready.
    uptime_ms: Count = 0
    #: Greater than 1 if this crash shows that earlier crashes weren't caused by calls either.
    count: Count = 1


class Health(Message, kind="HEALTH"):
    """A replica's health check has failed, or passes again. Not acknowledged."""

    #: Consecutive failed checks. 0 if the last one has passed.
    failures: Count = 0
    #: Why the last check failed, such as "/healthz returns status 500".
    problem: str = ""


class Databases(Message, kind="DATABASES"):
    """The databases that will be deleted with a replica. Not acknowledged."""

    #: Absolute, or relative to the app's directory.
    paths: Strings = ()
    #: The app's directory in its container. Empty for /app.
    directory: str = ""
    #: The app's directory on the machine, if the replica has no container.
    host_directory: str = ""


class Evict(Message, kind="EVICT"):
    """From a router to an unhealthy replica: drain and exit, so that a new replica starts."""

    session: Id


class Bye(Message, kind="BYE"):
    """The replica is draining and accepts no new calls. Acknowledged with an ACK of its session."""

    replica: str
    session: Id
    held: Strings = ()


class Ping(Message, kind="PING"):
    """Request a PONG. Sent to a replica, it probes readiness for a call to `function`."""

    number: Count
    function: str = ""
    #: The stamp of the last PONG.
    echo: Count = 0


class Pong(Message, kind="PONG"):
    """The reply to a PING. With number 0, a replica's heartbeat for a call that is running."""

    number: Count
    #: From a router: an id that changes on every start.
    epoch: str = ""
    #: From a router: the value that the next PING must echo.
    stamp: Count = 0
    #: From a router: whether the client is registered with it.
    known: bool = True
    #: Maximum body size in bytes. 0 if unknown.
    max_body: Count = 0
    #: From a router to a new client: batched ACKs are supported. A client of protocol 1 may rely on
    #: this field and the next, so a router always sets them.
    many_acks: bool = False
    #: From a router: streaming (PART) is supported.
    parts: bool = False
    #: From a replica: its function, the function's names, the replica's name and session, and its
    #: state: boot, idle, busy or failed (with the reason in `message` and `traceback`).
    function: str = ""
    names: Strings = ()
    replica: str = ""
    session: str = ""
    state: str = ""
    message: str = ""
    traceback: str = ""
    #: The replica accepts calls only through its router.
    routed: bool = False
    #: Shell command for a container health check that waits until the handler is loaded.
    health_check: str = ""
    #: How the last process that crashed after becoming ready ended. Empty if none has crashed.
    crash: str = ""
    #: From a preflight replica with a URL check: its statuses, or none while it runs.
    url_statuses: Counts | None = None
    protocol: Count = 1


class Output(Message, kind="OUTPUT"):
    """The tail of a call's output, for the router's call log. Sent after the worker has exited."""

    id: Id
    text: str


class Query(Message, kind="QUERY"):
    """A query to a router.

    `what` is one of:

    - `status`: the status of the router and its functions
    - `controller`: the status without the functions
    - `calls`: the last `limit` calls of `function`
    - `call`: the record of the call `id`
    - `metrics`: counters and histograms by function
    - `function`: what the name `function` resolves to for the sender, or for the service `id`
    - `key`: whether the router accepts the public key `id`, or the key may still have a bypass
    - `home`: whether a replica of `function` may load on the node `id` (`protocol.home_check`)

    Gateways also query `upstreams` and `probes` (`funker.protocol.upstreams`), and request a
    `lease` with a new `id` for calls of `function` (`funker.telemetry.leased_calls`).

    The job service also queries `receipts` (call records), `minutes` (rollups), `contents` (payload
    samples), `replicas` (changes of replica counts), and the `grants`, the `job_owner`, the
    `record_reader` and the `preview_project` of the key named `id`.
    """

    number: Count
    what: str
    #: With `status`, unless it is a long poll: the only functions to report, separated by commas.
    function: str = ""
    id: str = ""
    limit: Count = 0
    #: See `Call.credential`.
    credential: str = ""
    #: For long polls of `status` and `calls`: the reply version that the client already has. For
    #: the job service's queries: the sequence number of the last stored row.
    seen: Count = 0
    #: Long poll timeout: how long to wait for a newer version.
    wait_ms: Count = 0
    #: For long polls of `status`: the reply may omit sleeping functions that haven't changed since
    #: the version `seen`.
    changes: bool = False
    #: With `controller`, from the job service: its health reports, as a JSON list of
    #: `funker.protocol.conditions.Condition`. Empty in a plain query.
    facts: str = ""
    #: With `controller`, from the job service: see `funker.telemetry.job_backlog`.
    backlog: str = ""
    #: With `lease`: see `Call.access_tag`.
    access_tag: str = ""
    #: With `lease`: see `Lease.endpoint`.
    endpoint: str = ""


class Snapshot(Message, kind="SNAPSHOT"):
    """The reconciler's catalogue of functions, as JSON. The router replies with its status."""

    number: Count
    body: bytes | None = None


class Demand(Message, kind="DEMAND"):
    """Notifies the reconciler that calls are queued with no free or starting replica.

    The body is the status of the affected functions, as JSON. There is no reply.
    """

    body: bytes | None = None


class Reply(Message, kind="REPLY"):
    """A router's reply to a QUERY or SNAPSHOT. The body is JSON."""

    number: Count
    #: Why the query failed. If set, there is no body.
    error: str = ""
    #: The version of the reply, which the next long poll passes as `seen`.
    version: Count = 0
    body: bytes | None = None


def encode(message: Message) -> list[bytes]:
    """Return the frames of a message.

    If the header exceeds 64 KiB, long text fields (messages, tracebacks, output) are truncated at
    the start. Raises `PayloadTooLarge` if the header is still too large, due to a huge name or
    list.
    """
    fields = message.__dict__
    header = dumps({k: v for k, d in message._header_defaults.items() if (v := fields[k]) != d})
    if len(header) > MAX_HEADER_BYTES:
        header = dumps(_truncate_fields(json.loads(header)))
    if len(header) > MAX_HEADER_BYTES:
        raise PayloadTooLarge(
            f"{message.kind} header of {len(header)} bytes exceeds {MAX_HEADER_BYTES}"
        )
    frames = [message.kind.encode(), header]
    if message._carries_body and fields["body"] is not None:
        frames.append(fields["body"])
    return frames


def _reject_constant(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not valid JSON")


# Stricter than `json.loads`, which accepts UTF-16 and NaN, unlike parsers in other languages.
_parser = json.JSONDecoder(parse_constant=_reject_constant)
_scan: Callable[[str, int], tuple[object, int]] = _parser.scan_once  # type: ignore[attr-defined]


def _parse_json(text: str) -> object:
    """Parse `text` as a single JSON value. Raises `ValueError` or `RecursionError`."""
    try:
        value, end = _scan(text, 0)
    except StopIteration:
        end = -1
    # Fall back to the slower parser, which skips whitespace (rarely sent) and has useful errors.
    return value if end == len(text) else _parser.decode(text)


def _truncate_fields(header: dict[str, Any]) -> dict[str, Any]:
    return {
        k: clip(v, _TRUNCATION_LIMITS[k]) if k in _TRUNCATION_LIMITS else v
        for k, v in header.items()
    }


def decode(frames: Sequence[bytes]) -> Message:
    """Decode the message in `frames`. Raises `ProtocolError` if it is malformed."""
    if not 2 <= len(frames) <= 3:
        raise ProtocolError(f"a message has 2 or 3 frames, got {len(frames)}")
    cls = KINDS.get(frames[0])
    if cls is None:
        raise ProtocolError(f"unknown kind {frames[0][:16]!r}")
    values = cls._defaults | _decode_header(cls, frames[1])
    if len(frames) == 3:
        if not cls._carries_body:
            raise ProtocolError(f"{cls.kind} carries no body")
        values["body"] = frames[2]
    if len(values) < len(cls._field_names):
        missing = [name for name in cls._validators if name not in values]
        raise ProtocolError(f"{cls.kind} lacks {', '.join(missing)}")
    message = cls.__new__(cls)
    object.__setattr__(message, "__dict__", values)  # already validated, so skip `__init__`
    return message


def _decode_header(cls: type[Message], frame: bytes) -> dict[str, Any]:
    if len(frame) > MAX_HEADER_BYTES:
        raise ProtocolError(f"{cls.kind} header of {len(frame)} bytes exceeds {MAX_HEADER_BYTES}")
    try:
        header = _parse_json(str(frame, "utf-8"))
    except (ValueError, RecursionError) as error:
        raise ProtocolError(f"{cls.kind} header isn't JSON: {type(error).__name__}") from None
    if type(header) is not dict:
        raise ProtocolError(f"{cls.kind} header isn't a JSON object")
    checks = cls._validators
    values: dict[str, Any] = {}
    for name, value in header.items():
        if (check := checks.get(name)) is None:
            continue
        if not check(value):
            raise ProtocolError(f"{cls.kind} header: bad {name} {short_repr(value)}")
        values[name] = tuple(value) if type(value) is list else value
    return values


def media_type(content_type: str) -> str:
    """Return `text/plain` for `Text/Plain; charset=utf-8`. Case-insensitive, per RFC 9110."""
    return content_type.partition(";")[0].strip().lower()


#: UTF-8 continuation bytes, which never start a character.
_CONTINUATION_BYTES = bytes(range(0x80, 0xC0))


def clip(text: str, limit: int) -> str:
    """Return the tail of `text` that fits in `limit` bytes when encoded as JSON.

    The end of a traceback or log is the most informative. A character takes 1 to 12 bytes of JSON,
    hence the loop.
    """
    text = text[-limit:]
    while (size := len(json.dumps(text))) > limit:
        text = text[max(1, len(text) - len(text) * limit // size) :]
    return text


def strip_partial_utf8(data: bytes) -> bytes:
    """Strip an incomplete UTF-8 sequence from the end of `data`, if there is one."""
    for length in range(1, min(len(data), 3) + 1):
        byte = data[-length]
        if byte < 0x80 or byte >= 0xF8:  # ASCII, or invalid in UTF-8
            break
        if byte >= 0xC0:  # a leading byte, which encodes the length of the sequence
            size = 4 if byte >= 0xF0 else 3 if byte >= 0xE0 else 2
            return data[:-length] if length < size else data
    return data


def decode_tail(data: bytes) -> str:
    """Decode the tail of some output, which may start in the middle of a UTF-8 sequence."""
    return data.lstrip(_CONTINUATION_BYTES).decode(errors="replace")


def short_repr(value: object) -> str:
    """Return `repr(value)`, truncated to 60 characters for logs and error messages."""
    text = repr(value)
    return text if len(text) <= 60 else text[:57] + "..."
