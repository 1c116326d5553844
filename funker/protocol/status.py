"""What a router knows about functions and calls, and its form as JSON. Pure.

Routers answer a QUERY in this form, and a DEMAND has it as its body (docs/internals/protocol.md).
Either side may be newer, so `from_json` drops unknown fields and fills in defaults for missing
ones. A new field needs a line here and a line where the router measures it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, Self

from funker.protocol.messages import PROTOCOL
from funker.protocol.retry_policy import CallPolicy

#: Upper bounds, in seconds, of the buckets into which the answer to `metrics` sorts durations.
BUCKETS_S = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)


def _reported(missing: object) -> Any:
    """A field that the reconciler reports. `missing` is the value if a report lacks the field.

    The field is None, and not in the JSON, until the first report.
    """
    return field(default=None, metadata={"missing": missing})


#: The start of `problem` if a function has no replicas because the last one failed to start.
NO_START = "its last replica couldn't start"


class _Part:
    """A part of a function's status, whose fields are JSON values."""

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(**_known(cls, fields))

    def to_json(self) -> dict[str, Any]:
        return dict(vars(self))


@dataclass(kw_only=True)
class ReplicaStatus(_Part):
    """A replica with a connection to the router."""

    replica: str = ""
    node: str = ""
    version: str = ""
    session: str = ""
    #: What earlier calls left behind in the replica. Empty: nothing.
    residue: str = ""
    protocol: int = PROTOCOL
    #: free, busy, leaving, suspect (silent), or refused (another version of the protocol).
    state: str = ""
    #: Whether the replica gets no more calls. It may still be busy.
    leaving: bool = False
    #: The ids of the replica's calls.
    calls: list[str] = field(default_factory=list)


@dataclass(frozen=True, kw_only=True)
class RecentCalls(_Part):
    """The ended calls of the last five minutes and this one, for a function's current version."""

    calls: int = 0
    #: How many failed, and the first line of the last failure's message.
    errors: int = 0
    error: str = ""
    #: How many went well since the last failure.
    good: int = 0
    #: Seconds from a call to its outcome, including time in the queue: the median and the 95th
    #: percentile. None: no calls.
    median_s: float | None = None
    p95_s: float | None = None
    #: CPU cores that a running call uses, on average of the last few. None: not measured, because
    #: no call waits.
    cores: float | None = None

    def with_figures(self, counted: Mapping[str, Any]) -> Self:
        """Take over `calls`, `errors`, `median_ms` and `p95_ms`."""
        median = counted["median_ms"]
        p95 = counted["p95_ms"]
        return replace(
            self,
            calls=counted["calls"],
            errors=counted["errors"],
            median_s=None if median is None else median / 1000,
            p95_s=None if p95 is None else p95 / 1000,
        )


@dataclass(frozen=True, kw_only=True)
class CrashLoop(_Part):
    """A function's processes keep ending after they were ready, and no call is the cause."""

    #: Crashes in a row.
    crashes: int = 0
    #: How the last process ended, like "exited with status 1", and for how long it was ready.
    how: str = ""
    uptime_s: float = 0.0

    def __str__(self) -> str:
        return f"the process {self.how} after {self.uptime_s:.0f} s, {self.crashes} times in a row"


@dataclass(kw_only=True)
class FunctionStatus:
    """A function as the router sees it. Times are in seconds, rates in calls per second."""

    #: Waiting calls, their bytes, and the age of the oldest. None: no call waits.
    queued: int = 0
    queued_bytes: int = 0
    waiting_s: float | None = None
    #: Running calls, including lost ones that may still run.
    inflight: int = 0
    #: Replicas by state. `starting` are wanted but not there yet.
    free: int = 0
    busy: int = 0
    leaving: int = 0
    starting: int = 0
    #: How many calls each replica runs at once.
    slots: int = 1
    #: Whether gateways may send requests to the replicas' web servers themselves.
    visits: bool = False
    #: λ over the last 60 s and the last 6 s, S and R (`funker.router.core.state.demand`). None: not
    #: measured yet.
    arrivals: float = 0.0
    arrivals_fast: float = 0.0
    service_s: float | None = None
    recycle_s: float | None = None
    #: How long the first replica took when the function last woke. None: not measured yet.
    start_s: float | None = None
    #: Since the last call. None: never called.
    last_call_s: float | None = None
    #: Why the handler can't be loaded. None: no problem is known.
    failing: str | None = None
    #: Crashes that no call has caused, and the crash loop that lasts now, if any.
    crashes: int = 0
    crash_loop: CrashLoop | None = None
    #: Functions that wait for each other, so that their calls can't go on: this function and the
    #: others, by name. Stays for some minutes after the router has ended the standstill. Empty: no
    #: such functions.
    circle: Sequence[str] = ()
    #: Ended calls, and the failures among them.
    calls: int = 0
    errors: int = 0
    #: Failures of the function itself: errors of the handler, and HTTP statuses of 5xx. Lost nodes
    #: don't count.
    faults: int = 0
    recent: RecentCalls = field(default_factory=RecentCalls)
    #: What the autoscaler says about the number of replicas. None: the function isn't scaled.
    scaling: Mapping[str, Any] | None = None
    replicas: list[ReplicaStatus] = field(default_factory=list)
    #: How many replicas shall run, and how many do.
    wanted: int | None = _reported(0)
    running: int | None = _reported(0)
    image: str | None = _reported("")
    #: What replicas of the present version call their image, as in `CallRecord`. Empty: unknown.
    digest: str | None = _reported("")
    #: When the function was deployed first, in seconds since 1970. A function that was removed may
    #: have a namesake. 0: unknown.
    created: float | None = _reported(0.0)
    #: The number of the version that runs, as in `funker versions`. 0: unknown.
    version: int | None = _reported(0)
    #: Whether a rollout is in progress, so that replicas of another version may run.
    updating: bool | None = _reported(False)
    #: Why the current version replaced a newer one automatically. Empty: it didn't.
    rolled_back: str | None = _reported("")
    #: Whether the replicas can join the router.
    routed: bool | None = _reported(True)
    #: What is wrong, and how to serve the calls better. Empty: nothing.
    problem: str | None = _reported("")
    hint: str | None = _reported("")
    #: Whether `problem` is only about settings, which keep no replica from starting.
    warned: bool | None = _reported(False)
    #: Whether the function has no replicas while nobody needs it.
    sleeps: bool | None = _reported(False)
    #: The function's labels for HTTP: `public`, `host`, `path`, `port` and `origins`, if set.
    http: Mapping[str, Any] | None = _reported({})
    #: The function's labels for schedules and events: fields of `Triggers`, if set.
    triggers: Mapping[str, Any] | None = _reported({})
    #: Short names, and the policy for calls. None: not reported yet.
    names: Sequence[str] | None = None
    policy: CallPolicy | None = None

    @property
    def saturated(self) -> str:
        """Why necessary replicas can't start, and what to do. Empty: they can."""
        return str((self.scaling or {}).get("saturated") or "")

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        status = cls(**_known(cls, fields))
        status.replicas = [ReplicaStatus.from_json(each) for each in fields.get("replicas") or ()]
        status.recent = RecentCalls.from_json(fields.get("recent") or {})
        status.circle = tuple(fields.get("circle") or ())
        loop = fields.get("crash_loop")
        status.crash_loop = None if loop is None else CrashLoop.from_json(loop)
        policy = fields.get("policy")
        status.policy = None if policy is None else CallPolicy.from_json(policy)
        return status

    def to_json(self) -> dict[str, Any]:
        fields = {k: v for k, v in vars(self).items() if v is not None or k not in _UNREPORTED}
        fields["replicas"] = [replica.to_json() for replica in self.replicas]
        fields["recent"] = self.recent.to_json()
        if self.crash_loop is not None:
            fields["crash_loop"] = self.crash_loop.to_json()
        if self.policy is not None:
            fields["policy"] = self.policy.to_json()
        return fields


#: The fields that come from the reconciler unchanged, with the value if a report lacks the field.
REPORTED: Mapping[str, object] = {
    name: each.metadata["missing"]
    for name, each in FunctionStatus.__dataclass_fields__.items()
    if "missing" in each.metadata
}
_UNREPORTED = {*REPORTED, "names", "policy"}


class Fact(NamedTuple):
    """Something that has stopped, as a part of the controller reports."""

    #: `store`: the jobs' store fails. `due`: jobs don't start when they are due. `schedule`: a
    #: schedule has missed its time. `start`: the jobs' process can't start. `node`: a node is down.
    kind: str
    #: Empty: this is about the whole controller.
    function: str = ""
    #: The reason, if known, or the node.
    why: str = ""
    age_s: float = 0.0

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(**{name: fields[name] for name in cls._fields if name in fields})

    def to_json(self) -> dict[str, Any]:
        return self._asdict()

    def older(self, seconds: float) -> Self:
        return self._replace(age_s=round(self.age_s + seconds, 1))


@dataclass(kw_only=True)
class RouterStatus:
    """A router's knowledge at one moment."""

    epoch: str = ""
    uptime_s: float = 0.0
    #: Seconds since the last report of the reconciler. None: no report yet.
    snapshot_age_s: float | None = 0.0
    #: Seconds since the last question of a gateway; gateways ask every few seconds. None: no
    #: gateway.
    gateway_age_s: float | None = None
    #: Seconds since the last report of a jobs' process. None: no report yet.
    jobs_age_s: float | None = 0.0
    #: What the other parts of the controller report.
    facts: list[Fact] = field(default_factory=list)
    #: Refused messages and connections, because of their key.
    refused: int = 0
    #: The functions of each environment, as JSON of `Environment`. Only the
    #: jobs' process gets this field.
    environments: list[Mapping[str, Any]] = field(default_factory=list)
    functions: dict[str, FunctionStatus] = field(default_factory=dict)

    @property
    def has_list(self) -> bool:
        """Whether the router knows the functions. A new one may first have to hear of them."""
        is_told = any(each.wanted is not None for each in self.functions.values())
        return self.snapshot_age_s is not None or is_told

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        status = cls(**_known(cls, fields))
        status.functions = functions_from_json(fields.get("functions") or {})
        status.facts = [Fact.from_json(each) for each in fields.get("facts") or ()]
        return status

    def to_json(self) -> dict[str, Any]:
        functions = {name: each.to_json() for name, each in self.functions.items()}
        facts = [each.to_json() for each in self.facts]
        return vars(self) | {"functions": functions, "facts": facts}


def functions_from_json(functions: Mapping[str, Mapping[str, Any]]) -> dict[str, FunctionStatus]:
    return {name: FunctionStatus.from_json(each) for name, each in functions.items()}


def _known(cls: Any, fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name in cls.__dataclass_fields__}
