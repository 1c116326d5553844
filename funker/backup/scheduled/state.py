"""Decides when a scheduled backup is due, and whether that is a problem. Pure.

- A backup stays due until an archive is complete. Missed runs are made up for with one backup.
- An attempt counts from its start, so attempts that a restart interrupts back off like failed ones.
- A failure stays a problem until a backup succeeds.

Only this module changes the state. It outlives the process, so times are Unix times in seconds.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Literal

from pydantic import BaseModel, Field

from funker.backup.scheduled.names import OWNER_PATTERN
from funker.backup.scheduled.task import Backup, Protected
from funker.protocol.conditions import Condition
from funker.spec.policies.schedule import Schedule

#: Delay after an unsuccessful attempt. Doubles with each one, up to `MAX_RETRY_DELAY_S`.
RETRY_DELAY_S = 30.0
MAX_RETRY_DELAY_S = 1800.0
#: A backup is overdue if it isn't complete this long after it became due.
OVERDUE_AFTER_S = 2 * 3600.0
#: The clocks of nodes may differ by this much. A later time in the state means a wrong clock.
_MAX_CLOCK_SKEW_S = 300.0


class State(BaseModel, frozen=True):
    #: Increment it for changes that older releases would misread.
    format: Literal[1] = 1
    #: The ID of this controller in the names of its archives.
    owner: str = Field(pattern=f"^{OWNER_PATTERN}$")
    destination: str
    #: The name of the secret with the login.
    login_name: str = ""
    #: When backups to this destination began. The first one is due at once.
    enabled_at: int
    #: The time of the last complete archive.
    succeeded_at: int | None = None
    #: What that archive leaves out.
    omitted: list[str] = []
    protected: Protected = Protected()
    #: The number of attempts since then, including a running one.
    attempts: int = 0
    #: When the last attempt failed, or else when it started.
    attempted_at: float = 0.0
    #: The message for `funker ls`. Empty unless a backup, a volume or the retention has failed.
    problem: str = ""
    problem_since: float = 0.0


def initial(owner: str, destination: str, login_name: str, now: float) -> State:
    return State(owner=owner, destination=destination, login_name=login_name, enabled_at=int(now))


def adjusted(state: State, destination: str, login_name: str, now: float) -> State:
    """Return the state for these settings, and for a clock that may have been set back."""
    latest = max(state.enabled_at, state.succeeded_at or 0, state.attempted_at)
    if destination != state.destination or latest > now + _MAX_CLOCK_SKEW_S:
        restarted = initial(state.owner, destination, login_name, now)
        return restarted.model_copy(update={"protected": state.protected})
    if login_name != state.login_name:  # a new login ends the backoff
        return state.model_copy(update={"login_name": login_name, "attempts": 0})
    return state


def due_at(state: State, schedule: Schedule) -> float:
    if state.succeeded_at is None:
        return state.enabled_at
    return schedule.after(state.succeeded_at) or math.inf


def next_attempt_at(state: State, schedule: Schedule) -> float:
    if not state.attempts:
        return due_at(state, schedule)
    delay_s = min(RETRY_DELAY_S * 2.0 ** min(state.attempts - 1, 16), MAX_RETRY_DELAY_S)
    return min(state.attempted_at + delay_s, schedule.after(state.attempted_at) or math.inf)


def on_started(state: State, now: float) -> State:
    return state.model_copy(update={"attempts": state.attempts + 1, "attempted_at": now})


def on_failed(state: State, reason: str, now: float) -> State:
    failed = _with_problem(state, f"the scheduled backup has failed: {reason}", now)
    return failed.model_copy(update={"attempted_at": now})


def on_succeeded(state: State, backup: Backup, now: float) -> State:
    problems = [f"the last backup lacks {name}: {why}" for name, why in backup.failed.items()]
    if backup.retention_error:
        problems.append(f"old backups aren't removed: {backup.retention_error}")
    changes = {"omitted": backup.omitted, "protected": backup.protected, "attempts": 0}
    succeeded = _with_problem(state, "; ".join(problems), now)
    return succeeded.model_copy(update=changes | {"succeeded_at": backup.created})


def _with_problem(state: State, problem: str, now: float) -> State:
    since = state.problem_since if state.problem else now
    return state.model_copy(update={"problem": problem, "problem_since": since})


def conditions(state: State, schedule: Schedule, now: float) -> Iterator[Condition]:
    if state.succeeded_at is not None:
        omitted = f"Not included: {'; '.join(state.omitted)}" if state.omitted else ""
        yield Condition("note", "last_backup", omitted, age_s=_age_s(state.succeeded_at, now))
    if state.problem:
        yield failure(state.problem, _age_s(state.problem_since, now))
    elif (late_s := _age_s(due_at(state, schedule), now)) > OVERDUE_AFTER_S:
        yield failure("the scheduled backup is overdue", late_s)


def failure(message: str, age_s: float = 0.0) -> Condition:
    return Condition("bad", "backup", message, "see the reconciler's log", age_s=age_s)


def _age_s(since: float, now: float) -> float:
    return round(max(0.0, now - since), 1)
