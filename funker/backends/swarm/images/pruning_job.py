"""Prunes unused function images on the swarm's nodes, with a global job.

Only a manager can determine which images are in use, so the job gets their list as a config.
"""

from __future__ import annotations

import contextlib
import json
import re
import time
from collections.abc import Sequence

import docker.errors

from funker.backends.labelled_store import VersionStore
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import FileTarget, Service, ServiceSpec, Task
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    stack_of,
    unix_time,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.services.tasks import TERMINAL_STATES, state_of
from funker.backends.swarm.temporary_service import (
    ONE_OFF_RESOURCES,
    available_name,
    container_like,
    global_job_spec,
)
from funker.images.unused_images import hashes

#: The name of the service and of its config.
NAME = "funker-prune"
#: Where the config with the list of images in use is mounted in the container.
_IN_USE_LIST_PATH = "/needed"
#: Docker's size limit for configs. Swarms with more than 35,000 images exceed it and aren't pruned.
_MAX_CONFIG_BYTES = 500_000
#: Ends a job that is stuck on a node, and would prevent all later ones.
TIMEOUT_S = 3600.0
_SOCKET = "/var/run/docker.sock"


def start(engine: Engine) -> bool:
    """Start the pruning job, and return whether it was started. Only one runs at a time."""
    with engine.errors():
        reconciler = components.services_by_component(engine).get("reconciler")
        needed = "\n".join(sorted(_images_in_use(engine)))
        if reconciler is None or len(needed) > _MAX_CONFIG_BYTES:
            return False
        labels = {STACK_LABEL: stack_of(reconciler)}
        config = SwarmStore(engine).put("config", NAME, needed.encode(), labels)
        if config:
            spec = _spec(reconciler, config)
            Services(engine).create({**spec, "Name": available_name(engine, spec)})
    return bool(config)


def remove_if_finished(engine: Engine, listed: Sequence[Service]) -> bool:
    """Remove a finished pruning job. Returns False if the job is still running."""
    services = Services(engine)
    with engine.errors():
        for service in _jobs(listed):
            if not is_finished(service, services.tasks(service), now=time.time()):
                return False
        remove(engine, listed)
    return True


def is_finished(service: Service, tasks: Sequence[Task], *, now: float) -> bool:
    """Whether a task has ended on each node, or the job has timed out.

    Later tasks don't count: whenever a task ends, the swarm restarts those that have failed on
    other nodes, so failures on two nodes never stop.
    """
    nodes = {task.get("NodeID") for task in tasks}
    ended = {task.get("NodeID") for task in tasks if state_of(task) in TERMINAL_STATES}
    return (bool(nodes) and ended == nodes) or now - unix_time(service["CreatedAt"]) > TIMEOUT_S


def remove(engine: Engine, listed: Sequence[Service]) -> None:
    for service in _jobs(listed):
        with contextlib.suppress(docker.errors.NotFound):
            engine.api.remove_service(service["ID"])
    for config in engine.api.configs(filters={"name": NAME}):
        if _belongs_to_job(config["Spec"]):
            with contextlib.suppress(docker.errors.APIError):  # another manager has removed it
                engine.api.remove_config(config["ID"])


def _jobs(services: Sequence[Service]) -> list[Service]:
    return [service for service in services if _belongs_to_job(service["Spec"])]


def _belongs_to_job(spec: ServiceSpec) -> bool:
    """Whether a service or config belongs to the job. Docker's name filter matches by prefix."""
    has_name = re.fullmatch(rf"{NAME}(-\d+)?", spec["Name"]) is not None
    return has_name and STACK_LABEL in (spec.get("Labels") or {})


def _images_in_use(engine: Engine) -> set[str]:
    versions = VersionStore(SwarmStore(engine)).all_text()
    return hashes(json.dumps(engine.api.services())) | hashes(versions)


def job_constraints(reconciler: Service) -> list[str]:
    """Return the constraints for the nodes that can run the controller's image.

    `FUNKER_PLACEMENT` doesn't limit the job, because functions leave their images on all nodes.
    """
    constraints = constraints_of(reconciler["Spec"])
    if "@" not in container_of(reconciler)["Image"]:  # no registry has it for the other nodes
        return [constraint for constraint in constraints if constraint != "node.role==manager"]
    architectures = [each for each in constraints if each.startswith("node.platform.arch")]
    return ["node.platform.os==linux", *architectures]


def _spec(reconciler: Service, config: str) -> ServiceSpec:
    """Return the job's spec, which has the reconciler's container without secrets."""
    container = container_of(reconciler)
    variables = [
        variable for variable in container["Env"] if variable.startswith("FUNKER_IMAGES_KEEP=")
    ]
    file: FileTarget = {"Name": _IN_USE_LIST_PATH, "UID": "0", "GID": "0", "Mode": 0o444}
    spec = global_job_spec(
        NAME,
        reconciler["Spec"]["Labels"],
        ContainerSpec={
            **container_like(container),
            "Command": ["python3", "-m", "funker.images.unused_images"],
            "Env": [*variables, f"FUNKER_NEEDED={_IN_USE_LIST_PATH}"],
            "Mounts": [mount for mount in container["Mounts"] if mount["Target"] == _SOCKET],
            "Configs": [{"ConfigID": config, "ConfigName": NAME, "File": file}],
        },
        Placement={"Constraints": job_constraints(reconciler)},
        Resources=ONE_OFF_RESOURCES,
    )
    if log_driver := reconciler["Spec"]["TaskTemplate"].get("LogDriver"):
        spec["TaskTemplate"]["LogDriver"] = log_driver
    return spec
