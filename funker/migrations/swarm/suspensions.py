"""Converts the replica counts that unfinished changes kept in their own records.

Up to release 0.4.0, the record of a move and that of a change of the MTU had them.
"""

from __future__ import annotations

import json
from functools import partial

from funker.backends.swarm.control_plane import mtu_change
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ServiceSpec
from funker.backends.swarm.services.adoption_records import change_ownership
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.services.suspensions import stopped_spec, suspension_of
from funker.backends.swarm.volumes.store import MOVE_LABEL


def convert_counts(engine: Engine) -> None:
    for item in SwarmStore(engine).items("config", MOVE_LABEL):
        for name, replicas in json.loads(item.content).get("replicas", {}).items():
            _suspend(engine, name, replicas, is_for_mtu=False)
    change = mtu_change.unfinished(engine)
    for service in map(dict, change["services"]) if change else ():
        if isinstance(count := service.get("replicas"), int):
            _suspend(engine, str(service["name"]), count, is_for_mtu=True)


def _suspend(engine: Engine, name: str, replicas: int, *, is_for_mtu: bool) -> None:
    services = Services(engine)
    service = services.named(name)
    if not (replicas and service and desired_replicas(service["Spec"]) == 0):
        return
    services.change_spec(service, partial(_suspended, replicas=replicas, is_for_mtu=is_for_mtu))
    if is_adopted_service(service):  # or the 0 would count as its owner's
        change_ownership(
            engine, services.existing(name), lambda known: known.changed(replicas=replicas)
        )


def _suspended(spec: ServiceSpec, *, replicas: int, is_for_mtu: bool) -> ServiceSpec:
    if suspension_of(spec) or desired_replicas(spec) != 0:
        return spec
    running: ServiceSpec = {**spec, "Mode": {"Replicated": {"Replicas": replicas}}}
    return stopped_spec(running, is_for_mtu=is_for_mtu)
