"""Upgrades a deployed function to the current runtime, without needing its source."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import replace

from funker.backends import deployment
from funker.backends.deployment import WriteResult
from funker.backends.errors import NameTaken
from funker.backends.labelled_store import VersionStore
from funker.backends.models import Deployment
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.images import buildx_for
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.rollout.version_update import ServiceRollout, running_version
from funker.backends.swarm.services import log_rotation
from funker.backends.swarm.services.availability import require_undrained
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import NETWORK, network_names
from funker.backends.swarm.services.service_reader import (
    container_of,
    grace_period_of,
    spec_of,
    stack_of,
    stop_settings,
    variables_of,
)
from funker.backends.swarm.services.service_spec import NANOSECONDS
from funker.backends.swarm.services.store import SwarmStore
from funker.images.references import repository_of
from funker.images.registry import push
from funker.images.runtime_upgrade import renew
from funker.spec import FunctionSpec
from funker.spec.labels import IMAGE_LABEL
from funker.spec.replica_env import IMAGE_VARIABLE
from funker.spec.versions import DeployInfo, version_from_labels


def upgrade_runtime(engine: Engine, name: str, *, registry: str | None) -> Deployment | None:
    """Add the current runtime to a function's image, and deploy the new image.

    Returns None if the image already has the current runtime. The new image is pushed to
    `registry`, which defaults to the old image's registry.
    """
    engine.require_manager()
    require_undrained(engine)
    service = Services(engine).function(name)
    name = service["Spec"]["Name"]
    old_image = str(container_of(service)["Image"])
    image = renew(old_image, name=name, docker=engine.client, buildx=buildx_for(engine))
    if image is None:
        return None
    reference = image.id
    display_name = image.tag
    old_registry, _, repository = repository_of(old_image.partition("@")[0]).rpartition("/")
    if registry or ("@" in old_image and old_registry):
        image = image if registry else replace(image, name=repository)
        reference = push(image, registry or old_registry, docker=engine.client)
        display_name = reference
    if stack := stack_of(service):
        raise NameTaken(
            f"{name} belongs to the stack {stack}, which has to name its new image: {display_name}",
            hint="Write it as `image:` into the stack's file, and `docker stack deploy` that.",
        )
    service = Services(engine).existing(name)  # the build may have taken minutes
    if container_of(service)["Image"] != old_image:
        raise deployment.changed_error(name)
    spec = FunctionSpec(name=name, image=reference, image_name=image.tag)
    versions = VersionStore(SwarmStore(engine))
    running = version_from_labels(service["Spec"].get("Labels") or {})
    # The source stays the same, and so does its commit.
    about = replace(
        running.about if running else DeployInfo(), by="", message="the current runtime"
    )
    with engine.errors():
        spec = deployment.assign_version(
            spec, running_version(engine, service), versions, about=about
        )
        with contextlib.closing(_RuntimeUpgrade(engine, spec)) as rollout:
            result = deployment.deploy(spec, rollout, versions, network=NETWORK)
    return deployment.as_observed(result, rollout)


class _RuntimeUpgrade(ServiceRollout):
    """A rollout that changes the image and keeps all other settings."""

    def new_spec(self) -> FunctionSpec:
        assert self._change is not None
        return spec_of(self._change.after, network_names(self._engine))

    def write(self, before_update: Callable[[], None]) -> WriteResult:
        name = self._spec.name
        image = self._spec.image
        self._before = self._services.existing(name)
        change = self._change = ServiceEdit(self._engine, self._before)
        desired_spec = change.desired_spec
        desired_spec["Labels"] |= {**self._spec.labels, IMAGE_LABEL: self._spec.image_name}
        container = desired_spec["TaskTemplate"]["ContainerSpec"]
        container["Image"] = image
        variables = variables_of(desired_spec) | {IMAGE_VARIABLE: image}
        container["Env"] = [f"{key}={value}" for key, value in sorted(variables.items())]
        # The current runtime may drain for longer than the one that the service was made for.
        grace = max(grace_period_of(desired_spec), stop_settings(desired_spec).stop_grace)
        container["StopGracePeriod"] = round(grace * NANOSECONDS)
        log_rotation.apply(self._engine, desired_spec)
        warnings = self._distribute_image(desired_spec)
        self._affinity.enter_context(change.kept_with_volumes())
        self._verify(change)
        before_update()
        change.write()
        written = self._written("updated", restarted=True, warnings=warnings)
        return replace(written, was_pinned=False)
