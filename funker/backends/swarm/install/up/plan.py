"""Decides what `funker up` makes of a swarm's controller. Pure.

`plan_settings` rejects bad options before any image is built. `plan_stack` needs the images.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

from funker import packaged
from funker.backends.controller_config import ControllerConfig
from funker.backends.controller_plan import OptionsPlan, StoredSecret, plan_options
from funker.backends.controller_settings import (
    CONTROLLER_SETTINGS,
    HIDDEN,
    OFF,
    SECRETS,
    SecretFile,
)
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.objects import EngineInfo, Network, Node, Service, ServiceSpec
from funker.backends.swarm.install import compose, proxy_networks, secrets
from funker.backends.swarm.install.address import homes
from funker.backends.swarm.install.backup_service import PLACEMENT
from funker.backends.swarm.install.service_writer import plan_change
from funker.backends.swarm.install.stack_images import StackImages
from funker.backends.swarm.install.up import host, https_nodes
from funker.backends.swarm.services import components, placement
from funker.backends.swarm.services.network import NETWORK, STACK, check_subnet, find_network
from funker.backends.swarm.services.service_reader import constraints_of
from funker.spec import FunctionSpec, SpecError
from funker.spec.parse.values import parse_address

#: The override file that each setting adds to compose.yaml.
_OVERRIDE_FILES = {
    "FUNKER_PUBLISH": "compose.publish.yaml",
    "FUNKER_HTTP": "compose.http.yaml",
    "FUNKER_HTTPS": "compose.https.yaml",
}
_SECRETS_DIRECTORY = PurePosixPath("/run/secrets")


@dataclass(frozen=True, kw_only=True)
class SwarmState:
    """The swarm before `funker up`."""

    info: EngineInfo
    #: The path of this engine's socket on its host.
    socket: str
    #: Only the controller's.
    services: Sequence[Service]
    nodes: Sequence[Node]
    networks: Sequence[Network]
    #: Newest first.
    secrets: Sequence[Item]

    @property
    def by_component(self) -> dict[str, Service]:
        return {components.component_of(service): service for service in self.services}

    @property
    def store_secret(self) -> Item | None:
        return next((item for item in self.secrets if item.name == secrets.STORE_SECRET), None)


@dataclass(frozen=True, kw_only=True)
class Plan:
    options: OptionsPlan
    state: SwarmState
    #: The merged and interpolated stack files, with the options' secrets.
    stack: compose.File
    proxy_network_ids: Sequence[str]
    #: Explains why the controller is pinned to one node, if it is.
    warning: str
    #: The nodes that serve HTTPS. Empty without HTTPS.
    https_nodes: Sequence[Node] = ()

    @property
    def settings(self) -> dict[str, str]:
        """The settings to save. With Caddy's exact image, the next `up` doesn't upgrade that."""
        caddy = self.stack["services"].get("caddy")
        image = {"FUNKER_CADDY_IMAGE": caddy["image"]} if caddy else {}
        return {**self.options.config.settings, **image}

    @property
    def shares_certificates(self) -> bool:
        return components.CADDY_SYNC in self.stack["services"]

    @property
    def has_new_https_nodes(self) -> bool:
        current = {node["ID"] for node in homes.HTTPS_NODE.nodes(self.state.nodes)}
        return self.shares_certificates and current != {node["ID"] for node in self.https_nodes}

    @property
    def specs(self) -> dict[str, ServiceSpec]:
        """The desired specs by component, without the IDs of networks and secrets."""
        return compose.specs_by_component(self.stack, STACK)

    @property
    def obsolete_services(self) -> list[Service]:
        """The services for HTTPS that are no longer needed. Certificates stay in their volumes."""
        return [
            service
            for component, service in self.state.by_component.items()
            if component in components.HTTPS_COMPONENTS and component not in self.stack["services"]
        ]

    def specs_with_ids(self, ids: compose.ResourceIds) -> list[ServiceSpec]:
        return [
            proxy_networks.attached(spec, self.proxy_network_ids)
            for spec in compose.service_specs(self.stack, STACK, ids)
        ]

    def describe(self, registry: compose.File | None) -> Iterator[str]:
        """Yield the steps. `registry` is the built-in registry's stack. Raises `BackendError`."""
        config, state = self.options.config, self.state
        network_ids = {}
        new_networks = []
        for stack in filter(None, (registry, self.stack)):
            for key, declared in stack["networks"].items():
                network = find_network(state.networks, declared["name"])
                network_ids[key] = network["Id"] if network else ""
                new_networks += [] if network else [declared["name"]]
        if network := find_network(state.networks, NETWORK):
            check_subnet(network, config.required_subnet)
        secret_ids = defaultdict(str, {item.name: item.id for item in state.secrets})
        keys = [*secrets.KEY_SECRETS, *([secrets.SYNC_SECRET] if self.shares_certificates else [])]
        missing_keys = [name for name in keys if name not in secret_ids]
        ids = compose.ResourceIds(networks=network_ids, secrets=secret_ids)
        specs = compose.service_specs(registry, STACK, ids) if registry else []
        specs += self.specs_with_ids(ids)

        yield from self.options.describe(self.settings)
        yield from (f"create the network {name}" for name in new_networks)
        yield from (f"create the secret {name}" for name in missing_keys)
        if config.store_url and (config.move_jobs or not state.store_secret):
            yield "store the job store's URL"
        if self.has_new_https_nodes:
            yield f"serve HTTPS on {https_nodes.names(self.https_nodes)}"
        for spec in specs:
            service = state.by_component.get(components.component_of({"Spec": spec}))
            if service is None:
                yield f"create the service {spec['Name']}"
            elif difference := plan_change(service, spec)[1]:
                yield f"update the service {spec['Name']} ({difference})"
        for service in self.obsolete_services:
            yield f"remove the service {service['Spec']['Name']}"


def plan_settings(
    config: ControllerConfig, state: SwarmState, backup_key: Callable[[], str]
) -> OptionsPlan:
    """Complete the settings, and plan the secrets and tests. Raises `FunkerError`."""
    settings = dict(config.settings)
    if (http := settings.pop("FUNKER_HTTP", OFF)) != OFF:
        settings["FUNKER_HTTP"] = _gateway_port(http)
    settings.pop(proxy_networks.SETTING, None)
    if names := proxy_networks_of(config, state).names:
        settings[proxy_networks.SETTING] = " ".join(names)
    if config.backups and isinstance(config.backups.destination, Path):
        settings.setdefault(PLACEMENT, f"node.hostname=={state.info['Name']}")
    if config.store_url:
        secrets.check_store_url(config.store_url, None if config.move_jobs else state.store_secret)
    stored = {
        name: [
            StoredSecret(item.name, item.labels[file.label])
            for item in state.secrets
            if file.label in item.labels
        ]
        for name, file in SECRETS.items()
    }
    return plan_options(replace(config, settings=settings), stored, _secret_name, backup_key)


def proxy_networks_of(config: ControllerConfig, state: SwarmState) -> proxy_networks.Resolved:
    return proxy_networks.resolve(
        state.networks, given=config.new_proxy_networks, saved=config.kept_proxy_networks
    )


def inherited_options(options: OptionsPlan, state: SwarmState) -> list[str]:
    """Return the options that stay from an earlier `up`, as they are typed, without secrets."""
    config = options.config
    values = {name: value for name, value in config.settings.items() if config.previous.get(name)}
    values |= {name: HIDDEN for name, secret in options.secrets.items() if secret.after}
    if config.image:
        values["FUNKER_IMAGE"] = config.image
    if state.store_secret and config.store_url is None:
        values["FUNKER_STORE"] = HIDDEN
    return [
        row.as_typed(values[name])
        for name, row in CONTROLLER_SETTINGS.items()
        if name in values and name not in config.given
    ]


def plan_stack(options: OptionsPlan, state: SwarmState, images: StackImages) -> Plan:
    """Raises `BackendError` if no node can get the controller's image."""
    config = options.config
    pinning = _pinning(images.controller, state)
    variables = {
        "FUNKER_DOCKER_SOCKET": state.socket,
        "FUNKER_PLACEMENT": pinning.node and f"node.id=={pinning.node}",
        **config.settings,
        "FUNKER_IMAGE": images.controller,
        "FUNKER_CADDY_IMAGE": images.caddy,
    }
    if "FUNKER_WITH_REGISTRY" in variables:
        variables["FUNKER_REGISTRY"] = components.BUILTIN_REGISTRY
    files = ["compose.yaml", *(file for name, file in _OVERRIDE_FILES.items() if name in variables)]
    if variables.keys() >= {"FUNKER_HTTPS", "FUNKER_HTTPS_NODES"}:
        files.append("compose.https-nodes.yaml")
    # Only a move can leave PostgreSQL: otherwise the secret takes precedence over the variable.
    leaves_database = config.move_jobs and config.store_url == ""
    if config.store_url or (state.store_secret and not leaves_database):
        files.append("compose.postgresql.yaml")
        variables["FUNKER_JOBS_NODES"] = variables["FUNKER_PLACEMENT"] or "node.platform.os==linux"
    stack = compose.load([packaged.text(name) for name in files], variables)
    for secret in options.secrets.values():
        if secret.after and (service := stack["services"].get(secret.file.component)):
            target = secret.file.target.format(secret.after.name)
            path = _SECRETS_DIRECTORY / target
            service["secrets"].append({"source": secret.after.name, "target": target})
            location = path.parent if secret.file.is_in_directory else path
            service["environment"][secret.file.variable] = str(location)
    # Here, because `docker stack deploy` can't nest defaults. Other nodes lack a pinned image.
    if (anchors := variables.get("FUNKER_ANCHOR_PLACEMENT")) and not pinning.node:
        stack["services"]["anchor"]["deploy"]["placement"]["constraints"] = [anchors]
    # A constraint, because `Platforms` would leave a pending anchor task on each other node.
    if constraint := placement.architecture_constraint(images.platform, state.info):
        for component, service in stack["services"].items():
            if component != "caddy":
                service["deploy"]["placement"]["constraints"].append(constraint)
    if host.has_selinux(state.info, state.services):
        for component in host.SELINUX_OPTIONS.keys() & stack["services"].keys():
            stack["services"][component]["security_opt"] = [host.SELINUX_OPTIONS[component]]
    caddy_nodes = _place_caddy(stack, state) if "caddy" in stack["services"] else []
    return Plan(
        options=options,
        state=state,
        stack=stack if images.rotates_logs else compose.without_logging(stack),
        proxy_network_ids=proxy_networks_of(config, state).ids,
        warning=pinning.warning,
        https_nodes=caddy_nodes,
    )


def _place_caddy(stack: compose.File, state: SwarmState) -> list[Node]:
    """Return `Plan.https_nodes`. Raises `NoNodeFits`."""
    specs = compose.specs_by_component(stack, STACK)
    return https_nodes.choose(
        int(stack["services"]["caddy"]["deploy"]["replicas"]),
        # `caddy-sync` has Caddy's constraints, and those of the controller's image.
        allowed=homes.allowed_nodes(specs.get(components.CADDY_SYNC, specs["caddy"]), state.nodes),
        nodes=state.nodes,
        local_node_id=state.info["Swarm"]["NodeID"],
    )


def _gateway_port(http: str) -> str:
    address, port = parse_address(http, field="http")
    if address:
        raise SpecError(
            "http",
            f"a swarm's gateway takes a port, not the address {address}",
            hint=f"Give `--http {port}`.",
        )
    return str(port)


def _secret_name(file: SecretFile, content: bytes) -> str:
    # scrypt slows down brute-forcing a password from the name.
    digest = hashlib.scrypt(content, salt=file.label.encode(), n=2**14, r=8, p=1).hex()
    return f"{file.label.replace('.', '-')}-{digest[:12]}"


def _pinning(image: str, state: SwarmState) -> placement.Placement:
    local_node_id = state.info["Swarm"]["NodeID"]
    pinned = any(
        f"node.id=={local_node_id}" in constraints_of(service["Spec"]) for service in state.services
    )
    spec = FunctionSpec(name="controller", image=image)
    return placement.place(spec, state.nodes, builder=local_node_id, pinned=pinned)
