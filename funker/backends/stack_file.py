"""Exports functions as a stack file for `docker stack deploy`. Pure.

The services follow the same rules as `swarm.services.service_spec`. docs/guides/stacks.md explains
them.
"""

from __future__ import annotations

import io
from collections.abc import Iterable, Mapping
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.scalarstring import DoubleQuotedScalarString

from funker.backends.swarm.engine.objects import Resources
from funker.backends.swarm.services.network import NETWORK, separate_network
from funker.backends.swarm.services.service_settings import (
    NANO_CPUS_PER_CPU,
    NET_BIND_SERVICE,
    write_resources,
)
from funker.backends.swarm.services.service_spec import CLIENT_SECRET, IDENTITY_VARIABLES
from funker.spec import Config, FunctionConfig, Mount, ScalePolicy, Secret
from funker.spec.labels import FUNCTION_LABEL, write_policies
from funker.spec.replica_env import container_environment

#: YAML line width in characters, large enough that no line is wrapped.
_YAML_LINE_WIDTH = 10_000
_MIB = 1024 * 1024
#: Declares a resource, such as a network or secret, that exists outside the stack.
_EXTERNAL = {"external": True}


def stack_file(functions: Iterable[FunctionConfig]) -> str:
    """Return a stack file with a service for each function."""
    services = {}
    secrets = {CLIENT_SECRET}
    configs = set()
    networks = set[str]()
    volumes = dict[str, Any]()
    for function in functions:
        services[function.name] = _service(function)
        secrets |= {secret.source for secret in function.secrets}
        configs |= {config.source for config in function.configs}
        networks |= {*_networks(function)}
        for mount in function.mounts:
            if mount.type == "volume" and mount.source:
                volumes[mount.source] = volumes.get(mount.source, {}) | _named_volume(mount)
    yaml = YAML()
    yaml.width = _YAML_LINE_WIDTH
    yaml.representer.ignore_aliases = lambda _: True
    stream = io.StringIO()
    content = {
        "version": "3.9",
        "services": services,
        "networks": dict.fromkeys(sorted(networks), _EXTERNAL),
        "secrets": dict.fromkeys(sorted(secrets), _EXTERNAL),
    }
    if configs:
        content["configs"] = dict.fromkeys(sorted(configs), _EXTERNAL)
    if volumes:
        content["volumes"] = dict(sorted(volumes.items()))
    yaml.dump(_escaped(content), stream)
    return stream.getvalue()


def _service(function: FunctionConfig) -> dict[str, Any]:
    service: dict[str, Any] = {
        "image": function.image,
        "environment": _quoted(IDENTITY_VARIABLES | container_environment(function)),
        "stop_grace_period": f"{function.stop_grace:g}s",
        "healthcheck": {"disable": True},
        "networks": _networks(function),
        "secrets": [CLIENT_SECRET, *(_file(secret.as_file()) for secret in function.secrets)],
    }
    if function.configs:
        service["configs"] = [_file(config) for config in function.configs]
    if function.user:
        service["user"] = DoubleQuotedScalarString(function.user)
    service["cap_drop"] = ["ALL"]
    if function.cap_add or function.port is not None:
        service["cap_add"] = [*function.cap_add] or [NET_BIND_SERVICE]
    volumes = [_volume(mount) for mount in function.mounts]
    if function.read_only and not function.writable:
        service["read_only"] = True
        if not any(volume["target"] == "/tmp" for volume in volumes):  # noqa: S108
            volumes.append({"type": "tmpfs", "target": "/tmp"})  # noqa: S108
    if volumes:
        service["volumes"] = volumes
    deploy: dict[str, Any] = {
        "labels": _quoted({FUNCTION_LABEL: "true", **_policies(function), **function.labels}),
        "endpoint_mode": "dnsrr",
        "restart_policy": {"condition": "any", "delay": "0s"},
        "update_config": _update_config(function),
    }
    if function.scale is None:
        deploy["replicas"] = function.replicas
    if function.constraints:
        deploy["placement"] = {"constraints": [*function.constraints]}
    requirements = write_resources(function)
    resources = {
        "limits": _resource_amounts(requirements.get("Limits", {})),
        "reservations": _resource_amounts(requirements.get("Reservations", {})),
    }
    if resources := {kind: amounts for kind, amounts in resources.items() if amounts}:
        deploy["resources"] = resources
    return {**service, "deploy": deploy}


def _networks(function: FunctionConfig) -> Any:
    own = separate_network(function.labels) if function.is_restricted_app else NETWORK
    aliases: dict[str, list[str]] = {own: []}
    for network in function.networks:
        aliases[own if network.name == NETWORK else network.name] = [*network.aliases]
    if not any(aliases.values()):
        return [*aliases]
    return {name: {"aliases": names} if names else {} for name, names in aliases.items()}


def _file(attachment: Secret | Config) -> dict[str, Any]:
    """Return the entry for a secret or config, omitting Docker's default values."""
    file: dict[str, Any] = {"source": attachment.source, "target": attachment.target}
    for name in ("uid", "gid"):
        if getattr(attachment, name) != "0":
            file[name] = DoubleQuotedScalarString(getattr(attachment, name))
    if attachment.mode != 0o444:
        file["mode"] = attachment.mode
    return file


def _volume(mount: Mount) -> dict[str, Any]:
    volume: dict[str, Any] = {"type": mount.type, "target": mount.target}
    if mount.source:
        volume["source"] = mount.source
    if mount.read_only:
        volume["read_only"] = True
    if mount.tmpfs_size is not None:
        volume["tmpfs"] = {"size": mount.tmpfs_size}
    if mount.volume_nocopy:
        volume["volume"] = {"nocopy": True}
    if mount.bind_propagation:
        volume["bind"] = {"propagation": mount.bind_propagation}
    return volume


def _named_volume(mount: Mount) -> dict[str, Any]:
    """Return a volume with an explicit name, so that Docker adds no stack prefix to it."""
    volume = {
        "name": mount.source,
        "driver": mount.volume_driver,
        "driver_opts": _quoted(mount.volume_options),
    }
    return {field: value for field, value in volume.items() if value}


def _update_config(function: FunctionConfig) -> dict[str, str]:
    if function.isolation == "container":  # replicas exit after each call
        return {"order": "start-first", "failure_action": "continue"}
    return {"order": "start-first", "failure_action": "rollback", "monitor": "30s", "delay": "10s"}


def _policies(function: FunctionConfig) -> dict[str, str]:
    """Return the policies as labels, omitting scaling defaults: one label enables autoscaling."""
    defaults = write_policies(function.model_copy(update={"scale": ScalePolicy()}))
    labels = write_policies(function)
    return {
        label: text
        for label, text in labels.items()
        if not label.startswith("funker.scale.")
        or text != defaults[label]
        or label == "funker.scale.min"
    }


def _resource_amounts(resources: Resources) -> dict[str, Any]:
    """Convert resource limits or reservations from Docker API format to stack file format."""
    amounts: dict[str, Any] = {}
    if cpus := resources.get("NanoCPUs"):
        amounts["cpus"] = DoubleQuotedScalarString(f"{cpus / NANO_CPUS_PER_CPU:g}")
    if memory := resources.get("MemoryBytes"):
        amounts["memory"] = f"{memory // _MIB}M" if memory % _MIB == 0 else f"{memory}b"
    if pids := resources.get("Pids"):
        amounts["pids"] = pids
    if generic_resources := resources.get("GenericResources"):
        units = [resource["DiscreteResourceSpec"] for resource in generic_resources]
        amounts["generic_resources"] = [
            {"discrete_resource_spec": {"kind": unit["Kind"], "value": unit["Value"]}}
            for unit in units
        ]
    return amounts


def _quoted(values: Mapping[str, str]) -> dict[str, str]:
    """Quote text such as `on` or `1`, which YAML would read as another type."""
    return {name: DoubleQuotedScalarString(value) for name, value in values.items()}


def _escaped(value: Any) -> Any:
    """Escape `$` as `$$`, because Docker interpolates `$NAME`."""
    if isinstance(value, str):
        return type(value)(value.replace("$", "$$"))
    if isinstance(value, dict):
        return {key: _escaped(item) for key, item in value.items()}
    return [_escaped(item) for item in value] if isinstance(value, list) else value
