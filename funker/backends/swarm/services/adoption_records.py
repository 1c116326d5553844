"""Stores the record of each adopted service in a config, whose label has the service's ID."""

from __future__ import annotations

import secrets
from collections.abc import Container

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.store import SwarmStore
from funker.spec.adoption.record import AdoptionRecord

RECORD_LABEL = "funker.adopted"


def load_records(engine: Engine) -> dict[str, AdoptionRecord]:
    """Return the records by service ID."""
    oldest_first = reversed(SwarmStore(engine).items("config", RECORD_LABEL))
    return {
        item.labels[RECORD_LABEL]: AdoptionRecord.from_bytes(item.content) for item in oldest_first
    }


def save_record(engine: Engine, service_id: str, record: AdoptionRecord) -> None:
    name = f"funker-adopted-{service_id}-{secrets.token_hex(4)}"
    SwarmStore(engine).replace("config", name, record.to_bytes(), RECORD_LABEL, service_id)


def remove_records(engine: Engine, *, keep: Container[str]) -> None:
    """Remove the records of all services except those with these IDs."""
    store = SwarmStore(engine)
    for item in store.items("config", RECORD_LABEL):
        if item.labels[RECORD_LABEL] not in keep:
            store.remove(item)
