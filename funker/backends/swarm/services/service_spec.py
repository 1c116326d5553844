"""Builds a Docker service spec from a `FunctionSpec`. Pure. `service_reader` is the inverse.

Every function's service follows these rules:

- The task template is deterministic, including its order, so that repeating a deploy restarts no
  task. Labels and the replica count are outside the template, and change without a restart.
- Tasks always restart, immediately and without a limit, because a replica exits after each call.
  (The default delay is 5 s, and even a small nonzero delay costs a retry of 1 s.)
- The endpoint mode is `dnsrr`, because a virtual IP would send calls to busy replicas.
- The image is a digest or an ID, because the swarm resolves a tag every time a task starts.
- Volumes and health checks slow down every start. So services have none by default, except for the
  health check that a replica recommends (see `health_check`).
- The log driver depends on the engine, so `log_rotation` adds it later.
- The stop grace period is long enough to finish a call and deliver its outcome.
- Replicas run with no capabilities, `no-new-privileges`, a read-only root filesystem and a PID
  limit, unless the spec allows more.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import Any

from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    Healthcheck,
    NetworkAttachment,
    RestartPolicy,
    ServiceSpec,
    TaskTemplate,
)
from funker.backends.swarm.services.exclusion_label import is_automatic
from funker.backends.swarm.services.service_settings import (
    SwarmContext,
    write_container,
    write_placement,
    write_resources,
)
from funker.backends.swarm.services.update_config import UPDATE, UPDATE_AT_ONCE
from funker.protocol.key_files import CLIENT_FILE
from funker.spec import FunctionSpec
from funker.spec.environments import read as own_names_of
from funker.spec.labels import FUNCTION_LABEL, IMAGE_LABEL, KEY_LABEL, write_all_policies
from funker.spec.parse.templates import to_swarm
from funker.spec.replica_env import IMAGE_VARIABLE, container_environment

#: Nanoseconds per second. The Docker API takes durations in nanoseconds.
NANOSECONDS = 1_000_000_000

#: Environment variables that identify a replica, as Go templates that the swarm expands per task.
IDENTITY_VARIABLES = {
    "FUNKER_FUNCTION": "{{.Service.Name}}",
    "FUNKER_NODE": "{{.Node.Hostname}}",
    "FUNKER_REPLICA": "{{.Task.Name}}",
}

#: The secret with the key that replicas use to join the router and to call other functions.
CLIENT_SECRET = CLIENT_FILE.rpartition("/")[2]

NO_HEALTH_CHECK: Healthcheck = {"Test": ["NONE"]}
#: Restarts a replica immediately after every exit. `MaxAttempts` 0 means no limit.
RESTART_POLICY: RestartPolicy = {"Condition": "any", "Delay": 0, "MaxAttempts": 0}

#: With ndots:1, the engine's embedded DNS server rejects unknown single-label names in 0.1 ms. With
#: Docker's default, ndots:0, it forwards them to the node's resolver, which may be slow or down.
DNS_CONFIG = {"Options": ["ndots:1"]}


def service_spec(spec: FunctionSpec, swarm: SwarmContext) -> ServiceSpec:
    return {
        "Name": spec.name,
        "Labels": labels(spec) | ({KEY_LABEL: swarm.key} if swarm.key else {}),
        "TaskTemplate": task_template(spec, swarm),
        "Mode": {"Replicated": {"Replicas": spec.replicas}},
        "UpdateConfig": UPDATE_AT_ONCE if spec.stops_first else UPDATE,
        "EndpointSpec": {"Mode": "dnsrr"},
    }


def labels(spec: FunctionSpec) -> dict[str, str]:
    funker_labels = {FUNCTION_LABEL: "true", **write_all_policies(spec)}
    if spec.image_name:
        funker_labels[IMAGE_LABEL] = spec.image_name
    return dict(sorted({**spec.labels, **funker_labels}.items()))


def task_template(spec: FunctionSpec, swarm: SwarmContext) -> TaskTemplate:
    """Return the task template. Any change to it restarts every task."""
    return {
        "ContainerSpec": _container(spec, swarm),
        "Resources": write_resources(spec),
        "RestartPolicy": RESTART_POLICY,
        "Placement": write_placement(spec, swarm),
        "Networks": _networks(spec, swarm),
    }


def specs_equal(left: Any, right: Any) -> bool:
    """Whether two specs are equivalent. The engine adds and drops empty, zero and false values."""
    return bool(normalized_spec(left) == normalized_spec(right))


def normalized_spec(value: Any, ignored: Container[str] | None = None) -> Any:
    """Return a spec, or a part of one, without the values that make no difference."""
    if isinstance(value, Mapping):
        normalized = {
            key: normalized_spec(item, ignored)
            for key, item in value.items()
            if key not in (ignored or _IGNORED_FIELDS)
        }
        return {key: item for key, item in normalized.items() if item not in (None, "", 0, {}, [])}
    if isinstance(value, list | tuple):
        return [normalized_spec(item, ignored) for item in value if not is_automatic(item)]
    return value


#: Fields that are ignored when specs are compared. The engine fills in most of them. `ForceUpdate`
#: counts forced restarts, and the health check is derived from the image.
_IGNORED_FIELDS = {
    "Runtime",
    "Isolation",
    "ForceUpdate",
    "RollbackConfig",
    "Monitor",
    "Healthcheck",
}


def _container(spec: FunctionSpec, swarm: SwarmContext) -> ContainerSpec:
    variables = container_environment(spec) | IDENTITY_VARIABLES | {IMAGE_VARIABLE: spec.image}
    if not swarm.key and (named_environment := own_names_of(spec.labels)):
        variables |= named_environment.variable()
    container: ContainerSpec = {
        "Image": spec.image,
        "Env": [f"{name}={to_swarm(value)}" for name, value in sorted(variables.items())],
        "StopGracePeriod": round(spec.stop_grace * NANOSECONDS),
        "DNSConfig": DNS_CONFIG,
        # The images contain tini, which starts sooner than the engine's init process.
        "Init": False,
        # Overrides a health check in the image, which would delay each start.
        "Healthcheck": NO_HEALTH_CHECK,
        "CapabilityDrop": ["ALL"],
    }
    return container | write_container(spec, swarm)


def _networks(spec: FunctionSpec, swarm: SwarmContext) -> list[NetworkAttachment]:
    aliases = {network.name: sorted(network.aliases) for network in spec.networks}
    attachments = []
    for name, network_id in swarm.networks.items():
        attachment: NetworkAttachment = {"Target": network_id}
        if aliases.get(name):
            attachment["Aliases"] = aliases[name]
        attachments.append(attachment)
    return attachments
