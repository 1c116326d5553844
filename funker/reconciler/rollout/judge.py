"""Decides what becomes of a new version. Pure: a record and an observation give the next record.

- **A canary** is aborted if its share of failures (5xx, or a failed step), of client errors (4xx)
  or of calls without a response is significantly above that of the current version. While there is
  too little data to compare, it is neither promoted nor aborted, unless all of its calls fail or
  its deadline passes.
- **A deployed version** has passed a preflight. It is rolled back during its watch period if it
  crash-loops, or if its handler stops loading. The period starts when its replicas have replaced
  the old ones, which the deploy itself supervises. Automatic rollbacks are never watched.
- **A stack's version** replaces the current one untested, and with one-shot replicas Swarm can't
  tell a bad version from a good one. It is rolled back if it doesn't load, or crash-loops during
  its watch period, provided that an earlier version was seen working.

The judge starts the record of each version that it finds. So a deploy needs no reconciler, and it
doesn't matter which release has made it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace

from funker.backends.models import DeployedFunction
from funker.deploy.rollout_steps import rolled_back
from funker.protocol.conditions import message_of
from funker.protocol.status import FunctionStatus
from funker.spec.access import Access
from funker.spec.canary import CANARY_TIMEOUT_S, PROMOTION_CALLS, is_canary, weight_of
from funker.spec.rollout import CallCount, RolloutRecord, canary_id, version_id
from funker.spec.versions import version_from_labels, version_number_of
from funker.telemetry.error_rates import fails_more, has_higher_rate, is_failing
from funker.telemetry.function_conditions import one_line

#: Seconds for which a handler that has loaded before may fail to load. Replicas retry after 5 s.
RELOAD_GRACE_S = 15.0
#: The same for a stack's untested version, which may be waiting for a database in that stack.
FIRST_LOAD_GRACE_S = 30.0
#: Seconds after which a stack's version counts as working, provided that it has served.
STABLE_AFTER_S = 5.0
#: Seconds in which a version has to replace the old replicas.
UPDATE_TIMEOUT_S = 3600.0
#: Matches the Python and JavaScript errors that indicate broken code and won't resolve on retry.
_CODE_ERROR = re.compile(
    r"(Syntax|Indentation|Tab|Import|ModuleNotFound|Name|Attribute|Reference)Error\b"
    r"|Error \[ERR_MODULE_NOT_FOUND\]"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """What the backend and the router report about a function and its canary."""

    name: str
    #: None if there is no such function.
    function: DeployedFunction | None
    status: FunctionStatus = field(default_factory=FunctionStatus)
    canary: DeployedFunction | None = None
    canary_status: FunctionStatus = field(default_factory=FunctionStatus)
    router_epoch: str = ""
    #: Whether the function had a lower version number when it was last observed.
    has_new_version: bool = False


def judge(
    record: RolloutRecord | None, seen: Observation, now: float, *, of_canary: bool
) -> RolloutRecord | None:
    """Return the next record of the function's canary, or of its own version, if it needs one.

    `now` is Unix time.
    """
    if record is not None and record.has_step:
        return record
    if of_canary:
        return _judge_canary(record, seen, now)
    function = seen.function
    if function is None or is_canary(function.labels):
        return record
    if function.stack:
        return _judge_stack(record, function, seen.status, now)
    if record is None or record.id != version_id(function.labels):
        record = _begin_deploy(record, function, seen, now)
    return record and _judge_deploy(record, function, seen.status, now)


def _revision(record: RolloutRecord | None) -> int:
    return 0 if record is None else record.revision


# Canaries


def _judge_canary(
    record: RolloutRecord | None, seen: Observation, now: float
) -> RolloutRecord | None:
    is_open = record is not None and record.phase != "ended"
    if seen.canary is None or not weight_of(seen.canary.labels):
        return record.end("withdrawn", "it was removed") if record and is_open else record
    id = canary_id(seen.canary.labels)
    if record is None or not is_open or record.id != id:
        record = RolloutRecord(
            function=seen.name,
            kind="canary",
            id=id,
            phase="watching",
            started=now,
            deadline=now + CANARY_TIMEOUT_S,
            access=Access.from_labels(seen.canary.labels),
            revision=_revision(record),
        )
    if seen.function is None:
        return replace(
            record.decide("removing", f"{seen.name} was removed", now), outcome="withdrawn"
        )
    was_reset = seen.router_epoch != record.router_epoch
    new, old = seen.canary_status, seen.status
    # Otherwise a version that never responds would be promoted once enough callers have given up.
    new_calls, old_calls = new.calls - new.unanswered, old.calls - old.unanswered
    record = replace(
        record,
        previous=version_number_of(seen.function.labels),
        new=record.new.updated(new_calls, new.faults + new.step_failures, was_reset=was_reset),
        old=record.old.updated(old_calls, old.faults + old.step_failures, was_reset=was_reset),
        new_4xx=record.new_4xx.updated(new_calls, new.client_errors, was_reset=was_reset),
        old_4xx=record.old_4xx.updated(old_calls, old.client_errors, was_reset=was_reset),
        new_unanswered=record.new_unanswered.updated(
            new.calls, new.unanswered, was_reset=was_reset
        ),
        old_unanswered=record.old_unanswered.updated(
            old.calls, old.unanswered, was_reset=was_reset
        ),
        router_epoch=seen.router_epoch,
    )
    if new.crash_loop:
        return record.decide("aborting", f"crash loop: {new.crash_loop}", now)
    return _compare(record, now)


def _compare(record: RolloutRecord, now: float) -> RolloutRecord:
    new, old = record.new, record.old
    is_overdue = now >= record.deadline
    never_works = new.errors == new.calls and is_failing(new.errors, new.calls, old.error_rate)
    # Failures need less evidence than client errors, which every public site has.
    fails_often = never_works or fails_more(new.calls, new.errors, old.calls, old.errors)
    if fails_often or _is_worse(new, old, is_overdue=is_overdue):
        return record.decide("aborting", _describe(new, old, "failed"), now)
    others = [
        (record.new_4xx, record.old_4xx, "got a 4xx status"),
        (record.new_unanswered, record.old_unanswered, "got no response"),
    ]
    for ours, theirs, result in others:
        if _is_worse(ours, theirs, is_overdue=is_overdue):
            return record.decide("aborting", _describe(ours, theirs, result), now)
    if all(
        ours.calls >= PROMOTION_CALLS and not _may_be_worse(ours, theirs)
        for ours, theirs, _ in [(new, old, "failed"), *others]
    ):
        results = [f"{new.errors} of {new.calls} calls failed"]
        results += [
            _describe(ours, theirs, result) for ours, theirs, result in others if ours.errors
        ]
        return record.decide("promoting", "; ".join(results), now)
    if is_overdue:
        reason = f"it had only {new.calls} calls in {CANARY_TIMEOUT_S / 60:.0f} minutes"
        return record.decide("aborting", reason, now)
    return record


def _is_worse(new: CallCount, old: CallCount, *, is_overdue: bool) -> bool:
    is_certain = has_higher_rate(new.calls, new.errors, old.calls, old.errors)
    return is_certain or (is_overdue and _may_be_worse(new, old))


def _may_be_worse(new: CallCount, old: CallCount) -> bool:
    """Whether the canary is worse if the current version's rate so far is its true one."""
    return is_failing(new.errors, new.calls, old.error_rate)


def _describe(new: CallCount, old: CallCount, result: str) -> str:
    baseline = f"{old.errors} of {old.calls} in the current version"
    return f"{new.errors} of {new.calls} calls {result}, {baseline}"


# Deployed versions


def _begin_deploy(
    previous: RolloutRecord | None, function: DeployedFunction, seen: Observation, now: float
) -> RolloutRecord | None:
    version = version_from_labels(function.labels)
    record = RolloutRecord(
        function=function.name,
        kind="deploy",
        id=version_id(function.labels),
        phase="watching",
        started=now,
        version=version_number_of(function.labels),
        access=Access.from_labels(function.labels),
        revision=_revision(previous),
    )
    if ended := rolled_back(record, function.labels):
        return ended
    if version is not None and version.number > 1:  # the first has nothing to go back to
        # A slow preflight or release command doesn't use up the period.
        deadline = (now if seen.has_new_version else version.at) + function.spec.watch
        if function.spec.watch and now < deadline:
            return replace(record, deadline=deadline)
    return None if previous is None else record.end("kept")


def _judge_deploy(
    record: RolloutRecord, function: DeployedFunction, status: FunctionStatus, now: float
) -> RolloutRecord:
    update_deadline = record.started + UPDATE_TIMEOUT_S
    if record.phase == "ended":
        return record
    if record.phase == "updating":
        if not function.updating:
            record = replace(record, phase="watching", deadline=now + function.spec.watch)
        elif now >= record.deadline:
            return record.end("failed", "its replicas haven't replaced the old ones in an hour")
    if function.updating:
        if now < min(record.deadline, update_deadline):
            return replace(record, phase="updating", deadline=update_deadline, failing_since=0.0)
        return record if now < record.deadline else record.end("kept")
    record = replace(record, failing_since=(record.failing_since or now) if status.failing else 0.0)
    if status.crash_loop and now < record.deadline:
        return record.decide("rolling_back", f"crash loop: {status.crash_loop}", now)
    if status.failing and record.failing_since < record.deadline:
        if now < record.failing_since + RELOAD_GRACE_S:
            return record
        reason = f"its handler can't be loaded: {one_line(status.failing)}"
        return record.decide("rolling_back", reason, now)
    return record if now < record.deadline else record.end("kept")


# Versions of stacks


def _judge_stack(
    record: RolloutRecord | None, function: DeployedFunction, status: FunctionStatus, now: float
) -> RolloutRecord:
    if record is None or record.id != function.version:
        record = _begin_stack(record, function, now)
    record = _track_last_good(record, function, status, now)
    if record.phase == "ended":
        return record
    record = replace(record, access=Access.of(function.spec))
    watch_ends_at = record.started + function.spec.watch
    if not function.spec.watch:
        return record.end("kept")
    if status.crash_loop and not function.updating and now < watch_ends_at:
        reason = f"its new version is in a crash loop: {status.crash_loop}"
        return record.decide("rolling_back", reason, now)
    # The router never hears of a replica that exits before it is ready.
    failure = status.failing or message_of(function.conditions, "exiting")
    if record.phase == "updating" and failure:
        if now >= record.started + FIRST_LOAD_GRACE_S or _CODE_ERROR.match(failure):
            reason = f"its new version can't be loaded: {one_line(failure)}"
            return record.decide("rolling_back", reason, now)
    elif record.phase == "updating" and record.last_good == record.id:
        record = replace(record, phase="watching", deadline=watch_ends_at)
    return record if now < record.deadline else record.end("kept")


def _begin_stack(
    previous: RolloutRecord | None, function: DeployedFunction, now: float
) -> RolloutRecord:
    last_good = "" if previous is None else previous.last_good
    record = RolloutRecord(
        function=function.name,
        kind="stack",
        id=function.version,
        phase="updating",
        started=now,
        deadline=now + UPDATE_TIMEOUT_S,
        access=Access.of(function.spec),
        fallback="" if last_good == function.version else last_good,
        last_good=last_good,
        revision=_revision(previous),
    )
    return record if record.fallback else record.end("kept")


def _track_last_good(
    record: RolloutRecord, function: DeployedFunction, status: FunctionStatus, now: float
) -> RolloutRecord:
    """Record which version the next one may be rolled back to."""
    is_good = record.last_good == record.id
    if function.updating:  # the calls may be those of old replicas
        return replace(record, new=CallCount())
    if status.failing:  # if it has worked, a dependency of all versions is probably down
        return replace(record, new=CallCount(), last_good="" if is_good else record.last_good)
    if status.crash_loop:
        return replace(record, last_good=record.fallback) if is_good else record
    calls = record.new.updated(status.calls, status.errors)
    # A single one-shot replica is rarely observed as ready, so successful calls count too.
    has_served = status.free or status.busy or calls.calls > calls.errors
    if has_served and now >= record.started + STABLE_AFTER_S:
        return replace(record, new=calls, last_good=record.id)
    return replace(record, new=calls)
