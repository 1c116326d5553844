"""Upgrades a deployed function to the current runtime, without needing its source."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from funker.backends.errors import NameTaken
from funker.backends.labelled_store import VersionStore
from funker.backends.models import Deployment
from funker.backends.operations.manager import Operations
from funker.backends.policy import deployment
from funker.backends.policy.deployment import RolloutPlan
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.images.image_renewal import renew_image, set_image
from funker.backends.swarm.leftovers import SwarmLeftovers
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.rollout.version_update import ServiceRollout, running_version
from funker.backends.swarm.services import log_rotation
from funker.backends.swarm.services.availability import require_undrained
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import NETWORK, network_names
from funker.backends.swarm.services.service_reader import (
    container_of,
    spec_of,
    stack_of,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.spec import FunctionSpec
from funker.spec.versions import DeployInfo, version_from_labels


def upgrade_runtime(
    engine: Engine,
    name: str,
    *,
    registry: str | None,
    precondition: Callable[[str], None] = lambda _: None,
) -> Deployment | None:
    """Add the current runtime to a function's image, and deploy the new image.

    Returns None if the image already has the current runtime. The new image is pushed to
    `registry`, which defaults to the old image's registry. `precondition` gets the old image, and
    raises to prevent the replacement of the replicas.
    """
    engine.require_manager()
    require_undrained(engine)
    service = Services(engine).function(name)
    name = service["Spec"]["Name"]
    old_image = str(container_of(service)["Image"])
    renewed = renew_image(engine, name, old_image, registry=registry)
    if renewed is None:
        return None
    if stack := stack_of(service):
        display_name = renewed.image if "@" in renewed.image else renewed.image_name
        raise NameTaken(
            f"{name} belongs to the stack {stack}, which has to name its new image: {display_name}",
            hint="Write it as `image:` into the stack's file, and `docker stack deploy` that.",
        )
    precondition(old_image)
    operations = Operations(SwarmStore(engine), SwarmLeftovers(engine))
    with operations.lock("rebuild", name), engine.errors():
        service = Services(engine).existing(name)
        if container_of(service)["Image"] == old_image:
            spec = FunctionSpec(name=name, image=renewed.image, image_name=renewed.image_name)
            return _deploy(engine, operations, service, spec)
    # A deploy has replaced the image.
    return upgrade_runtime(engine, name, registry=registry, precondition=precondition)


def _deploy(
    engine: Engine, operations: Operations, service: Service, spec: FunctionSpec
) -> Deployment:
    """Give the service the image of `spec`, and keep all other settings."""
    versions = VersionStore(SwarmStore(engine))
    running = version_from_labels(service["Spec"].get("Labels") or {})
    # The source stays the same, and so does its commit.
    about = replace(
        running.about if running else DeployInfo(), by="", message="the current runtime"
    )
    spec = deployment.assign_version(spec, running_version(engine, service), versions, about=about)
    change = ServiceEdit(engine, service)
    desired_spec = change.desired_spec
    desired_spec["Labels"] |= spec.labels
    set_image(desired_spec, spec.image, spec.image_name)
    log_rotation.apply(engine, desired_spec)
    spec = spec_of({"Spec": desired_spec}, network_names(engine))
    rollout = _EditRollout(engine, spec, change)
    return deployment.deploy(spec, rollout, versions, operations, network=NETWORK)


class _EditRollout(ServiceRollout):
    """Rolls out a service spec that the caller has edited."""

    def __init__(self, engine: Engine, spec: FunctionSpec, change: ServiceEdit) -> None:
        super().__init__(engine, spec)
        self._change = change

    def prepare(self) -> RolloutPlan:
        warnings = self._distribute_image(self._change.desired_spec)
        return RolloutPlan(old=None, outcome="updated", restarted=True, warnings=warnings)
