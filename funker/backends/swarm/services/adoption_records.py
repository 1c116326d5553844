"""Stores the records of each adopted service in configs, whose labels have the service's ID.

Only the reconciler writes an `AdoptionRecord`, but commands also write an `Ownership`. Of an
unreadable record, nothing counts as known.
"""

from __future__ import annotations

from collections.abc import Callable

from funker.adoption.record import AdoptionRecord
from funker.backends.errors import BackendError
from funker.backends.records import Records, Revisions, json_codec, model_codec, revision_of
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.ownership import Ownership, follow
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.store import SwarmStore

ADOPTIONS = Records(
    "funker.adopted",
    ".funker-adopted-",
    json_codec(AdoptionRecord._asdict, AdoptionRecord.from_json),
    lambda _: AdoptionRecord(),
)
OWNERSHIPS = Revisions(
    "funker.adopted-owner",
    ".funker-owner-",
    model_codec(Ownership),
    lambda item: Ownership(revision=revision_of(item)),
)


def load_ownerships(engine: Engine, service_id: str = "") -> dict[str, Ownership]:
    return OWNERSHIPS.all(SwarmStore(engine), service_id)


def save_ownership(engine: Engine, service_id: str, ownership: Ownership) -> bool:
    """Store the next revision. Return False if another process has just done that."""
    saved = ownership.changed(revision=ownership.revision + 1)
    return OWNERSHIPS.save(SwarmStore(engine), saved, service_id, saved.revision)


def change_ownership(
    engine: Engine, service: Service, change: Callable[[Ownership], Ownership]
) -> Ownership:
    """Apply a change to the service's current state. It is stored if the service is adopted."""
    while True:
        stored = load_ownerships(engine, service["ID"]).get(service["ID"])
        ownership = change(follow(stored, service))
        needs_saving = ownership != stored and (stored or is_adopted_service(service))
        if not needs_saving or save_ownership(engine, service["ID"], ownership):
            return ownership


def announce_write(engine: Engine, service: Service, spec: ServiceSpec) -> None:
    """Record that the spec which is about to be written is Funker's, and not the owner's."""

    def plan(ownership: Ownership) -> Ownership:
        if ownership.is_stopped and desired_replicas(spec):
            raise BackendError(f"`funker scale` has stopped {spec['Name']}")
        return ownership.with_plan(service, spec)

    change_ownership(engine, service, plan)
