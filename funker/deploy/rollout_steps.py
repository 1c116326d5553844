"""Carries out the decisions in rollout records. `spec.rollout` has the phases.

The caller holds the function's operation record.

Every step is idempotent. It reads the backend first, does only what is still missing, and leaves
alone a function that another command has changed since the decision. An error that may be transient
is raised, so that the step is retried, until the record's deadline.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from funker.backends.errors import (
    DeployFailed,
    ImageMissing,
    MissingResource,
    NameTaken,
    NoNodeFits,
    Overtaken,
    Preempted,
    Unsupported,
    Unverified,
)
from funker.backends.interfaces.combined import RolloutBackend
from funker.backends.interfaces.fleet import Fleet
from funker.backends.interfaces.rollouts import RolloutRecords
from funker.backends.route_conflicts import require_free_address
from funker.deploy.app_url import with_url
from funker.deploy.replay_check import check_deploy
from funker.deploy.rollback_spec import describe_kept, describe_withheld, restorable
from funker.deploy.rollback_target import automatic_target
from funker.names.canaries import canary_of
from funker.protocol.errors import FunctionNotFound, FunkerError
from funker.spec import FunctionSpec, SpecError
from funker.spec.access import Access
from funker.spec.canary import Canary, read_canary
from funker.spec.rollout import AUTHOR, Outcome, RolloutRecord, canary_id, version_id
from funker.spec.versions import (
    DeployInfo,
    NoVersion,
    Version,
    is_same,
    version_from_labels,
    version_number_of,
)

#: Errors that say something about the version itself, so that a retry wouldn't help.
PERMANENT_ERRORS = (
    DeployFailed,
    ImageMissing,
    MissingResource,
    NameTaken,
    NoNodeFits,
    NoVersion,
    SpecError,
    Unsupported,
)

Step = Callable[[RolloutRecord], RolloutRecord]


def save(backend: RolloutRecords, record: RolloutRecord) -> RolloutRecord | None:
    """Store a record. Return what is stored now: another record if a concurrent writer has won."""
    return backend.save_rollout(record) or _stored(backend, record)


def advance(backend: RolloutRecords, record: RolloutRecord, step: Step) -> RolloutRecord | None:
    """Run the step of a stored record, unless that is outdated. Return what is stored now."""
    stored = _stored(backend, record)
    if stored is None or stored.revision != record.revision:
        return stored
    return save(backend, step(record))


def run_step(backend: RolloutBackend, record: RolloutRecord, now: float) -> RolloutRecord:
    """Run the step of the record's phase, and return the next record. Raises `FunkerError`."""
    match record.phase:
        case "promoting":
            return _promote(backend, record, now)
        case "aborting":
            return _reject(backend, record)
        case "removing":
            return _remove_canary(backend, record)
        case "rolling_back":
            return _roll_back(backend, record, now)
    return record


def restore_stack(fleet: Fleet, record: RolloutRecord, now: float) -> RolloutRecord:
    """The step that rolls back a stack's function, whose versions only the fleet knows."""
    try:
        withheld = fleet.restore_version(record.function, record.fallback, replacing=record.id)
    except FunkerError as error:
        if now < record.deadline:
            raise
        return record.end("failed", f"{record.reason}; the rollback has failed: {error.message}")
    if withheld is None:
        return record.end("failed", f"{record.reason}; the previous version is no longer known")
    restored = replace(record, id=record.fallback, started=now, fallback="", last_good="")
    return restored.end("rolled_back", _with_notes(record.reason, describe_withheld(withheld)))


def _stored(backend: RolloutRecords, record: RolloutRecord) -> RolloutRecord | None:
    stored = backend.rollouts(record.function)
    return next((each for each in stored if each.is_canary == record.is_canary), None)


# Canaries


def _promote(backend: RolloutBackend, record: RolloutRecord, now: float) -> RolloutRecord:
    deployed = backend.deployed()
    canary = _canary(deployed, record)
    current = deployed.get(record.function)
    if canary is None or current is None:
        return _removing(record, "withdrawn", "it was removed during its promotion")
    is_written = is_same(current, canary.spec)  # by an earlier attempt, which may not have waited
    number = version_number_of(backend.find(record.function).labels)
    if number != record.previous and not is_written:
        return _removing(record, "withdrawn", f"version {number} was deployed in the meantime")
    about = _with_outcome(canary.about, f"promoted: {record.reason}")
    try:
        require_free_address(canary.spec, backend.functions())
        # The current version has gone on starting workflows since the deploy's own check.
        warnings = check_deploy(backend, canary.spec, current) if canary.replay_check else ()
        backend.deploy(canary.spec, about=about)
    except Preempted as error:
        return _removing(record, "withdrawn", error.message)
    except FunkerError as error:
        reason = f"it can't replace the current version: {error.message}"
        may_pass = isinstance(error, Unverified | Overtaken)
        if isinstance(error, PERMANENT_ERRORS) and not may_pass:
            return record.decide("aborting", reason, now)
        if now < record.deadline:
            raise
        return _removing(record, "failed", reason)  # not rejected, so it may be deployed again
    return _removing(record, "promoted", "; warning: ".join((record.reason, *warnings)))


def _reject(backend: RolloutBackend, record: RolloutRecord) -> RolloutRecord:
    deployed = backend.deployed()
    canary = _canary(deployed, record)
    current = deployed.get(record.function)
    if canary is None or current is None:
        return _removing(record, "withdrawn", "it was removed")
    if not is_same(current, canary.spec):  # or the running version would count as rolled back
        about = _with_outcome(canary.about, f"canary aborted: {record.reason}")
        if record.decided_by:
            about = replace(canary.about, by=record.decided_by, message=record.reason)
        backend.reject(canary.spec, about, at=record.decided)
    withheld = Access.of(current).beyond(Access.of(canary.spec)) if canary.weight else []
    if withheld:  # the canary has closed the function, and its removal must not open it again
        access = backend.access(record.function) or Access.of(current)
        backend.set_upcoming_access(record.function, access.limited_to(Access.of(canary.spec)))
    return _removing(record, "aborted", "; ".join([record.reason, *describe_withheld(withheld)]))


def _remove_canary(backend: RolloutBackend, record: RolloutRecord) -> RolloutRecord:
    name = canary_of(record.function)
    spec = backend.deployed().get(name)
    if spec is not None and canary_id(spec.labels) == record.id:
        with contextlib.suppress(FunctionNotFound):
            backend.remove(name, wait=False)
    return record.end(record.outcome, record.reason)


def _canary(deployed: Mapping[str, FunctionSpec], record: RolloutRecord) -> Canary | None:
    """Return the record's canary. None if it is gone or unreadable, or another has replaced it."""
    spec = deployed.get(canary_of(record.function))
    return read_canary(spec.labels) if spec and canary_id(spec.labels) == record.id else None


def _removing(record: RolloutRecord, outcome: Outcome, reason: str) -> RolloutRecord:
    return replace(record, phase="removing", outcome=outcome, reason=reason)


def _with_outcome(about: DeployInfo, outcome: str) -> DeployInfo:
    """Append the canary's outcome to the deploy message."""
    return replace(about, message="; ".join(filter(None, (about.message, outcome))))


# Rollbacks


def is_automatic_rollback(version: Version) -> bool:
    return bool(version.repeats) and version.about.by == AUTHOR


def rolled_back(record: RolloutRecord, labels: Mapping[str, str]) -> RolloutRecord | None:
    """Return the ended record if the labels are those of an automatic rollback, or else None."""
    version = version_from_labels(labels)
    if version is None or not is_automatic_rollback(version):
        return None
    restored = replace(
        record, id=version_id(labels), version=version.gives_up, previous=version.repeats
    )
    return restored.end("rolled_back", version.about.message)


def _roll_back(backend: RolloutBackend, record: RolloutRecord, now: float) -> RolloutRecord:
    name = record.function
    try:
        labels = backend.find(name).labels
        if version_id(labels) == record.id:
            _restore_previous(backend, record, now)
        elif rolled_back(record, labels):  # an earlier attempt has written it, so only verify it
            spec = backend.deployed()[name]
            backend.deploy(spec)
        ended = rolled_back(record, backend.find(name).labels)
    except FunctionNotFound, KeyError:
        ended = None
    except Overtaken as error:
        return record.end("withdrawn", error.message)
    except FunkerError as error:
        # Each attempt that gets as far as a deploy stops the current replicas, so it is the last.
        if not isinstance(error, PERMANENT_ERRORS) and now < record.deadline:
            raise
        return record.end("failed", f"{record.reason}; it can't be rolled back: {error.message}")
    return ended or record.end("withdrawn", "another version was deployed in the meantime")


def _restore_previous(backend: RolloutBackend, record: RolloutRecord, now: float) -> None:
    history = backend.versions(record.function)
    # A killed deploy may have narrowed the access since the decision.
    limit = record.access.limited_to(backend.access(record.function) or record.access)
    # A version that differs only in a credential would crash, too.
    candidates = [restorable(version, history, limit) for version in history]
    target = automatic_target(record.function, candidates, now, is_too_old=backend.has_old_runtime)
    spec = target.spec
    assert spec is not None
    require_free_address(spec, backend.functions())
    if spec.port is not None:
        spec = with_url(backend, spec, backend.deployed())
    kept = describe_kept(history[candidates.index(target)], target)
    about = DeployInfo(by=AUTHOR, message=_with_notes(record.reason, kept))
    backend.roll_back(replace(target, spec=spec), about=about)


def _with_notes(reason: str, notes: Sequence[str]) -> str:
    """Put the notes first, because notifications cut off long texts."""
    return "; ".join([*notes, reason])
