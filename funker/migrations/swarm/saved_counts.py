"""Converts the replica counts that unfinished changes have to restore.

Up to release 0.4.0, the record of a move, that of a change of the MTU, and a label of the gateway
each had their own.
"""

from __future__ import annotations

import json
from functools import partial

from funker.backends.saved_count import Reason, SavedCount
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ServiceSpec
from funker.backends.swarm.install import mtu_change
from funker.backends.swarm.services.adoption_records import change_ownership
from funker.backends.swarm.services.components import is_adopted_service, services_by_component
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.saved_counts import (
    saved_count_of,
    stopped_spec,
    with_saved_count,
)
from funker.backends.swarm.services.service_reader import desired_replicas, labels_of
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes.store import MOVE_LABEL

_GATEWAY_LABEL = "funker.return.v1.replicas"


def convert_counts(engine: Engine) -> None:
    for item in SwarmStore(engine).items("config", MOVE_LABEL):
        for name, replicas in json.loads(item.content).get("replicas", {}).items():
            _convert_stop(engine, name, replicas, "stop")
    change = mtu_change.unfinished(engine)
    for service in map(dict, change["services"]) if change else ():
        if isinstance(count := service.get("replicas"), int):
            _convert_stop(engine, str(service["name"]), count, "mtu")
    _convert_gateway(engine)


def remove_gateway_label(engine: Engine) -> None:
    _convert_gateway(engine)  # the old reconciler may have begun a return since
    if gateway := services_by_component(engine).get("gateway"):
        Services(engine).set_label(gateway, _GATEWAY_LABEL, None)


def _convert_gateway(engine: Engine) -> None:
    def converted(spec: ServiceSpec) -> ServiceSpec:
        replicas = labels_of({"Spec": spec}).get(_GATEWAY_LABEL)
        if replicas is None or saved_count_of(spec):
            return spec
        return with_saved_count(spec, SavedCount(int(replicas), reason="surge"))

    if gateway := services_by_component(engine).get("gateway"):
        Services(engine).change_spec(gateway, converted)


def _convert_stop(engine: Engine, name: str, replicas: int, reason: Reason) -> None:
    services = Services(engine)
    service = services.named(name)
    if not (replicas and service and desired_replicas(service["Spec"]) == 0):
        return
    services.change_spec(service, partial(_stopped, replicas=replicas, reason=reason))
    if is_adopted_service(service):  # or the 0 would count as its owner's
        change_ownership(
            engine, services.existing(name), lambda known: known.changed(replicas=replicas)
        )


def _stopped(spec: ServiceSpec, *, replicas: int, reason: Reason) -> ServiceSpec:
    if saved_count_of(spec) or desired_replicas(spec) != 0:
        return spec
    return stopped_spec({**spec, "Mode": {"Replicated": {"Replicas": replicas}}}, reason=reason)
