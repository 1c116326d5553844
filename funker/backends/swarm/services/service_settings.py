"""Converts a function's settings to and from the fields of a Docker task template. Pure.

Each setting's writer and reader are next to each other. The remaining settings are enforced by
replicas and the controller, and are stored in the service's environment variables and labels.
"""

from __future__ import annotations

import contextlib
import posixpath
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, cast

from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    Driver,
    FileTarget,
    MountSpec,
    PlacementSpec,
    ResourceRequirements,
)
from funker.backends.swarm.services.exclusion_label import is_automatic
from funker.protocol.defaults import SECRET_VARIABLE_PREFIX
from funker.spec import Config, FunctionSpec, Mount, Secret, SpecError
from funker.spec.function import FunctionSettings
from funker.spec.parse.values import check_constraint
from funker.spec.settings_table import SETTINGS

#: Docker's API counts CPUs in billionths (`NanoCPUs`).
NANO_CPUS_PER_CPU = 1_000_000_000
#: Some server binaries, such as Caddy, have this file capability, and Linux only executes them if
#: it is in the container's bounding set. Unprivileged users still don't gain it.
NET_BIND_SERVICE = "CAP_NET_BIND_SERVICE"
#: The writable scratch mount of a container with a read-only root filesystem.
_TMP_MOUNT: MountSpec = {"Type": "tmpfs", "Target": "/tmp"}  # noqa: S108 - in the container
_NODE_CONSTRAINT_PREFIX = "node.id=="


@dataclass(frozen=True, slots=True, kw_only=True)
class SwarmContext:
    """What a service spec needs from the swarm: IDs of named resources, and supported features."""

    #: Network IDs by name, in the order in which replicas attach to them.
    networks: Mapping[str, str]
    secrets: Mapping[str, str] = field(default_factory=dict)
    configs: Mapping[str, str] = field(default_factory=dict)
    #: The ID of the only node that has the image. Empty if the function needs no pinning.
    node: str = ""
    #: The value of the `funker.key` label. Empty if the function has no key of its own.
    key: str = ""
    #: Whether the managers support `NoNewPrivileges`. They silently drop unknown fields.
    supports_no_new_privileges: bool = True


def write_container(spec: FunctionSpec, swarm: SwarmContext) -> ContainerSpec:
    """Return the settings of the `ContainerSpec`."""
    container: ContainerSpec = {}
    if spec.user:
        container["User"] = spec.user
    if spec.cap_add:
        # Non-root users gain capabilities through file capabilities, which count as new privileges.
        container["CapabilityAdd"] = sorted(spec.cap_add)
    else:
        if spec.port is not None:
            container["CapabilityAdd"] = [NET_BIND_SERVICE]
        if swarm.supports_no_new_privileges:
            container["Privileges"] = {"NoNewPrivileges": True}
    mounts = [_write_mount(mount) for mount in spec.mounts]
    if spec.read_only and not spec.writable:  # with `writable`, Landlock protects other paths
        container["ReadOnly"] = True
        if not any(mount.target == _TMP_MOUNT["Target"] for mount in spec.mounts):
            mounts.append(_TMP_MOUNT)
    if mounts:
        container["Mounts"] = sorted(mounts, key=lambda mount: str(mount["Target"]))
    if spec.secrets:
        secrets = sorted(spec.secrets, key=lambda secret: secret.target)
        container["Secrets"] = [
            {"SecretID": swarm.secrets[name], "SecretName": name, "File": file}
            for name, file in _write_files(secret.as_file() for secret in secrets)
        ]
    if spec.configs:
        container["Configs"] = [
            {"ConfigID": swarm.configs[name], "ConfigName": name, "File": file}
            for name, file in _write_files(sorted(spec.configs, key=lambda config: config.target))
        ]
    return container


def read_container(container: ContainerSpec, *, port: int | None) -> dict[str, Any]:
    """Return the `FunctionSpec` fields in a `ContainerSpec`. `port` is set for web servers."""
    capabilities = container.get("CapabilityAdd") or []
    is_default = port is not None and capabilities == [NET_BIND_SERVICE]
    return {
        "user": str(container.get("User") or ""),
        "cap_add": [] if is_default else capabilities,
        "read_only": bool(container.get("ReadOnly")),
        "mounts": list(_read_mounts(container)),
        "secrets": list(_read_secrets(container)),
        "configs": [_read_file("Config", config) for config in container.get("Configs") or []],
    }


def _write_files(files: Iterable[Secret | Config]) -> list[tuple[str, FileTarget]]:
    return [
        (file.source, {"Name": file.target, "UID": file.uid, "GID": file.gid, "Mode": file.mode})
        for file in files
    ]


def _read_secrets(container: ContainerSpec) -> Iterator[dict[str, Any]]:
    """Yield the secrets. In a stack file, any secret's file may also be the value of variables."""
    pairs = (item.partition("=") for item in container.get("Env") or [])
    paths = {
        name.removeprefix(SECRET_VARIABLE_PREFIX): _secret_path(file)
        for name, _, file in pairs
        if name.startswith(SECRET_VARIABLE_PREFIX)
    }
    for reference in container.get("Secrets") or []:
        file = _read_file("Secret", reference)
        is_only_variable = False
        for name in (name for name in paths if paths[name] == _secret_path(file["target"] or "")):
            variable = {**file, "type": "env", "target": name}
            with contextlib.suppress(SpecError):  # replicas report a reserved name
                is_only_variable |= Secret(**variable).as_file().target == file["target"]
                yield variable
        if not is_only_variable:
            yield file


def _secret_path(target: str) -> str:
    return posixpath.join("/run/secrets", target)


def _read_file(kind: str, reference: Mapping[str, Any]) -> dict[str, Any]:
    file = reference.get("File") or {}
    return {
        "source": reference[f"{kind}Name"],
        "target": file.get("Name"),
        "uid": file.get("UID") or "0",
        "gid": file.get("GID") or "0",
        "mode": file.get("Mode", 0o444),
    }


def _write_mount(mount: Mount) -> MountSpec:
    fields: MountSpec = {"Type": mount.type, "Target": mount.target}
    if mount.source:
        fields["Source"] = mount.source
    if mount.read_only:
        fields["ReadOnly"] = True
    match mount.type:
        case "tmpfs" if mount.tmpfs_size is not None or mount.tmpfs_mode is not None:
            options = fields.setdefault("TmpfsOptions", {})
            if mount.tmpfs_size is not None:
                options["SizeBytes"] = mount.tmpfs_size
            if mount.tmpfs_mode is not None:
                options["Mode"] = mount.tmpfs_mode
        case "volume" if mount.volume_driver or mount.volume_options or mount.volume_nocopy:
            driver: Driver = {"Name": mount.volume_driver, "Options": mount.volume_options}
            fields["VolumeOptions"] = {"NoCopy": mount.volume_nocopy, "DriverConfig": driver}
        case "bind" if mount.bind_propagation:
            fields["BindOptions"] = {"Propagation": mount.bind_propagation}
    return fields


def _read_mounts(container: ContainerSpec) -> Iterator[dict[str, Any]]:
    for mount in container.get("Mounts") or []:
        if container.get("ReadOnly") and mount == _TMP_MOUNT:
            continue
        tmpfs = mount.get("TmpfsOptions") or {}
        volume = mount.get("VolumeOptions") or {}
        driver = volume.get("DriverConfig") or {}
        yield {
            "type": mount.get("Type", "volume"),
            "source": mount.get("Source", ""),
            "target": mount["Target"],
            "read_only": bool(mount.get("ReadOnly")),
            "tmpfs_size": tmpfs.get("SizeBytes"),
            "tmpfs_mode": tmpfs.get("Mode"),
            "volume_driver": driver.get("Name", ""),
            "volume_options": driver.get("Options") or {},
            "volume_nocopy": bool(volume.get("NoCopy")),
            "bind_propagation": (mount.get("BindOptions") or {}).get("Propagation", ""),
        }


def write_resources(spec: FunctionSettings) -> ResourceRequirements:
    """Return the resource limits and reservations of a replica."""
    resources: dict[str, Any] = {}
    for setting in SETTINGS.values():
        if setting.resource and (amount := getattr(spec, setting.field)):
            kind, name = setting.resource.split(".")
            amount = round(amount * NANO_CPUS_PER_CPU) if name == "NanoCPUs" else amount
            resources.setdefault(kind, {})[name] = amount
    if spec.generic_resources:
        resources.setdefault("Reservations", {})["GenericResources"] = [
            {"DiscreteResourceSpec": {"Kind": kind, "Value": units}}
            for kind, units in sorted(spec.generic_resources.items())
        ]
    return cast(ResourceRequirements, resources)  # the settings table names the fields


def read_resources(resources: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `FunctionSpec` fields in a task template's `Resources`."""
    fields: dict[str, Any] = {"limit_pids": 0}  # unlimited, unless the service sets a limit
    for setting in SETTINGS.values():
        kind, _, name = setting.resource.partition(".")
        if amount := (resources.get(kind) or {}).get(name):
            fields[setting.field] = amount / NANO_CPUS_PER_CPU if name == "NanoCPUs" else amount
    generic = (resources.get("Reservations") or {}).get("GenericResources") or []
    units = [resource.get("DiscreteResourceSpec") for resource in generic]
    return {**fields, "generic_resources": {unit["Kind"]: unit["Value"] for unit in units if unit}}


def write_placement(spec: FunctionSpec, swarm: SwarmContext) -> PlacementSpec:
    placement: PlacementSpec = {}
    constraints = {check_constraint(constraint) for constraint in spec.constraints}
    if swarm.node:
        constraints.add(f"{_NODE_CONSTRAINT_PREFIX}{swarm.node}")
    if constraints:
        placement["Constraints"] = sorted(constraints)
    if spec.platform:
        system, architecture, *_ = spec.platform.split("/")
        placement["Platforms"] = [{"OS": system, "Architecture": architecture}]
    return placement


def read_constraints(placement: PlacementSpec, *, is_local: bool) -> list[str]:
    """Return the constraints, except those that Funker adds for a local or a missing image."""
    constraints = placement.get("Constraints") or []
    return [
        constraint
        for constraint in constraints
        if not (is_local and constraint.startswith(_NODE_CONSTRAINT_PREFIX))
        and not is_automatic(constraint)
    ]


def read_platform(placement: PlacementSpec) -> str:
    platforms = placement.get("Platforms") or []
    if len(platforms) != 1:
        return ""
    return f"{platforms[0].get('OS', '')}/{platforms[0].get('Architecture', '')}"
