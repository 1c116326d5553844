"""Rollbacks that a user requests, with `funker rollback` or on the dashboard."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from funker.backends import propagation
from funker.backends.errors import Overtaken, Removed
from funker.backends.interfaces.combined import RolloutBackend
from funker.backends.models import Deployment
from funker.backends.route_conflicts import require_free_address
from funker.deploy import rollback_spec, rollout_steps
from funker.deploy.app_url import with_url
from funker.deploy.replay_check import check_replays
from funker.names.canaries import canary_of
from funker.spec.access import Access
from funker.spec.canary import limited_by_canary
from funker.spec.rollout import RolloutRecord, canary_id
from funker.spec.versions import DeployInfo, Version, is_same, rollback_target


def choose_target(
    backend: RolloutBackend, name: str, history: Sequence[Version], number: int | None
) -> Version:
    """Like `rollback_target`. A version also equals the running one if it does once it is renewed.

    That is the version from before the rebuild or the restore that has replaced an old runtime.
    """
    while True:
        target = rollback_target(name, history, number)
        assert target.spec is not None
        running = history[0].spec
        if number is not None or not is_same(backend.with_supported_runtime(target.spec), running):
            return target
        history = [
            replace(each, spec=running) if target.number in (each.number, each.repeats) else each
            for each in history
        ]


def current_access(backend: RolloutBackend, name: str) -> Access:
    """Return the access that applies now, with the restrictions of a deploy or a canary."""
    access = backend.access(name)
    if access is None:
        raise Removed(name)
    return limited_by_canary(access, backend.deployed().get(canary_of(name)))


def restorable(backend: RolloutBackend, target: Version) -> Version:
    """Return the version as a rollback would deploy it now."""
    assert target.spec is not None
    name = target.spec.name
    return rollback_spec.restorable(target, backend.versions(name), current_access(backend, name))


def check(backend: RolloutBackend, target: Version, *, vacating: Collection[str] = ()) -> None:
    """Raise `AddressTaken` if another function has the version's address now."""
    assert target.spec is not None
    require_free_address(target.spec, backend.functions(), vacating=vacating)


def roll_back(backend: RolloutBackend, target: Version, about: DeployInfo) -> Deployment:
    """Restore a version that has passed `check`, and abort the function's canary.

    A rollback is urgent, so the replay check follows it, and only warns.
    """
    assert target.spec is not None
    deployed = backend.deployed()
    before = deployed.get(target.spec.name)
    with backend.operations.lock("rollback", target.spec.name):
        restored = restorable(backend, target)  # now that no other command can change it
        assert restored.spec is not None
        spec = with_url(backend, restored.spec, deployed)
        deployment = backend.roll_back(replace(restored, spec=spec), about=about)
        # Afterwards, because the canary may be all that keeps the replaced version's access
        # narrow. A promotion that has begun ends by itself, since the function has changed.
        with contextlib.suppress(Overtaken):
            abort_canary(backend, deployment.name, about)
    # The deployed spec has another image if the version's runtime was renewed.
    warnings = check_replays(backend, backend.deployed().get(spec.name, spec), before).problems
    return replace(deployment, warnings=(*deployment.warnings, *warnings))


def abort_canary(backend: RolloutBackend, name: str, about: DeployInfo) -> RolloutRecord | None:
    """Reject and remove the function's canary. Return its record, or None if there is no canary.

    Needs no reconciler. Raises `Overtaken` if the canary is already being promoted.
    """

    def abort(record: RolloutRecord) -> RolloutRecord:
        record = replace(record, decided_by=about.by)
        return record.decide("aborting", about.message or "canary aborted", record.started)

    return _end_canary(backend, name, abort, next_step="roll back")


def withdraw_canary(backend: RolloutBackend, name: str) -> None:
    """Like `abort_canary`, but the canary's version isn't rejected, so it may be deployed again."""

    def withdraw(record: RolloutRecord) -> RolloutRecord:
        record = replace(record, outcome="withdrawn")
        return record.decide("removing", "the current version was deployed again", record.started)

    _end_canary(backend, name, withdraw, next_step="deploy again")


def _end_canary(
    backend: RolloutBackend,
    name: str,
    decide: Callable[[RolloutRecord], RolloutRecord],
    *,
    next_step: str,
) -> RolloutRecord | None:
    """Store a decision, which keeps the reconciler from promoting the canary, and carry it out."""
    spec = backend.deployed().get(canary_of(name))
    if spec is None or not (id := canary_id(spec.labels)):
        return None
    now = time.time()
    record = next((each for each in backend.rollouts(name) if each.is_canary), None)
    while record is None or record.id != id or not record.has_step:
        undecided = RolloutRecord(
            function=name,
            kind="canary",
            id=id,
            phase="watching",
            started=now,
            access=Access.of(spec),
            revision=record.revision if record else 0,
        )
        record = rollout_steps.save(backend, decide(undecided))
    if record.phase == "promoting" or record.outcome == "promoted":
        raise Overtaken(
            f"the canary of {name} is already being promoted",
            hint=f"Wait until `funker ls` no longer lists {canary_of(name)}, and {next_step} then.",
        )
    with backend.operations.lock("rollback", name):
        while record.id == id and record.has_step:
            stored = rollout_steps.advance(
                backend, record, lambda current: rollout_steps.run_step(backend, current, now)
            )
            record = stored or replace(record, phase="ended")  # the function has been removed
    propagation.wait_for_removal(backend, [canary_of(name)])
    return record
