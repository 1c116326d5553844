"""Keeps the replica counts that Funker wrote up to release 0.4.0 from counting as the owners'."""

from __future__ import annotations

import json
from dataclasses import replace

from funker.adoption.settings import read_adoptions
from funker.backends.swarm.adopted import owners
from funker.backends.swarm.adopted.listing import list_swarm
from funker.backends.swarm.adopted.reader import describe
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.adoption_records import save_ownership
from funker.backends.swarm.services.ownership import Ownership
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.store import SwarmStore

_LOWERED_LABEL = "funker.count-of"


def restore_lowered_counts(engine: Engine) -> None:
    """Finish each repair of pending tasks that release 0.4.0 has begun by lowering a count."""
    store = SwarmStore(engine)
    for item in store.items("config", _LOWERED_LABEL):
        counts = json.loads(item.content)
        for service in engine.api.services(filters={"id": item.labels[_LOWERED_LABEL]}):
            if desired_replicas(service["Spec"]) == counts["lowered"]:
                owners.set_count(engine, service, counts["original"])
        store.remove(item)


def record_unknown_counts(engine: Engine) -> None:
    """Record that the owner's count is unknown, unless those releases couldn't have written it.

    The record names no spec, because the old reconciler goes on scaling until it is replaced.
    """
    services, layout = list_swarm(engine)
    # The widest range counts, so neither nodes nor the gateway's networks may limit it.
    descriptions = [
        replace(describe(service, layout), replicas=1, node_count=1)
        for service in services.values()
    ]
    networks = {network for each in descriptions for network in each.networks}
    for name, adoption in read_adoptions(descriptions, networks).items():
        id, replicas = services[name]["ID"], desired_replicas(services[name]["Spec"]) or 0
        if adoption.scale and replicas <= adoption.scale.max and not adoption.is_pinned:
            revision = layout.ownerships.get(id, Ownership()).revision
            save_ownership(engine, id, Ownership(revision=revision))
