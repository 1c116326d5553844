"""Stores the records of each adopted service in configs, whose labels have the service's ID.

Only the reconciler writes an `AdoptionRecord`. Commands also write an `Ownership`, so its config's
name has the revision, and the swarm refuses a second config of that name.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Callable, Iterable

from pydantic import ValidationError

from funker.backends.errors import BackendError, NameTaken
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.ownership import Ownership, follow
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.store import SwarmStore
from funker.spec.adoption.record import AdoptionRecord

RECORD_LABEL = "funker.adopted"
OWNERSHIP_LABEL = "funker.adopted-owner"


def load_records(engine: Engine) -> dict[str, AdoptionRecord]:
    """Return the records by service ID."""
    oldest_first = reversed(SwarmStore(engine).items("config", RECORD_LABEL))
    return {
        item.labels[RECORD_LABEL]: AdoptionRecord.from_bytes(item.content) for item in oldest_first
    }


def save_record(engine: Engine, service_id: str, record: AdoptionRecord) -> None:
    name = f"funker-adopted-{service_id}-{secrets.token_hex(4)}"
    SwarmStore(engine).replace("config", name, record.to_bytes(), RECORD_LABEL, service_id)


def remove_records(engine: Engine, label: str, service_ids: Iterable[str]) -> None:
    store = SwarmStore(engine)
    for id in service_ids:
        for item in store.items("config", label, id):
            store.remove(item)


def load_ownerships(engine: Engine, service_id: str = "") -> dict[str, Ownership]:
    """Return the stored states by service ID. Of an unreadable one, nothing counts as known."""
    ownerships: dict[str, Ownership] = {}
    for item in SwarmStore(engine).items("config", OWNERSHIP_LABEL, service_id):
        try:
            ownership = Ownership.model_validate_json(item.content)
        except ValidationError:
            ownership = Ownership(revision=int(item.name.rpartition("-")[2]))
        id = item.labels[OWNERSHIP_LABEL]
        if id not in ownerships or ownership.revision > ownerships[id].revision:
            ownerships[id] = ownership
    return ownerships


def save_ownership(engine: Engine, service_id: str, ownership: Ownership) -> None:
    """Store the next revision. Raises `NameTaken` if another process has just done that."""
    saved = ownership.changed(revision=ownership.revision + 1)
    name = f"funker-owner-{service_id}-{saved.revision}"
    content = saved.model_dump_json().encode()
    SwarmStore(engine).replace("config", name, content, OWNERSHIP_LABEL, service_id)


def change_ownership(
    engine: Engine, service: Service, change: Callable[[Ownership], Ownership]
) -> Ownership:
    """Apply a change to the service's current state. It is stored if the service is adopted."""
    while True:
        stored = load_ownerships(engine, service["ID"]).get(service["ID"])
        ownership = change(follow(stored, service))
        with contextlib.suppress(NameTaken):
            if ownership != stored and (stored or is_adopted_service(service)):
                save_ownership(engine, service["ID"], ownership)
            return ownership


def announce_write(engine: Engine, service: Service, spec: ServiceSpec) -> None:
    """Record that the spec which is about to be written is Funker's, and not the owner's."""

    def plan(ownership: Ownership) -> Ownership:
        if ownership.is_stopped and desired_replicas(spec):
            raise BackendError(f"`funker scale` has stopped {spec['Name']}")
        return ownership.with_plan(service, spec)

    change_ownership(engine, service, plan)
