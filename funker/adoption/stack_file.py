"""Describes the services of a stack file as `docker stack deploy` would create them. Pure."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from funker.adoption.dependencies import forward_auth_hosts, mentioned_hosts
from funker.adoption.docker_check import DockerCheck
from funker.adoption.inventory import Inventory, InventoryItem, LabelLayout, selects_node
from funker.adoption.labels import CPU, ENABLE, MIN, read_needs, without_adoption
from funker.adoption.service import DataMount, ServiceDescription
from funker.adoption.stack_syntax import Fields
from funker.adoption.stack_variables import is_unknown, with_names
from funker.adoption.traefik.index import LabelIndex
from funker.adoption.traefik.service_labels import ServiceLabels
from funker.names.lookup import short
from funker.spec.labels import has_function_label

#: Stands for the stack's name, which is an argument of `docker stack deploy`.
UNKNOWN_STACK = "STACK"

#: The directory of a target that isn't absolute.
_FILE_DIRECTORIES = {"configs": "/", "secrets": "/run/secrets"}
#: Harmless values for labels whose value is unknown, by pattern. Other such labels are left out.
_ASSUMED_VALUES = (
    (re.compile(rf"traefik\.enable|{ENABLE}"), "true"),
    (re.compile(CPU), "70%"),
    (re.compile(MIN), "0"),
    (re.compile(r".*\.port"), "80"),
    (re.compile(r"traefik\.http\.routers\..*\.rule"), "Host(`{name}`)"),
    (re.compile(r"funker\.http\.host"), "{name}"),
    (re.compile(r"traefik\.(?:swarm|docker)\.network"), "{variable}"),
    # It is valid as a number, a boolean, a duration and a text.
    (re.compile(r"traefik\.http\.middlewares\..*|funker\.scale\.(?:query|target)"), "1"),
)


def describe_stack(
    stack: Fields,
    *,
    environ: Mapping[str, str],
    read_env_file: Callable[[str], str],
    layouts: Mapping[str, LabelLayout],
) -> Inventory:
    """Return the services of a normalized stack file, assuming a swarm of one node."""
    items = []
    for name, fields in stack["services"].items():
        service = {key: value for key, value in fields.items() if value is not None}
        variables: dict[str, str | None] = {}
        for path in service.get("env_file", ()):
            variables |= _parse_env_file(read_env_file(with_names(path)))
        variables |= service.get("environment", {})
        environment = {
            key: environ.get(key, "") if value is None else with_names(value)
            for key, value in variables.items()
        }
        items.append(replace(_item(name, service, stack, environment), layout=layouts[name]))
    middlewares = _undefined_middlewares(items)
    return Inventory(
        (*_with_full_names_as_aliases(items), *map(_middleware_stand_in, middlewares)),
        assumed_middlewares=middlewares,
    )


def _item(name: str, service: Fields, stack: Fields, environment: dict[str, str]) -> InventoryItem:
    aliases_by_network = service.get("networks") or {"default": []}
    networks = {
        _resource_name(key, definition): definition
        for key in aliases_by_network
        if _is_overlay(key, definition := stack["networks"].get(key, {}))
    }
    labels = _labels(service.get("labels", {}), name)
    container_labels = _labels(service.get("container_labels", {}), name)
    is_adoptable = not (has_function_label(labels) or "funker.control" in container_labels)
    if not is_adoptable:
        labels = without_adoption(labels)
    mode = service.get("mode") or "replicated"
    replicas = service.get("replicas", 1)
    words = (*service.get("entrypoint", ()), *service.get("command", ()))
    aliases = {name, *(alias for aliases in aliases_by_network.values() for alias in aliases)}
    return InventoryItem(
        description=ServiceDescription(
            name=_full_name(name),
            stack=UNKNOWN_STACK,
            image=with_names(service.get("image", "")),
            labels=labels,
            container_labels=container_labels,
            environment=environment,
            arguments=tuple(map(with_names, words)),
            is_replicated=mode == "replicated" or is_unknown(mode),
            replicas=replicas,
            mounts=tuple(_data_mounts(service, stack["volumes"])),
            files=tuple(
                posixpath.join(directory, target)
                for kind, directory in _FILE_DIRECTORIES.items()
                for target in service.get(kind, {}).values()
            ),
            published_ports=tuple(dict.fromkeys(service.get("ports", ()))),
            networks=tuple(sorted(networks)),
            aliases=tuple(sorted(aliases)),
        ),
        memory_limit=service.get("memory_limit", 0),
        memory_reservation=service.get("memory_reservation", 0),
        restart_condition=service.get("restart_condition") or "any",
        depends_on=tuple(map(_full_name, service.get("depends_on", ()))),
        private_networks=tuple(
            key for key in sorted(networks) if not networks[key].get("external")
        ),
        docker_check=DockerCheck(**service.get("healthcheck", {}), environment=environment),
        is_adoptable=is_adoptable,
        may_have_more_nodes=not any(map(selects_node, service.get("constraints", ()))),
    )


def _labels(written: Mapping[str, str | None], service: str) -> dict[str, str]:
    labels = {}
    for key, value in written.items():
        text = with_names(value or "")
        if not is_unknown(value or ""):
            labels[key] = text
            continue
        assumed = (value for pattern, value in _ASSUMED_VALUES if pattern.fullmatch(key.lower()))
        if template := next(assumed, ""):
            host = f"{service.lower().replace('_', '-')}.invalid"
            labels[key] = template.format(name=host, variable=text)
    return labels


def _data_mounts(service: Fields, volumes: Fields) -> Iterator[DataMount]:
    for target, (kind, source, is_read_only) in service.get("mounts", {}).items():
        if kind == "tmpfs":
            continue
        volume = volumes.get(source, {}) if kind != "bind" else {}
        yield DataMount(
            target=target,
            source=_resource_name(source, volume) if source and kind != "bind" else source,
            is_bind=kind == "bind",
            is_read_only=is_read_only,
            is_shared=kind == "cluster",
            file_system=volume.get("driver_opts", {}).get("type", ""),
        )


def _with_full_names_as_aliases(items: list[InventoryItem]) -> Iterator[InventoryItem]:
    """Let `shop_db` refer to the service `db`, because the stack's name may be `shop`."""
    services = [item.description for item in items]
    mentioned = {host for service in services for host, _ in mentioned_hosts(service)}
    mentioned |= {name for service in services for name in read_needs(service.labels)}
    mentioned |= {host for service in services for host in forward_auth_hosts(service)}
    mentioned -= {alias for service in services for alias in service.aliases}
    for item in items:
        service = item.description
        suffix = f"_{short(service.name, service.stack)}"
        full_names = sorted(host for host in mentioned if host.endswith(suffix))
        yield replace(item, description=replace(service, aliases=(*service.aliases, *full_names)))


def _undefined_middlewares(items: list[InventoryItem]) -> tuple[str, ...]:
    index = LabelIndex(ServiceLabels(item.name, item.description.labels) for item in items)
    used = index.middleware_users
    return tuple(sorted(name for name in used if name and not index.middleware_definers[name]))


def _middleware_stand_in(name: str) -> InventoryItem:
    """Return a service that defines the middleware, as Traefik's own stack usually does."""
    labels = {f"traefik.http.middlewares.{name}.compress": "true"}
    description = ServiceDescription(name=f"the definition of {name}", labels=labels)
    return InventoryItem(description=description, is_adoptable=False)


def _parse_env_file(text: str) -> dict[str, str | None]:
    lines = (line.strip().removeprefix("export ") for line in text.splitlines())
    pairs = (line.partition("=") for line in lines if not line.startswith("#"))
    # A line of a multi-line secret must not become a name, because names are printed.
    return {
        name: value.strip("\"'") if sign else None
        for name, sign, value in pairs
        if re.fullmatch(r"[\w.-]+", name)
    }


def _is_overlay(key: str, network: Fields) -> bool:
    is_built_in = _resource_name(key, network) in ("host", "bridge", "none")
    return not is_built_in and network.get("driver") in (None, "overlay")


def _resource_name(key: str, definition: Fields) -> str:
    return definition.get("name") or (key if definition.get("external") else _full_name(key))


def _full_name(name: str) -> str:
    return f"{UNKNOWN_STACK}_{name}"
