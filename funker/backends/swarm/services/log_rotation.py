"""Limits the size of container logs, which Docker's default log driver doesn't.

A service's log driver overrides that of every node. So services get none if the operator has
configured logging, as far as the connected engine shows that. The API doesn't show the settings of
other nodes.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping

import docker.errors

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Driver, ServiceSpec
from funker.backends.swarm.services import components
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.service_reader import container_of, variables_of

#: The setting of `funker up --no-log-rotation`, which sets it to 0.
VARIABLE = "FUNKER_LOG_ROTATION"
#: Keeps the last 20 to 30 MB of a container's log. The stack files have the same values.
LOG_DRIVER: Driver = {
    "Name": "json-file",
    "Options": {"max-file": "3", "max-size": "10m"},
}
#: Marks the container that shows the engine's log options. It is never started.
_PROBE_LABEL = "funker.log-probe"
_MAX_PROBED_IMAGES = 3


def apply(engine: Engine, spec: ServiceSpec) -> None:
    """Add the log driver to a function's service spec, unless it has one or shouldn't get one."""
    template = spec["TaskTemplate"]
    image = container_of({"Spec": spec})["Image"]
    if not template.get("LogDriver") and is_needed(engine, _settings(engine), image):
        template["LogDriver"] = LOG_DRIVER


def is_needed(engine: Engine, settings: Mapping[str, str], image: str) -> bool:
    """Whether rotation is on, and the engine would keep logs without a limit.

    `settings` are the controller's. `image` is one that the engine is likely to have.
    """
    return is_enabled(engine, settings) and "max-size" not in _default_options(engine, image)


def is_enabled(engine: Engine, settings: Mapping[str, str]) -> bool:
    """Whether rotation is on, and applies to the engine's log driver."""
    is_on = settings.get(VARIABLE) != "0"
    return is_on and engine.api.info()["LoggingDriver"] == LOG_DRIVER["Name"]


def _settings(engine: Engine) -> Mapping[str, str]:
    """Return the reconciler's variables, or this process's if no controller is up."""
    for service in engine.api.services(filters={"label": STACK_LABEL}):
        if components.component_of(service) == "reconciler":
            return variables_of(service["Spec"])
    return os.environ


def _default_options(engine: Engine, image: str) -> Mapping[str, str]:
    """Return the engine's `log-opts`, which the API shows only as part of a new container.

    Empty if the engine has no image to create a container from.
    """
    with contextlib.suppress(docker.errors.APIError):
        return _probe(engine, image)
    for other_image in engine.api.images(quiet=True)[:_MAX_PROBED_IMAGES]:
        with contextlib.suppress(docker.errors.APIError):  # it may be for another platform
            return _probe(engine, other_image)
    return {}


def _probe(engine: Engine, image: str) -> Mapping[str, str]:
    api = engine.api
    container = api.create_container(
        image, ["none"], labels={_PROBE_LABEL: "true"}, network_disabled=True
    )
    try:
        return api.inspect_container(container)["HostConfig"]["LogConfig"]["Config"] or {}
    finally:
        api.remove_container(container, v=True)
