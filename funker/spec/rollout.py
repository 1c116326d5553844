"""The stored record of a rollout: what happens to a new version after it is deployed. Pure.

A function has at most two records: that of its latest version, and that of its latest canary.

    from          to            when
    updating      watching      the new replicas have replaced the old ones
    updating      rolling_back  a stack's new version doesn't start
    watching      updating      replicas are being replaced after all
    watching      rolling_back  the version crash-loops, or stops loading
    watching      promoting     the canary has done well
    watching      aborting      the canary has done badly, or a user has aborted it
    promoting     aborting      the canary's version can't replace the function
    promoting     removing      it has replaced the function, or something else has
    aborting      removing      the version history has the rejected version
    any           ended

`reconciler.rollout.judge` leaves the first two phases. Each of the others is one idempotent step of
`deploy.rollout_steps`, which starts only when the record is stored with that phase. So a decision
is made once, however often its step is retried or the reconciler restarts.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from typing import Any, Literal, NamedTuple, Self, get_args

from funker.spec.access import Access
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.versions import DEPLOY_LABEL, NUMBER_LABEL

#: The author of automatic rollbacks in `funker versions`. Users appear as `USER@HOST`.
AUTHOR = "reconciler"
#: How long a step is retried after transient errors, in seconds.
STEP_TIMEOUT_S = 600.0
#: The fields of a record that hold a `CallCount`.
COUNT_FIELDS = ("new", "old", "new_4xx", "old_4xx", "new_unanswered", "old_unanswered")

#: Who has brought the version: `funker deploy`, `docker stack deploy`, or `funker deploy --canary`.
Kind = Literal["deploy", "stack", "canary"]
Phase = Literal[
    "updating", "watching", "promoting", "aborting", "removing", "rolling_back", "ended"
]
#: `withdrawn` means that another command has replaced or removed the version. `failed` means that a
#: decision couldn't be carried out.
Outcome = Literal["", "kept", "promoted", "aborted", "rolled_back", "withdrawn", "failed"]


class CallCount(NamedTuple):
    """Calls and errors, accumulated from the router's counters, which reset when it restarts."""

    calls: int = 0
    errors: int = 0
    #: The router's counters at the last update. Negative before the first.
    last_calls: int = -1
    last_errors: int = -1

    def updated(self, calls: int, errors: int, *, was_reset: bool = False) -> CallCount:
        if self.last_calls < 0:
            return CallCount(0, 0, calls, errors)
        if was_reset or calls < self.last_calls:
            return CallCount(self.calls + calls, self.errors + errors, calls, errors)
        new_calls = calls - self.last_calls
        new_errors = errors - self.last_errors
        return CallCount(self.calls + new_calls, self.errors + new_errors, calls, errors)

    @property
    def error_rate(self) -> float:
        return self.errors / self.calls if self.calls else 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutRecord:
    """Times are Unix times in seconds."""

    function: str
    kind: Kind
    #: Identifies the new version: `version_id`, `canary_id`, or `DeployedFunction.version` for a
    #: stack. After a rollback, it identifies the restored version.
    id: str
    phase: Phase
    started: float
    #: When the phase ends at the latest.
    deadline: float = 0.0
    #: The number of the new version. 0 for a canary or a stack, whose versions have none.
    version: int = 0
    #: The number of the version beside which a canary runs, or that a rollback has restored.
    previous: int = 0
    #: What the new version allows. A rollback allows no more.
    access: Access = field(default_factory=Access)
    outcome: Outcome = ""
    #: Why the rollout is in its phase, or has its outcome.
    reason: str = ""
    #: When the decision was made, and by which user. Empty for the reconciler.
    decided: float = 0.0
    decided_by: str = ""
    #: Since when the handler has failed to load. 0 if it loads.
    failing_since: float = 0.0
    #: The calls of the new version and of the one beside it, and the router that counted them last.
    new: CallCount = field(default_factory=CallCount)
    old: CallCount = field(default_factory=CallCount)
    router_epoch: str = ""
    #: For a canary: the same calls, with client errors in place of failures.
    new_4xx: CallCount = field(default_factory=CallCount)
    old_4xx: CallCount = field(default_factory=CallCount)
    #: For a canary: all calls, and those without a response, which the counts above leave out.
    new_unanswered: CallCount = field(default_factory=CallCount)
    old_unanswered: CallCount = field(default_factory=CallCount)
    #: For a stack: the id of the version to roll back to, and that of the last one seen working.
    fallback: str = ""
    last_good: str = ""
    #: Increases each time the record is stored, for optimistic concurrency control.
    revision: int = 0

    @property
    def is_canary(self) -> bool:
        return self.kind == "canary"

    @property
    def has_step(self) -> bool:
        """Whether a decision has been made, and has yet to be carried out."""
        return self.phase not in ("updating", "watching", "ended")

    def decide(self, phase: Phase, reason: str, now: float) -> Self:
        """Return the record with a decision, which the step of `phase` carries out."""
        return replace(self, phase=phase, reason=reason, decided=now, deadline=now + STEP_TIMEOUT_S)

    def end(self, outcome: Outcome, reason: str = "") -> Self:
        return replace(self, phase="ended", outcome=outcome, reason=reason, deadline=0.0)

    @property
    def summary(self) -> str:
        """The state as a sentence for users."""
        subject = "The canary" if self.is_canary else "The new version"
        if self.version:
            subject = f"Version {self.version}"
        if self.outcome == "rolled_back":
            versions = f" from version {self.version} to {self.previous}" if self.version else ""
            return f"Rolled back{versions}: {self.reason}"
        state = f"{subject} {_STATES[self.outcome or self.phase]}"
        return f"{state}: {self.reason}" if self.reason else state

    def to_status(self) -> dict[str, Any]:
        """Return the fields that `funker inspect` and the dashboard show."""
        names = ("kind", "phase", "version", "started", "deadline", "outcome", "summary")
        return {name: getattr(self, name) for name in names}

    def to_json(self) -> dict[str, Any]:
        values = {each.name: getattr(self, each.name) for each in fields(self)}
        return {**values, "access": self.access.to_json()}

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> Self:
        """Raises `KeyError`, `ValueError` or `TypeError` for invalid fields."""
        if stored["phase"] not in get_args(Phase):
            raise ValueError("the record is from a later release")
        values = {each.name: stored[each.name] for each in fields(cls) if each.name in stored}
        values["access"] = Access.from_json(dict(stored["access"]))
        for name in COUNT_FIELDS:
            values[name] = CallCount(*stored.get(name, ()))
        return cls(**values)


#: The predicate of `RolloutRecord.summary`, by outcome or else by phase.
_STATES: Mapping[str, str] = {
    "updating": "is starting",
    "watching": "is being watched",
    "promoting": "is being promoted",
    "aborting": "is being aborted",
    "rolling_back": "is being rolled back",
    "kept": "is deployed",
    "promoted": "was promoted",
    "aborted": "was aborted",
    "withdrawn": "was withdrawn",
    "failed": "needs attention",
}


def version_id(labels: Mapping[str, str]) -> str:
    """Return the id of a function's version. A failed deploy's number is used again, its id not."""
    return _digest(f"{labels.get(NUMBER_LABEL, '')} {labels.get(DEPLOY_LABEL, '')}")


def canary_id(labels: Mapping[str, str]) -> str:
    """Return the id of a canary, or an empty string for another function."""
    return _digest(labels[CANARY_LABEL]) if CANARY_LABEL in labels else ""


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
