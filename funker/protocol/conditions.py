"""The one type for everything that is wrong with a function or the controller, or notable. Pure.

Backends, the reconciler and the job service *report* conditions to the router. `funker.telemetry`
*diagnoses* the list that users see, from these reports and from the router's metrics. A status is
`ok` only if that list is empty. Code decides by `kind` and `level`, and never by a message.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple, Self

#: Worst first. `bad`: calls or jobs fail. `slow`: they wait. `note`: neither.
Level = Literal["bad", "slow", "note"]

ControllerKind = Literal[
    "router",
    "reconciler",
    "gateway",
    "jobs",
    "engine",  # only the reconciler knows it, so it appears only in notifications
    "unauthorized",  # jobs didn't run for lack of a permission; also only in notifications
    "store",
    "paused",
    "node",
    "disk",
    "registry",
    "pull",
    "address",
    "certificates",
    "backup",
    "last_backup",  # no failure: its age, and what it omits
]

FunctionKind = Literal[
    "start",
    "crash",
    "unhealthy",
    "circle",  # a deadlock
    "errors",
    "refused",  # all responses have a status of 4xx
    "denied",  # admission policies refuse most requests
    "abandoned",  # most clients leave without a response
    "steps",  # a workflow's steps fail
    "schedule",
    "blocked",  # an unfinished run holds up the schedule
    "due",
    "jobs",
    "waiting",  # calls
    "saturated",  # its replicas are too few, although no calls are queued
    "unmeasured",  # its CPU use on a node is unknown
    "backlog",  # due jobs
    "held",  # jobs behind a concurrency key
    "uncounted",  # the number of waiting jobs is unknown
    "unpushed",  # a failed push has pinned it to one node
    "slow",
    "recovering",
    "rollback",
    "throttled",  # jobs wait for the job rate
    "answers",  # jobs wait for a signal
    "quiet",  # no calls
    "warning",  # causes that don't keep it from serving
    "awake",  # what keeps it from sleeping
    # For a function that has no ready replica, and no failure:
    "stopped",
    "asleep",
    "starting",
    # These need the backend, so only commands find them:
    "incomplete",  # a project's deploy hasn't finished
    "unknown",  # a component of the controller doesn't report
    "unreachable",  # it needs a router, and none responds
    "unrouted",  # its replicas can't join the router
    "database",  # it has one on no volume
    "outdated",  # its runtime
]

#: What a backend or the reconciler knows about a function's replicas. Whether that is a failure
#: depends on the replicas at the router, so users see a cause as a `start` or a `warning`.
CauseKind = Literal[
    "missing",  # why it has fewer replicas than it should
    "exiting",  # the same, if they exit before they are ready
    "last_start",  # why its last replica couldn't start, after it was scaled to zero
    "scaling",  # why its replica count can't be changed
    "image",  # its image is gone
    "wake",  # why a new replica couldn't start now
    "volume",  # the same, if the reason is a volume. Calls needn't wait then
    "failed_wake",  # the same, if the reason is that its last start has failed
    "advisory",  # a problem with its settings, or what limits an adopted service
    "unprotected",  # a volume could be lost while it has no replica
    "unchecked",  # the same, but only until the volume's holder has started
]
#: The causes of missing replicas, the most telling first.
SHORTAGES: tuple[CauseKind, ...] = ("last_start", "exiting", "missing", "scaling")
#: The causes that would keep a call from getting a new replica.
OBSTACLES: tuple[CauseKind, ...] = ("volume", "wake", "failed_wake")
#: The causes that keep no replica from starting.
WARNINGS: tuple[CauseKind, ...] = ("advisory", "unprotected")

Kind = ControllerKind | FunctionKind | CauseKind

#: The JSON keys that differ from the names of the fields.
_JSON_KEYS = {"message": "says", "hint": "remedy"}


class ConditionKey(NamedTuple):
    """Identifies a condition over time. Its message can't, because the numbers in it change."""

    subject: str
    kind: str
    instance: str = ""


class Condition(NamedTuple):
    level: Level
    kind: Kind
    message: str
    #: What to do about it. Empty if the message says it all.
    hint: str = ""
    #: The function. Empty for the controller, and in a function's own list of causes.
    subject: str = ""
    #: How long the condition has lasted. 0 if unknown.
    age_s: float = 0.0
    #: The function that causes the condition. Empty if it is the subject.
    cause: str = ""
    #: The version that introduced the condition. 0 if unknown.
    since: int = 0
    #: The current p50 latency.
    median_ms: float | None = None
    #: The baseline p50 latency.
    was_ms: float | None = None
    #: The Unix time until which it is `awake`, since which it is `recovering`, or at which the
    #: latest of its jobs failed. 0 if it has none.
    at: float = 0.0
    #: Distinguishes a subject's conditions of the same kind, as the name of a lost node does.
    instance: str = ""
    #: The message for those who may not see `cause`, or else the call's error that it quotes. Empty
    #: if it has neither. Not in the JSON.
    redacted: str = ""

    @property
    def key(self) -> ConditionKey:
        return ConditionKey(self.subject, self.kind, self.instance)

    def aged_by(self, seconds: float) -> Self:
        return self._replace(age_s=round(self.age_s + seconds, 1))

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        """Raises `TypeError` if a field is missing, or the message is no text."""
        keys = {name: _JSON_KEYS.get(name, name) for name in cls._fields}
        condition = cls(**{name: fields[key] for name, key in keys.items() if key in fields})
        if type(condition.message) is not str:
            raise TypeError(f"says: {condition.message!r}")
        return condition

    def to_json(self) -> dict[str, Any]:
        fields = self._asdict().items()
        return {_JSON_KEYS.get(name, name): value for name, value in fields if name != "redacted"}


def causes(kind: CauseKind, *messages: str) -> tuple[Condition, ...]:
    """Return a condition for each message that isn't empty."""
    return tuple(Condition("note", kind, message) for message in messages if message)


def messages_of(conditions: Iterable[Condition], *kinds: Kind) -> list[str]:
    """Return the distinct messages of the conditions that have one of these kinds."""
    return [*dict.fromkeys(each.message for each in conditions if each.kind in kinds)]


def message_of(conditions: Iterable[Condition], *kinds: Kind) -> str:
    """Return the message of the first of these kinds that occurs, or "" if none does."""
    found = (each for each in conditions if each.kind in kinds)
    first = min(found, key=lambda each: kinds.index(each.kind), default=None)
    return "" if first is None else first.message


def summary(conditions: Iterable[Condition]) -> str:
    """Return `problem` of the JSON output: why replicas are missing, or else all warnings."""
    conditions = [*conditions]
    return message_of(conditions, *SHORTAGES) or "; ".join(messages_of(conditions, *WARNINGS))
