"""Follows what an adopted service would be if only its owner had written to it. Pure.

Swarm keeps one spec and one previous spec, and each replica count that Funker writes replaces both.
`Ownership` has what that would lose. Invariants:

- Funker announces each spec in `planned` before it writes it. All other writes are the owner's.
- `docker service update` repeats any count, so a write that keeps the count says nothing about it,
  unless it deploys a stack's new image.
- `follow` depends only on the stored state and the service, so all processes get the same result.
"""

from __future__ import annotations

import hashlib
import json
from typing import Any, NamedTuple, Self, cast

from pydantic import BaseModel

from funker.adoption.labels import read_labels
from funker.adoption.service import STACK_IMAGE
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.services.service_reader import desired_replicas, unix_time
from funker.backends.swarm.services.service_spec import normalized_spec


class Mark(NamedTuple):
    """Identifies a spec."""

    #: A hash of everything but the count.
    version: str
    replicas: int


class Ownership(BaseModel, frozen=True):
    #: Increases with each change of the stored state.
    revision: int = 0
    #: The owner's count. None if it is unknown, as after an upgrade from release 0.4.0.
    replicas: int | None = None
    #: Whether `funker scale NAME=0` holds it at 0. Any other count from the owner ends that.
    is_stopped: bool = False
    #: The count at which the owner's last write has pinned it, even if Funker had chosen that.
    pinned_at: int | None = None
    #: The spec to which a rollback returns, and the owner's count for it.
    previous: dict[str, Any] | None = None
    previous_replicas: int | None = None
    #: The spec that Funker has yet to write, because Swarm's rollback has only undone a count.
    pending: dict[str, Any] | None = None
    #: The Unix time of the owner's last write, and whether that was a rollback.
    written_at: float = 0.0
    is_rollback: bool = False
    #: The service's spec and previous spec when it was last seen, and its index then.
    seen: tuple[Mark, Mark | None] | None = None
    index: int = 0
    planned: frozenset[Mark] = frozenset()
    #: Whether Funker's last write came during an update, which Swarm may then have rolled back.
    was_updating: bool = False

    @property
    def count(self) -> int | None:
        """The count that the service has without Funker's scaling."""
        if self.is_stopped:
            return 0
        return self.replicas if self.pinned_at is None else self.pinned_at

    def changed(self, **fields: object) -> Self:
        return self.model_copy(update=fields)

    def with_plan(self, service: Service, spec: ServiceSpec) -> Self:
        """Announce that Funker is about to replace the service's spec."""
        was_updating = _update_state(service) == "updating" and not self.is_rollback
        return self.changed(planned=self.planned | {mark_of(spec)}, was_updating=was_updating)

    def rolled_back(self, service: Service, undone: ServiceSpec | None) -> Self:
        """Swap the owner's specs. `undone` has Funker's last count, unless Swarm has dropped it."""
        pending, spec = None, service["Spec"]
        if self.previous and mark_of(self.previous).version != mark_of(spec).version:
            # Only the reconciler may raise a count from 0, because the data has to be safe first.
            counted = undone if undone and desired_replicas(spec) else spec
            pending = {**self.previous, "Mode": counted["Mode"]}
        return self.changed(
            replicas=self.previous_replicas if self.previous else self.replicas,
            pinned_at=_pinned_at(self.previous or spec),
            previous=self.pending or undone,
            previous_replicas=self.replicas,
            pending=pending,
            is_rollback=True,
        )

    def is_needed_by(self, service: Service) -> bool:
        """Whether it knows more than the service itself shows."""
        plain = follow(None, service)
        fields = {"replicas", "previous", "pending"}
        return any(getattr(self, name) != getattr(plain, name) for name in fields)


def mark_of(spec: ServiceSpec | dict[str, Any]) -> Mark:
    version = json.dumps(normalized_spec(spec, ignored={"Replicated"}), sort_keys=True)
    replicas = desired_replicas(cast("ServiceSpec", spec)) or 0
    return Mark(hashlib.sha256(version.encode()).hexdigest()[:16], replicas)


def follow(known: Ownership | None, service: Service) -> Ownership:
    """Return the state after the writes that `known` hasn't seen."""
    previous = service.get("PreviousSpec")
    marks = current, before = mark_of(service["Spec"]), mark_of(previous) if previous else None
    index = service["Version"]["Index"]
    known = known or Ownership(replicas=current.replicas)
    if marks == known.seen or index < known.index:
        return known
    status = service.get("UpdateStatus") or {}
    is_rollback = _update_state(service).startswith("rollback")
    written_at = unix_time(status.get("StartedAt") or service["UpdatedAt"])
    by_owner = {"written_at": written_at, "is_rollback": is_rollback}
    if known.seen is None:
        count = before.replicas if before and known.replicas is not None else None
        pinned_at = _pinned_at(service["Spec"])
        state = known.changed(
            previous=previous, previous_replicas=count, pinned_at=pinned_at, **by_owner
        )
    elif current in known.planned and before == known.seen[0] and not is_rollback:
        state = _after_own_write(known, current)
    else:
        if before in known.planned and before != known.seen[0]:  # the owner has written since
            known = _after_own_write(known, before)
        state = _after_owner_s_writes(known, service, current, before).changed(
            is_stopped=known.is_stopped and not current.replicas, **by_owner
        )
    return state.changed(seen=marks, index=index, planned=frozenset())


def _after_own_write(known: Ownership, written: Mark) -> Ownership:
    assert known.seen is not None
    is_finished = known.pending and mark_of(known.pending).version == written.version
    return known.changed(
        seen=(written, known.seen[0]), pending=None if is_finished else known.pending
    )


def _after_owner_s_writes(
    known: Ownership, service: Service, current: Mark, before: Mark | None
) -> Ownership:
    """While no reconciler runs, there may be many writes, of which the last two are visible."""
    assert known.seen is not None
    last, last_but_one = known.seen
    previous = service.get("PreviousSpec")
    is_rollback = _update_state(service).startswith("rollback")
    # Swarm's automatic rollback leaves no previous spec.
    could_fail = known.was_updating or current.version != last.version
    if is_rollback and current == last_but_one and (before == last if before else could_fail):
        return known.rolled_back(service, previous).changed(was_updating=False)

    # A rollback that Funker hasn't finished may have brought back an earlier count of Funker's.
    own_marks = {last_but_one} if last.replicas != known.replicas else set()
    earlier, later = (current, before) if is_rollback else (before, current)
    count = known.replicas
    if earlier and earlier.replicas != last.replicas and earlier not in own_marks:
        count = earlier.replicas
    later_count = (
        later.replicas if later and later.replicas != (earlier or last).replicas else count
    )
    if previous and not is_rollback and _stack_image(previous) != _stack_image(service["Spec"]):
        later_count = current.replicas  # only `docker stack deploy` changes it, and writes a count
    return known.changed(
        replicas=count if is_rollback else later_count,
        pinned_at=_pinned_at(service["Spec"]),
        previous=known.pending or previous,
        previous_replicas=later_count if is_rollback else count,
        pending=None,
        was_updating=False,
    )


def _stack_image(spec: ServiceSpec) -> str | None:
    return (spec.get("Labels") or {}).get(STACK_IMAGE)


def _pinned_at(spec: ServiceSpec | dict[str, Any]) -> int | None:
    return mark_of(spec).replicas if read_labels(spec.get("Labels") or {}).is_pinned else None


def _update_state(service: Service) -> str:
    return (service.get("UpdateStatus") or {}).get("State", "")
