"""Lowers an adopted service's replica count for a moment, and restores it even after a crash.

Between the two writes, a config has the service's ID in its label, and both counts as JSON.
"""

from __future__ import annotations

import contextlib
from typing import Literal

import docker.errors
from pydantic import BaseModel, ValidationError

from funker.backends.errors import Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.store import SwarmStore

COUNT_LABEL = "funker.count-of"


class _Counts(BaseModel):
    format: Literal[1] = 1
    original: int
    lowered: int


def lower(engine: Engine, service: Service, replicas: int) -> None:
    """Lower the count until `restore_all`, unless the service has changed since it was read."""
    id, store = service["ID"], SwarmStore(engine)
    counts = _Counts(original=desired_replicas(service["Spec"]) or 0, lowered=replicas)
    if counts.lowered >= counts.original:
        return
    content = counts.model_dump_json().encode()
    if not store.put("config", f"funker-count-{id}", content, {COUNT_LABEL: id}):
        return
    if not Services(engine).set_replicas_if(
        service, replicas, lambda latest: latest["Spec"] == service["Spec"]
    ):
        # Its owner may just have chosen the lower count, which then has to stay.
        for item in store.items("config", COUNT_LABEL, id):
            store.remove(item)


def restore_all(engine: Engine) -> None:
    """Restore each lowered count that nobody has changed since."""
    store = SwarmStore(engine)
    for item in store.items("config", COUNT_LABEL):
        try:
            counts = _Counts.model_validate_json(item.content)
        except ValidationError:
            continue  # a later release has written it, and will restore it
        with contextlib.suppress(Removed, docker.errors.NotFound):
            _restore(engine, engine.api.inspect_service(item.labels[COUNT_LABEL]), counts)
        store.remove(item)


def _restore(engine: Engine, service: Service, counts: _Counts) -> None:
    Services(engine).set_replicas_if(
        service, counts.original, lambda latest: desired_replicas(latest["Spec"]) == counts.lowered
    )
