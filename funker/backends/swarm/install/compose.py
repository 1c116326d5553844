"""Converts the controller's stack files to service specs, as `docker stack deploy` does. Pure.

Supports only the subset of the Compose format that compose.yaml uses, and raises an error for other
keys. The specs are identical to those of the Docker CLI, down to the order of lists, so that
alternating between the two restarts no service.
"""

from __future__ import annotations

import functools
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

from ruamel.yaml import YAML

from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    EndpointSpec,
    MountSpec,
    NetworkAttachment,
    PlacementSpec,
    Port,
    ResourceRequirements,
    RestartPolicy,
    SecretReference,
    ServiceMode,
    ServiceSpec,
    TaskTemplate,
    UpdateConfig,
    VolumeOptions,
)
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.service_spec import NANOSECONDS
from funker.spec import SpecError
from funker.spec.parse.values import parse_duration, parse_size

#: The label in which Docker records the image name from the stack file.
IMAGE_LABEL = "com.docker.stack.image"

#: Matches `$$`, `${NAME}` and `${NAME:-default}`.
_VARIABLE = re.compile(r"\$(?:(\$)|\{([A-Za-z_]\w*)(?::-([^}]*))?\})")
_TRUE = ("true", "yes", "on", "y")

File = Mapping[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class ResourceIds:
    """The IDs of the networks and secrets that a stack file refers to, by name."""

    networks: Mapping[str, str]
    secrets: Mapping[str, str]


def load(texts: Sequence[str], variables: Mapping[str, str]) -> dict[str, Any]:
    """Merge stack files in order, and interpolate `${NAME:-default}`."""
    merged: dict[str, Any] = {}
    for text in texts:
        merged = _merge(merged, _parse(text))
    interpolated: dict[str, Any] = _interpolate(merged, variables)
    return interpolated


def default_of(text: str, variable: str) -> str:
    """Return the default that a stack file gives a variable."""
    return next(match[3] for match in _VARIABLE.finditer(text) if match[2] == variable)


def without_logging(stack: File) -> dict[str, Any]:
    """Return the stack with the engine's log settings for all services."""
    services = {name: {**service, "logging": {}} for name, service in stack["services"].items()}
    return {**stack, "services": services}


def service_specs(stack: File, name: str, resource_ids: ResourceIds) -> list[ServiceSpec]:
    extensions = [key for key in stack if key.startswith("x-")]
    _check_keys(stack, "services", "networks", "secrets", "volumes", *extensions)
    volumes = {
        f"{name}_{short_name}": volume
        for short_name, volume in (stack.get("volumes") or {}).items()
    }
    return [
        _service(short_name, service, name, resource_ids, volumes)
        for short_name, service in stack["services"].items()
    ]


def specs_by_component(stack: File, name: str) -> dict[str, ServiceSpec]:
    """Return the service specs by component name, with placeholders for IDs."""
    networks = {network: network for network in stack["networks"]}
    placeholders = ResourceIds(networks=networks, secrets=defaultdict(str))
    return dict(zip(stack["services"], service_specs(stack, name, placeholders), strict=True))


def tmpfs_volume_names(stack: File, name: str) -> list[str]:
    """Return the names of the tmpfs volumes, which are the ones with driver options."""
    volumes = stack.get("volumes") or {}
    return [f"{name}_{short_name}" for short_name, volume in volumes.items() if volume]


def subnet(stack: File) -> str:
    """Return the subnet of the stack's first network."""
    network = next(iter(stack["networks"].values()))
    return str(network["ipam"]["config"][0]["subnet"])


@functools.cache  # `up` loads the files several times
def _parse(text: str) -> File:
    parsed: File = YAML(typ="safe", pure=True).load(text)
    return parsed


def _interpolate(value: Any, variables: Mapping[str, str]) -> Any:
    match value:
        case str():
            return _VARIABLE.sub(lambda match: _value(match, variables), value)
        case Mapping():
            return {key: _interpolate(item, variables) for key, item in value.items()}
        case list():
            return [_interpolate(item, variables) for item in value]
        case _:
            return value


def _value(match: re.Match[str], variables: Mapping[str, str]) -> str:
    dollar, name, default = match.groups()
    if dollar:
        return "$"
    value = variables.get(name) or default
    if value is None:
        raise SpecError(name, "it has no value", hint=f"Set {name}.")
    return str(value)


def _merge(base: Any, override: Any) -> Any:
    if isinstance(base, Mapping) and isinstance(override, Mapping):
        shared = {key: _merge(base[key], override[key]) for key in base if key in override}
        return {**base, **override, **shared}
    if isinstance(base, list) and isinstance(override, list):
        return [*base, *override]
    return override


def _service(
    short_name: str,
    service: File,
    stack: str,
    resource_ids: ResourceIds,
    volumes: Mapping[str, File],
) -> ServiceSpec:
    _check_keys(service, *_CONTAINER_KEYS, "networks", "deploy", "ports", "logging")
    deploy = service.get("deploy") or {}
    _check_keys(deploy, "mode", "replicas", "labels", "endpoint_mode", "restart_policy",
        "placement",
          "update_config", "resources")  # fmt: skip
    return {
        "Name": f"{stack}_{short_name}",
        "Labels": {
            **(deploy.get("labels") or {}),
            STACK_LABEL: stack,
            IMAGE_LABEL: service["image"],
        },
        "TaskTemplate": {
            "ContainerSpec": _container(service, stack, resource_ids.secrets, volumes),
            "Resources": _resources(deploy.get("resources") or {}),
            "RestartPolicy": _restart(deploy["restart_policy"]),
            "Placement": _placement(deploy["placement"]),
            "Networks": _networks(short_name, service["networks"], resource_ids.networks),
            **_logging(service.get("logging") or {}),
        },
        "Mode": _mode(deploy),
        "UpdateConfig": _update(deploy["update_config"]),
        "EndpointSpec": _endpoint(deploy, service.get("ports") or []),
    }


#: The supported keys of a Compose service that configure its container.
_CONTAINER_KEYS = (
    "image",
    "hostname",
    "sysctls",
    "init",
    "entrypoint",
    "environment",
    "user",
    "labels",
    "read_only",
    "cap_drop",
    "cap_add",
    "security_opt",
    "secrets",
    "volumes",
    "stop_grace_period",
)


#: The Docker CLI sets this on every container. Omitting it would change the spec and restart tasks.
_PRIVILEGES = {"CredentialSpec": None, "NoNewPrivileges": False, "SELinuxContext": None}


def _container(
    service: File, stack: str, secrets: Mapping[str, str], volumes: Mapping[str, File]
) -> ContainerSpec:
    container: ContainerSpec = {
        "Image": service["image"],
        "Labels": {**(service.get("labels") or {}), STACK_LABEL: stack},
        "Command": list(service.get("entrypoint") or []),
        "Env": sorted(f"{k}={v}" for k, v in (service.get("environment") or {}).items()),
        "Hostname": service.get("hostname", ""),
        "Sysctls": dict(service.get("sysctls") or {}),
        "User": service["user"],
        "Privileges": _privileges(service.get("security_opt") or []),
        "Init": service["init"],
        "ReadOnly": service["read_only"],
        "CapabilityDrop": list(service["cap_drop"]),
        "CapabilityAdd": list(service.get("cap_add") or []),
        "StopGracePeriod": _nanoseconds(service["stop_grace_period"]),
        "Secrets": _secrets(service.get("secrets") or [], secrets),
        "Mounts": [_mount(mount, stack, volumes) for mount in service.get("volumes") or []],
    }
    return cast(ContainerSpec, {key: value for key, value in container.items() if value})


def _privileges(options: Sequence[str]) -> dict[str, Any]:
    """Convert an SELinux option. Only `funker up` adds one: `docker stack deploy` ignores them."""
    match [option.split(":", 1) for option in options]:
        case []:
            return _PRIVILEGES
        case [["label=disable"]]:
            return {**_PRIVILEGES, "SELinuxContext": {"Disable": True}}
        case [["label=level", level]]:
            return {**_PRIVILEGES, "SELinuxContext": {"Level": level}}
        case _:
            raise ValueError(f"unknown security options in a stack file: {options}")


def _secrets(entries: Sequence[str | File], ids: Mapping[str, str]) -> list[SecretReference]:
    """Convert secrets in the short syntax (a name) or the long syntax (`source` and `target`)."""
    files = [
        (entry, entry) if isinstance(entry, str) else (entry["source"], entry["target"])
        for entry in entries
    ]
    return [
        {
            "SecretID": ids[name],
            "SecretName": name,
            "File": {"Name": target, "UID": "0", "GID": "0", "Mode": 0o444},
        }
        for name, target in sorted(files)
    ]


def _mount(mount: File, stack: str, volumes: Mapping[str, File]) -> MountSpec:
    _check_keys(mount, "type", "source", "target", "read_only")
    fields: MountSpec = {
        "Type": mount["type"],
        "Source": mount["source"],
        "Target": mount["target"],
    }
    if mount.get("read_only"):
        fields["ReadOnly"] = True
    if mount["type"] != "volume":
        return fields
    name = f"{stack}_{mount['source']}"
    options: VolumeOptions = {"Labels": {STACK_LABEL: stack}}
    if volume := volumes[name]:
        _check_keys(volume, "driver_opts")
        options["DriverConfig"] = {"Options": dict(volume["driver_opts"])}
    return {**fields, "Source": name, "VolumeOptions": options}


def _networks(
    short_name: str, networks: File | Sequence[str], network_ids: Mapping[str, str]
) -> list[NetworkAttachment]:
    aliases = {}
    for name in networks:
        network = (networks[name] or {}) if isinstance(networks, Mapping) else {}
        _check_keys(network, "aliases")
        aliases[name] = [*network.get("aliases", []), short_name]
    return [{"Target": network_ids[name], "Aliases": aliases[name]} for name in sorted(aliases)]


def _logging(logging: File) -> TaskTemplate:
    _check_keys(logging, "driver", "options")
    if not logging:
        return {}
    return {"LogDriver": {"Name": logging["driver"], "Options": dict(logging["options"])}}


def _resources(resources: File) -> ResourceRequirements:
    _check_keys(resources, "limits")
    limits = resources.get("limits") or {}
    _check_keys(limits, "memory")
    return {"Limits": {"MemoryBytes": parse_size(limits["memory"])}} if limits else {}


def _placement(placement: File) -> PlacementSpec:
    _check_keys(placement, "constraints", "max_replicas_per_node")
    fields: PlacementSpec = {"Constraints": list(placement["constraints"])}
    if max_replicas := placement.get("max_replicas_per_node"):
        fields["MaxReplicas"] = int(max_replicas)
    return fields


def _restart(policy: File) -> RestartPolicy:
    _check_keys(policy, "condition", "delay")
    return {"Condition": policy["condition"], "Delay": _nanoseconds(policy["delay"])}


def _update(config: File) -> UpdateConfig:
    _check_keys(config, "order", "failure_action")
    return {
        "Parallelism": 1,
        "FailureAction": config["failure_action"],
        "Order": config["order"],
    }


def _mode(deploy: File) -> ServiceMode:
    if deploy.get("mode") == "global":
        return {"Global": {}}
    return {"Replicated": {"Replicas": int(deploy.get("replicas", 1))}}


def _endpoint(deploy: File, ports: Sequence[File]) -> EndpointSpec:
    endpoint: EndpointSpec = {"Mode": deploy["endpoint_mode"]}
    if ports:
        endpoint["Ports"] = sorted(map(_port, ports), key=lambda port: port["PublishedPort"])
    return endpoint


def _port(port: File) -> Port:
    _check_keys(port, "target", "published", "protocol", "mode")
    return {
        "Protocol": port["protocol"],
        "TargetPort": int(port["target"]),
        "PublishedPort": int(port["published"]),
        "PublishMode": port["mode"],
    }


def _nanoseconds(duration: str) -> int:
    return round(parse_duration(duration) * NANOSECONDS)


def _check_keys(mapping: File, *allowed: str) -> None:
    if unknown := [key for key in mapping if key not in allowed]:
        raise ValueError(f"unknown keys in a stack file: {', '.join(unknown)}")
