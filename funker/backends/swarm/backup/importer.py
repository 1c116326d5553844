"""Recreates an archived swarm on an unused one, up to the point where `up` starts the controller.

Every step skips or overwrites what an interrupted attempt has created, so the import can be
repeated. Volumes and images go to this node.
"""

from __future__ import annotations

import base64
import itertools
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, cast

import docker.auth

from funker.backends.controller_config import parse_config
from funker.backends.store_backend import RESTORE_MARKER, stored_keys
from funker.backends.swarm.backup import image_files, swarm_state, volumes
from funker.backends.swarm.backup.relocation import Relocation
from funker.backends.swarm.backup.swarm_state import SwarmState
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Network, Node, ServiceSpec
from funker.backends.swarm.images.image_renewal import renew_archived
from funker.backends.swarm.install import builtin_registry, component_homes, saved_settings
from funker.backends.swarm.install.stack_images import ImageProvider
from funker.backends.swarm.install.up import kept_image
from funker.backends.swarm.services import components, node_images
from funker.backends.swarm.services.availability import require_active
from funker.backends.swarm.services.network import (
    NETWORK,
    REGISTRY_NETWORK,
    SEPARATE_NETWORKS,
    choose_mtu,
    create_overlay,
    ensure_network,
    ensure_separate_network,
    parse_subnet,
)
from funker.backends.swarm.services.service_reader import container_of, is_function
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes import store as volume_store
from funker.backends.swarm.volumes.rule import home_on
from funker.backup.archive_format import parse
from funker.backup.errors import BadArchive
from funker.backup.reader import Archive, Member
from funker.backup.restore_state import RestoreMarker, needs_import
from funker.backup.volumes.members import COMPONENTS, component_in, is_volume
from funker.progress_log import report_progress

_CLEANUP_HINT = (
    "Restore onto a new swarm. To reuse this one, remove its functions and keys, and run "
    "`funker down`. Then remove Funker's remaining secrets, configs and volumes with `docker`."
)


def import_archive(engine: Engine, archive: Archive, overrides: Mapping[str, str]) -> list[str]:
    """Return warnings. Raises `TargetInUse`, `BackupError` or `BackendError`."""
    local_node_id = str(engine.require_manager()["Swarm"]["NodeID"])
    require_active(engine)
    digest = archive.info.sha256
    with engine.errors(), archive.members() as members:
        state = _read_state(members).without(archive.info.summary.failed)
        marker = RESTORE_MARKER.get(SwarmStore(engine))
        existing = _existing(engine, state)
        if not needs_import(marker, digest, existing=existing, cleanup_hint=_CLEANUP_HINT):
            return []
        local_node = engine.api.inspect_node(local_node_id)
        subnets = {
            NETWORK: overrides.get("FUNKER_SUBNET"),
            REGISTRY_NETWORK: os.environ.get("FUNKER_REGISTRY_SUBNET"),
        }
        for subnet in subnets.values():
            parse_subnet(subnet)
        warnings = [] if marker else _kept_objects(engine, state)

        RESTORE_MARKER.put(SwarmStore(engine), RestoreMarker(archive=digest))
        for node in engine.api.nodes():  # on a reused swarm, no reconciler has verified the labels
            node_images.keep_only(engine, node, [])
        networks = [cast(Network, network) for network in state.networks.values()]
        _create_networks(engine, networks, subnets, int(overrides.get("FUNKER_MTU", 0)))
        _import_members(engine, state, members)
        image_ids = image_files.loaded_ids(engine, state.images)
        saved = [volume.name for volume in archive.info.summary.volumes]
        relocation = Relocation(state, engine.api.nodes(), local_node, image_ids, saved)
        _create_missing(engine, "configs", map(relocation.config, state.configs))
        settings = relocation.settings()
        gateway = relocation.gateway(_network_ids(engine))
        saved_settings.save(
            engine,
            {"settings": settings, saved_settings.RESTORED_GATEWAY: gateway},
            format=state.format,
        )
        kept_image.restore(engine, state.controller_image)
        _record_homes(engine, state, local_node)
        if "FUNKER_WITH_REGISTRY" in settings:  # functions pull their images from it
            config = parse_config("swarm", saved=settings, environ=os.environ, overrides=overrides)
            builtin_registry.up(engine, ImageProvider(engine, config, components.services(engine)))
        _create_services(engine, state, relocation)
        RESTORE_MARKER.put(SwarmStore(engine), RestoreMarker(archive=digest, is_imported=True))
    return [*warnings, *relocation.warnings]


def _record_homes(engine: Engine, state: SwarmState, node: Node) -> None:
    """Make this node the home of the controller's volumes. Their archived records don't apply."""
    for record in volume_store.load(engine).records.values():
        if record.component:
            volume_store.remove(engine, record)
    for component in state.volumes:
        component_homes.record(engine, component, volumes.volume_name(component), [home_on(node)])
    component_homes.repair(engine)


def _read_state(members: Iterator[Member]) -> SwarmState:
    first = next(members, None)
    if first is None or first.name != swarm_state.STATE_MEMBER:
        raise BadArchive(f"it has no {swarm_state.STATE_MEMBER}")
    state = parse(SwarmState, first.name, first.read())
    if not set(state.volumes) <= set(swarm_state.VOLUME_COMPONENTS):
        raise BadArchive("it has an unknown volume")
    return state


def _existing(engine: Engine, state: SwarmState) -> list[str]:
    """Describe what shows that Funker is in use on this swarm, or has a name that is needed."""
    api = engine.api
    service_names = {spec["Name"] for spec in state.services}
    volume_names = {volumes.volume_name(component) for component in state.volumes}
    return [
        *(
            f"the service {service['Spec']['Name']}"
            for service in api.services()
            if is_function(service)
            or components.component_of(service)
            or service["Spec"]["Name"] in service_names
        ),
        *(f"the key {key.name}" for key in stored_keys(SwarmStore(engine))),
        *(
            f"the secret {secret['Spec']['Name']}"
            for secret in api.secrets()
            if swarm_state.is_funkers(secret["Spec"])
        ),
        *(
            f"the config {config['Spec']['Name']}"
            for config in api.configs()
            if swarm_state.is_version(config["Spec"])
        ),
        *(
            f"the volume {volume['Name']}"
            for volume in api.volumes()["Volumes"] or ()
            if volume["Name"] in volume_names
        ),
    ]


def _kept_objects(engine: Engine, state: SwarmState) -> list[str]:
    """Return a warning for each secret and config that another stack has already created."""
    return [
        f"the {kind[:-1]} {name} already exists, and keeps its content"
        for kind, specs in (("secrets", state.secrets), ("configs", state.configs))
        for name in sorted(_ids(engine, kind).keys() & {spec["Name"] for spec in specs})
    ]


def _create_networks(
    engine: Engine, networks: Iterable[Network], subnets: Mapping[str, str | None], mtu: int
) -> None:
    """Create the missing overlay networks with their options, such as `encrypted`.

    `subnets` names Funker's own networks, which keep their subnet unless it has another. They come
    first, so that this swarm allocates different subnets to the others.
    """
    existing = _network_ids(engine)
    for network in sorted(networks, key=lambda network: network["Name"] not in subnets):
        name = network["Name"]
        pools = (network.get("IPAM") or {}).get("Config") or [{}]
        if name in subnets:
            subnet = subnets[name] or pools[0].get("Subnet")
            ensure_network(engine, name=name, subnet=subnet, mtu=mtu, like=network)
        elif name in SEPARATE_NETWORKS:
            ensure_separate_network(engine, name, subnet=pools[0].get("Subnet"))
        elif name not in existing and network.get("Driver") == "overlay":
            report_progress(f"creating the network {name}")
            without_subnet = network.copy()
            without_subnet.pop("IPAM", None)
            create_overlay(engine, without_subnet, choose_mtu(mtu, engine.api.networks(), network))


def _import_members(engine: Engine, state: SwarmState, members: Iterator[Member]) -> None:
    """Import the secrets, volumes and images. The members of each are adjacent."""
    own = (member for member in members if not is_volume(member))  # those need the controller
    for group, grouped in itertools.groupby(own, _group):
        if group == swarm_state.SECRETS:
            report_progress("restoring the secrets")
            contents = {member.name.partition("/")[2]: member.read() for member in grouped}
            specs = [_secret_spec(spec, contents) for spec in state.secrets]
            _create_missing(engine, "secrets", specs)
        elif group == swarm_state.IMAGES:
            report_progress("restoring the images")
            image_files.load(engine, (chunk for member in grouped for chunk in member.chunks))
        elif component := component_in(group):
            if component not in state.volumes:  # it couldn't be saved completely
                continue
            report_progress(f"restoring the volume {volumes.volume_name(component)}")
            files = (
                (member.name.removeprefix(f"{group}/"), member)
                for member in grouped
                if member.header.isreg() and member.name != group
            )
            volumes.fill(engine, component, files)
        else:
            raise BadArchive(f"the member {group!r} is unknown")


def _group(member: Member) -> str:
    first, *others = member.name.split("/")
    if first.startswith(f"{swarm_state.IMAGES}."):
        return swarm_state.IMAGES
    return "/".join([first, *others[:1]]) if first == COMPONENTS else first


def _secret_spec(spec: Mapping[str, Any], contents: Mapping[str, bytes]) -> dict[str, Any]:
    if spec.get("Driver"):
        return dict(spec)
    if spec["Name"] not in contents:
        raise BadArchive(f"it lacks the content of the secret {spec['Name']!r}")
    # The content was read from a container, where a template is already expanded.
    fields = {name: value for name, value in spec.items() if name != "Templating"}
    return {**fields, "Data": base64.b64encode(contents[spec["Name"]]).decode()}


def _create_services(engine: Engine, state: SwarmState, relocation: Relocation) -> None:
    ids = {
        "Secret": _ids(engine, "secrets"),
        "Config": _ids(engine, "configs"),
        "Network": _network_ids(engine),
    }
    report_progress("restoring the functions")
    specs = [relocation.service(spec, ids) for spec in state.services]
    for spec in specs:
        renew_archived(engine, spec)
    _create_missing(engine, "services", specs)


def _create_missing(engine: Engine, kind: str, specs: Iterable[Mapping[str, Any]]) -> None:
    """Create `secrets`, `configs` or `services` in order, unless their names exist.

    docker-py's methods would drop the fields that they don't support.
    """
    api = engine.api
    existing = _ids(engine, kind)
    for spec in specs:
        if spec["Name"] not in existing:
            headers = _registry_login(engine, cast(ServiceSpec, spec)) if kind == "services" else {}
            url = api._url("/{0}/create", kind)
            api._raise_for_status(api._post_json(url, data=spec, headers=headers))


def _registry_login(engine: Engine, spec: ServiceSpec) -> dict[str, bytes]:
    """Return the header with this machine's `docker login` for a service's image, if it has one."""
    image = container_of({"Spec": spec})["Image"]
    if image.startswith("sha256:"):
        return {}
    registry, _ = docker.auth.resolve_repository_name(image)
    login = docker.auth.get_config_header(engine.api, registry)
    return {"X-Registry-Auth": login} if login else {}


def _ids(engine: Engine, kind: str) -> dict[str, str]:
    objects: Sequence[Mapping[str, Any]] = getattr(engine.api, kind)()
    return {entry["Spec"]["Name"]: entry["ID"] for entry in objects}


def _network_ids(engine: Engine) -> dict[str, str]:
    networks = engine.api.networks()
    return {network["Name"]: network["Id"] for network in networks if network["Scope"] == "swarm"}
