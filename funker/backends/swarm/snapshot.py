"""Reads the swarm once, for everything that the reconciler does in one pass."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.backends.models import DeployedFunction
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.services.components import component_of, is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.service_reader import is_function, labels_of
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.keeper import needs_keeper
from funker.backends.swarm.volumes.rule import Homes


class SwarmSnapshot(NamedTuple):
    """Shared between threads, so nothing in it may be changed."""

    #: The monotonic time before anything was read.
    now: float
    #: All services, with their replica counts.
    services: Sequence[Service]
    nodes: Sequence[Node]
    #: The services of functions by name, and those of the controller by component.
    functions: Mapping[str, Service]
    controller: Mapping[str, Service]
    #: The functions and adopted services that `needs_keeper`.
    volume_users: Sequence[Service]
    #: Read after the services. Empty without `volume_users`.
    homes: Homes
    #: What the fleet has made of the functions and adopted services, by service ID.
    deployed: Mapping[str, DeployedFunction] = {}
    #: Changes whenever this node may have lost an image.
    image_events: int = 0


def read_snapshot(engine: Engine) -> SwarmSnapshot:
    now = time.monotonic()
    services, nodes = Services(engine).with_counts()
    users = [
        each
        for each in services
        if needs_keeper(each["Spec"]) and (is_function(each) or is_adopted_service(each))
    ]
    return SwarmSnapshot(
        now,
        services,
        sorted(nodes, key=lambda node: str(node["ID"])),
        functions={each["Spec"]["Name"]: each for each in services if is_function(each)},
        controller={
            component: each
            for each in services
            if STACK_LABEL in labels_of(each) and (component := component_of(each))
        },
        volume_users=users,
        homes=store.load(engine) if users else Homes(),
    )
