"""Writes a `FunctionSpec` as a service spec of Docker's API. Pure. `service_reader` reads services.

The rules of a function's service, with their reasons:

- The same spec always gives the same task template, in the same order, so that a repeated deploy
  restarts no task. Labels and replicas stand outside of the template and change without a restart.
- Tasks restart after any end, at once and forever, because a replica exits after each call. (The
  default delay is 5 s, and a small delay above zero costs a retry of 1 s.)
- The endpoint mode is `dnsrr`, because a virtual IP would send calls to busy replicas.
- The image is a digest or an ID, because the swarm looks up a tag at every start of a task.
- Volumes, log drivers and health checks make every start slower. So services have none, except
  health checks that replicas recommend (`health_check`).
- The stop grace period is long enough to finish a call and to deliver the outcome.
- Replicas have no capabilities, no new privileges, a read-only root and a limit of processes,
  unless the spec allows more.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from funker.backends.swarm.services.service_settings import (
    SwarmFacts,
    write_container,
    write_placement,
    write_resources,
)
from funker.backends.swarm.services.update_config import UPDATE
from funker.protocol.key_files import CLIENT_FILE
from funker.spec import FunctionSpec
from funker.spec.environments import read as own_names_of
from funker.spec.labels import FUNCTION_LABEL, IMAGE_LABEL, KEY_LABEL, write_policies
from funker.spec.replica_env import IMAGE_VARIABLE, environment

NANOSECONDS = 1_000_000_000

#: Templates that the swarm fills in for each replica.
IDENTITY = {
    "FUNKER_FUNCTION": "{{.Service.Name}}",
    "FUNKER_NODE": "{{.Node.Hostname}}",
    "FUNKER_REPLICA": "{{.Task.Name}}",
}

#: A template that the swarm fills in, or any other two braces.
_BRACES = re.compile(
    r"""(\{\{-?\s*(?:
        \.(?:Service|Task)\.(?:ID|Name) | \.Task\.Slot
        | \.Node\.(?:ID|Hostname|Platform\.(?:Architecture|OS))
        | \.Service\.Labels | index\s+\.Service\.Labels\s+"[^"]*"
    )\s*-?\}\}) | \{\{""",
    re.VERBOSE,
)
#: Escapes two braces. The swarm refuses a service with other braces in its templates.
TEXT_BRACES = '{{"{{"}}'

#: The secret with which replicas join the router, and functions call other functions.
CLIENT_SECRET = CLIENT_FILE.rpartition("/")[2]

NO_HEALTH_CHECK = {"Test": ["NONE"]}
RESTART = {"Condition": "any", "Delay": 0, "MaxAttempts": 0}

#: With ndots:1 the engine itself answers for names without a dot that no service has, in 0.1 ms.
#: Docker's default, ndots:0, asks the node's resolver, which may be slow or dead.
DNS = {"Options": ["ndots:1"]}


def service_spec(spec: FunctionSpec, swarm: SwarmFacts) -> dict[str, Any]:
    return {
        "Name": spec.name,
        "Labels": labels(spec) | ({KEY_LABEL: swarm.key} if swarm.key else {}),
        "TaskTemplate": task_template(spec, swarm),
        "Mode": {"Replicated": {"Replicas": spec.replicas}},
        "UpdateConfig": UPDATE,
        "EndpointSpec": {"Mode": "dnsrr"},
    }


def labels(spec: FunctionSpec) -> dict[str, str]:
    own = {FUNCTION_LABEL: "true", **write_policies(spec)}
    if spec.image_name:
        own[IMAGE_LABEL] = spec.image_name
    return dict(sorted({**spec.labels, **own}.items()))


def task_template(spec: FunctionSpec, swarm: SwarmFacts) -> dict[str, Any]:
    """A change of the template restarts every task."""
    return {
        "ContainerSpec": _container(spec, swarm),
        "Resources": write_resources(spec),
        "RestartPolicy": RESTART,
        "Placement": write_placement(spec, swarm),
        "Networks": _networks(spec, swarm),
    }


def same(one: Any, other: Any) -> bool:
    """Whether two specs mean the same. The engine adds and drops empty, zero and false values."""
    return bool(_bare(one) == _bare(other))


def _bare(value: Any) -> Any:
    if isinstance(value, Mapping):
        bare = {key: _bare(item) for key, item in value.items() if key not in _ENGINES_OWN}
        return {key: item for key, item in bare.items() if item not in (None, "", 0, {}, [])}
    if isinstance(value, list | tuple):
        return [_bare(item) for item in value]
    return value


#: Fields that the engine fills in. `ForceUpdate` counts restarts that people asked for. The health
#: check follows from the image.
_ENGINES_OWN = {"Runtime", "Isolation", "ForceUpdate", "RollbackConfig", "Monitor", "Healthcheck"}


def _container(spec: FunctionSpec, swarm: SwarmFacts) -> dict[str, Any]:
    variables = environment(spec) | IDENTITY | {IMAGE_VARIABLE: spec.image}
    if not swarm.key and (own_names := own_names_of(spec.labels)):
        variables |= own_names.variable()
    container: dict[str, Any] = {
        "Image": spec.image,
        "Env": [f"{name}={_template(value)}" for name, value in sorted(variables.items())],
        "StopGracePeriod": round(spec.stop_grace * NANOSECONDS),
        "DNSConfig": DNS,
        # The images contain tini, which starts sooner than the engine's init process.
        "Init": False,
        # Overrides a health check in the image, which would delay each start.
        "Healthcheck": NO_HEALTH_CHECK,
        "CapabilityDrop": ["ALL"],
    }
    return container | write_container(spec, swarm)


def _template(value: str) -> str:
    """Keep the swarm's own templates, and escape all other double braces."""
    return _BRACES.sub(lambda match: match[1] or TEXT_BRACES, value)


def _networks(spec: FunctionSpec, swarm: SwarmFacts) -> list[dict[str, Any]]:
    aliases = {network.name: sorted(network.aliases) for network in spec.networks}
    attachments = []
    for name, identity in swarm.networks.items():
        attachment: dict[str, Any] = {"Target": identity}
        if aliases.get(name):
            attachment["Aliases"] = aliases[name]
        attachments.append(attachment)
    return attachments
