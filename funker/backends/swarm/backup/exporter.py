"""Writes a swarm's functions, configs, secrets, volumes and images to a backup archive.

Specs are read before volumes and images, so these have everything that the specs refer to.
"""

from __future__ import annotations

import contextlib
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from typing import Any

from funker.backends.errors import NoController, VolumeUnavailable
from funker.backends.installation_format import FIRST_FORMAT
from funker.backends.labelled_store import HOLD_LABEL, OPERATION_LABEL, ROLLOUT_LABEL
from funker.backends.store_backend import RESTORE_MARKER, stored_keys
from funker.backends.swarm.backup import image_files, selection, swarm_state
from funker.backends.swarm.backup.swarm_state import SwarmState
from funker.backends.swarm.copier import program
from funker.backends.swarm.copier.client import Copier, File
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.install import gateway_changes, saved_settings, secrets
from funker.backends.swarm.install.up import kept_image
from funker.backends.swarm.services import components
from funker.backends.swarm.services.adoption_records import ADOPTIONS, OWNERSHIPS
from funker.backends.swarm.services.availability import require_active
from funker.backends.swarm.services.network import NETWORK, STACK
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import (
    container_of,
    created_at,
    is_function,
    networks_of,
    stack_of,
    unix_time,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.usage import sleep_memory
from funker.backends.swarm.volumes import store as volume_store
from funker.backends.swarm.volumes.store import MOVE_LABEL
from funker.backup.archive_format import Summary
from funker.backup.errors import BackupError
from funker.backup.restore_state import require_complete
from funker.backup.volumes.members import VolumeWriter
from funker.backup.writer import ArchiveWriter
from funker.progress_log import report_progress
from funker.spec.labels import CREATED_LABEL, KEY_LABEL

#: The fields of a network that a restore needs.
_NETWORK_FIELDS = ("Name", "Driver", "Attachable", "Internal", "Labels", "Options", "IPAM")
#: The labels of configs that describe only this swarm.
_TRANSIENT_LABELS = {
    saved_settings.LABEL,
    sleep_memory.FIGURES.label,
    RESTORE_MARKER.label,
    ROLLOUT_LABEL,
    HOLD_LABEL,
    MOVE_LABEL,
    OPERATION_LABEL,
    OWNERSHIPS.label,
    ADOPTIONS.label,
}


def export(
    engine: Engine, archive: ArchiveWriter, *, with_images: bool, service_prefix: str
) -> Summary:
    """The names of temporary services start with `service_prefix`.

    Raises `NoController`, `BackupError` or another `BackendError`.
    """
    engine.require_manager()
    require_active(engine)
    require_complete(RESTORE_MARKER.get(SwarmStore(engine)))
    with engine.errors():
        services: list[Service] = engine.api.services()
        controller = components.services_by_component(engine)
        if not controller.keys() >= {"anchor", "jobs", "reconciler"}:
            raise NoController(
                "a backup needs the controller, and none is up",
                hint="Start it with `funker up`, or paused with `FUNKER_PAUSED=1 funker up`.",
            )
        functions = sorted(filter(is_function, services), key=lambda f: unix_time(created_at(f)))
        configs = _configs(engine, functions)
        versions = list(swarm_state.version_specs(configs))
        secret_objects = _secrets(engine, [*functions, *controller.values()], versions)
        options = saved_settings.options(engine)
        settings = dict(options or {})
        if options is None and "registry" in controller:  # or no function would get its image
            settings["FUNKER_WITH_REGISTRY"] = "1"
        references = _images(functions, versions)
        running_images = {
            component: container_of(service)["Image"] for component, service in controller.items()
        }
        needed = {*references, *(running_images.get(name, "@") for name in ("caddy", "registry"))}
        unpushed = {reference for reference in needed if "@" not in reference}
        images = image_files.find(engine, unpushed if with_images else ())
        if image := running_images.get("registry"):
            settings = swarm_state.with_registry_image(settings, image, archived=images.names)
        own_image = kept_image.load(engine)
        gateway = controller.get("gateway")
        owned = _own_volumes(controller, with_images=with_images)
        state = SwarmState(
            format=saved_settings.stored_format(engine) or FIRST_FORMAT,
            settings=settings,
            nodes={node["ID"]: hostname(node) for node in engine.api.nodes()},
            networks=_networks(engine, [*functions, *controller.values()], versions),
            secrets=[secret["Spec"] for secret in secret_objects],
            configs=configs,
            services=[_with_creation_time(function) for function in functions],
            images=images.names,
            volumes=list(owned),
            volume_names={component: data.source for component, data in owned.items()},
            gateway=dict(gateway_changes.operator_changes(gateway["Spec"])) if gateway else None,
            controller_image=own_image if "@" in running_images["anchor"] else None,
        )
        archive.expect(images.size)
        archive.add_bytes(swarm_state.STATE_MEMBER, state.model_dump_json(indent=1).encode())
        homes, data = volume_store.load(engine), selection.data_of(services)
        counts = {"jobs": 0}
        with contextlib.closing(Copier(engine, service_prefix)) as copier:
            _add_secrets(archive, copier, secret_objects)
            saved = _add_volumes(engine, archive, copier, [*owned.values(), *data], counts)
        if images.names:
            report_progress("saving the images")
            with image_files.saved(engine, images.names.values()) as file:
                archive.add_parts(swarm_state.IMAGES, file)
    has_registry = "registry" in owned and saved.has(owned["registry"].source)
    in_registry = f"{components.BUILTIN_REGISTRY}/"
    included = {
        reference
        for reference in references
        if reference in state.images or (has_registry and reference.startswith(in_registry))
    }
    contents = {
        "functions": len(functions),
        "versions": len(versions),
        "keys": sum(not key.for_others for key in stored_keys(SwarmStore(engine))),
        "secrets": sum(not _is_generated(spec) for spec in state.secrets),
        **({} if "jobs" in owned and not saved.has(owned["jobs"].source) else counts),
        "images": len(included),
    }
    missing = {name for image in references.keys() - included for name in references[image]}
    omitted = [*selection.omitted(data, homes), *_omitted(services, state, missing)]
    if options is None:
        omitted.append("the controller's options, because `docker stack deploy` has set them")
    if own_image and not state.controller_image:
        omitted.append(f"the controller's image {own_image['name']}: a restore needs `--image`")
    return saved.summary(contents, omitted)


def _oldest_first(objects: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """Sort secrets or configs. Among those with the same label, the newest one is in effect."""
    return sorted(objects, key=lambda entry: int(entry["Version"]["Index"]))


def _configs(engine: Engine, functions: Sequence[Service]) -> list[dict[str, Any]]:
    specs = [config["Spec"] for config in _oldest_first(engine.api.configs())]
    used = swarm_state.mounted_names("Config", functions)
    used |= swarm_state.names_in_versions(swarm_state.version_specs(specs), "configs", "source")
    return [
        spec
        for spec in specs
        if (swarm_state.is_funkers(spec) or spec["Name"] in used)
        and not _TRANSIENT_LABELS & set(spec.get("Labels") or {})
    ]


def _secrets(
    engine: Engine, services: Sequence[Service], versions: Sequence[Mapping[str, Any]]
) -> list[dict[str, Any]]:
    used = {secrets.CADDY_SECRET, *swarm_state.mounted_names("Secret", services)}
    used |= swarm_state.names_in_versions(versions, "secrets", "source")
    return [
        secret
        for secret in _oldest_first(engine.api.secrets())
        if swarm_state.is_funkers(secret["Spec"]) or secret["Spec"]["Name"] in used
    ]


def _is_generated(secret: Mapping[str, Any]) -> bool:
    """Whether a secret is a key of the controller or of a function, which users don't count."""
    return KEY_LABEL in (secret.get("Labels") or {}) or secret["Name"].startswith("funker-")


def _networks(
    engine: Engine, services: Sequence[Service], versions: Sequence[Mapping[str, Any]]
) -> dict[str, dict[str, Any]]:
    names = swarm_state.names_in_versions(versions, "networks", "name")
    ids = {id for service in services for id in networks_of(service["Spec"])}
    ids |= {net["Id"] for net in engine.api.networks() if net["Name"] in names - {NETWORK}}
    networks = {id: engine.api.inspect_network(id) for id in sorted(ids)}
    return {
        id: {field: net.get(field) for field in _NETWORK_FIELDS} for id, net in networks.items()
    }


def _images(
    functions: Sequence[Service], versions: Sequence[Mapping[str, Any]]
) -> dict[str, set[str]]:
    """Return the names of the functions that use each image, now or in a stored version."""
    users: dict[str, set[str]] = {}
    for function in functions:
        users.setdefault(container_of(function)["Image"], set()).add(function["Spec"]["Name"])
    for version in versions:
        users.setdefault(version["image"], set()).add(version["name"])
    return users


def _own_volumes(
    controller: Mapping[str, Service], *, with_images: bool
) -> dict[str, selection.Data]:
    skipped = set() if with_images else {"registry"}
    if components.keeps_jobs_in_database(controller["jobs"]["Spec"]):
        skipped.add("jobs")
    return {
        component: selection.data_of_component(controller[component])
        for component in swarm_state.VOLUME_COMPONENTS
        if component in controller and component not in skipped
    }


def _with_creation_time(function: Service) -> dict[str, Any]:
    spec = function["Spec"]
    return {**spec, "Labels": {**spec["Labels"], CREATED_LABEL: created_at(function)}}


def _add_secrets(
    archive: ArchiveWriter, copier: Copier, objects: Sequence[Mapping[str, Any]]
) -> None:
    """Add the secrets' contents, except those that a secrets driver provides."""
    report_progress("saving the secrets")
    ids = {item["Spec"]["Name"]: item["ID"] for item in objects if not item["Spec"].get("Driver")}
    unread = set(ids)
    with contextlib.closing(copier.secrets(ids)) as files:
        for header, content in files:
            if header.name in unread:  # some engines mount secrets of their own
                archive.add_file(f"{swarm_state.SECRETS}/{header.name}", content, header.size)
                unread.remove(header.name)
    if unread:
        raise BackupError(f"can't read the secret {min(unread)}", hint="Back up again.")


def _add_volumes(
    engine: Engine,
    archive: ArchiveWriter,
    copier: Copier,
    found: Sequence[selection.Data],
    counts: dict[str, int],
) -> VolumeWriter:
    """Add the volumes that can be saved, and count the jobs in them."""

    def counted(files: Generator[File]) -> Generator[File]:
        for header, content in files:
            counts["jobs"] += int(header.pax_headers.get(program.JOBS_HEADER, 0))
            yield header, content

    writer = VolumeWriter(archive)
    for data in (each for each in found if each.is_included):
        # A home may have changed, or its node failed, while the volumes before it were saved.
        homes = volume_store.load(engine)
        node = selection.node_of(data, homes, engine.api.tasks())
        if given_up_at := record.given_up_at if (record := homes.record(data.source)) else 0.0:
            writer.mark_given_up(data.source, given_up_at)
        if any(data.source in move.sources for move in homes.moves):
            writer.fail(data.source, "it is being moved or restored")
        elif isinstance(node, str):
            writer.fail(data.source, node)
        elif given_up_at and _is_empty(copier, data, node):
            writer.fail(data.source, "it has been empty since its data was given up")
        elif component := components.component_of(data.users[0]):
            files = counted(copier.files(component, data.mount, node))
            writer.add_files(data.source, component, files, node=hostname(node))
        else:
            writer.add(data.source, copier.snapshot(data.mount, node), node=hostname(node))
    return writer


def _is_empty(copier: Copier, data: selection.Data, node: Node) -> bool:
    with contextlib.suppress(VolumeUnavailable):  # the copy then fails with the reason
        return not copier.measure([data.mount], node).has_files
    return False


def _omitted(
    services: Sequence[Service], state: SwarmState, without_images: set[str]
) -> Iterator[str]:
    if "jobs" not in state.volumes:
        yield "the jobs in PostgreSQL"
    if without_images:
        names = ", ".join(sorted(without_images))
        yield f"images of {names}: a restore needs them in their registry, or a new deploy"
    others = [
        service["Spec"]["Name"]
        for service in services
        if components.is_adoptable(service)
        and stack_of(service) != STACK
        and (components.is_adopted_service(service) or not swarm_state.is_funkers(service["Spec"]))
    ]
    if others:
        yield f"services that aren't functions: {', '.join(sorted(others))}"
