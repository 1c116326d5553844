"""Resolves what a function spec refers to: its image, networks, secrets, configs and nodes."""

from __future__ import annotations

import difflib
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import docker.errors
from docker import utils

from funker.backends.errors import ImageMissing, MissingResource, NetworkUnusable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import (
    EngineInfo,
    ImageConfig,
    ImageDetails,
    Network,
    Service,
    ServiceSpec,
)
from funker.backends.swarm.services import function_keys, placement
from funker.backends.swarm.services.function_keys import ROUTER_LABEL
from funker.backends.swarm.services.network import (
    NETWORK,
    SEPARATE_NETWORKS,
    ensure_network,
    find_network,
)
from funker.backends.swarm.services.service_reader import constraints_of, container_of
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import CLIENT_SECRET
from funker.backends.swarm.services.store import SETTINGS_LABEL, SwarmStore
from funker.images.dockerfiles.runtime_dockerfile import unprivileged_user
from funker.protocol.key_files import CLIENT_FILE
from funker.spec import FunctionSpec, Secret

#: The base image for users' Dockerfiles. Every engine that has built a function has it.
RUNTIME_IMAGE = "funker-python:latest"
#: The first API version that supports `NoNewPrivileges` for services (Docker 25).
_NO_NEW_PRIVILEGES_MIN_API = "1.44"


@dataclass(frozen=True, slots=True)
class ResolvedSpec:
    """A function spec completed with defaults and its key, and the swarm IDs that it refers to."""

    spec: FunctionSpec
    swarm: SwarmContext
    warnings: tuple[str, ...]


def resolve_references(
    engine: Engine,
    spec: FunctionSpec,
    info: EngineInfo,
    before: Service | None,
    *,
    subnet: str | None,
    removed_networks: Collection[str] = (),
) -> ResolvedSpec:
    """Resolve everything that the function's service needs. Creates the `funker` network if needed.

    `before` is the current service. `removed_networks` are IDs that the engine still lists.
    """
    api = engine.api
    spec = _with_image(engine, spec)
    store = SwarmStore(engine)
    listed = {item.name: item for item in store.items("secret")}
    secrets = {name: item.id for name, item in listed.items()}
    keyed_spec = with_key(spec, secrets)
    configs = {item.name: item.id for item in store.items("config")} if spec.configs else {}
    for secret in spec.secrets:
        _require("secret", secret.source, secrets)
    for config in spec.configs:
        _require("config", config.source, configs)
    builder = str(info["Swarm"]["NodeID"])
    nodes = api.nodes()
    pinned = before is not None and f"node.id=={builder}" in constraints_of(before["Spec"])
    pinning = placement.place(spec, nodes, builder=builder, pinned=pinned)
    # Create the network only after all other checks have passed.
    networks = _networks(engine, spec, subnet=subnet, removed_networks=removed_networks)
    key = ""
    if keyed_spec != spec and (router := listed[CLIENT_SECRET].labels.get(ROUTER_LABEL)):
        keys = function_keys.ensure(engine, spec.name, router)
        newest = keys[0]
        key = function_keys.label(keys)
        secrets[newest.name] = newest.id
        keyed_spec = with_key(spec, secrets, newest.name)
    swarm = SwarmContext(
        networks=networks,
        secrets=secrets,
        configs=configs,
        node=pinning.node,
        key=key,
        supports_no_new_privileges=utils.version_gte(api.api_version, _NO_NEW_PRIVILEGES_MIN_API),
    )
    return ResolvedSpec(keyed_spec, swarm, (pinning.warning,) if pinning.warning else ())


def check_references(engine: Engine, spec: FunctionSpec, info: EngineInfo) -> None:
    """Raise what `resolve_references` would raise for a new function, without creating anything."""
    spec = _with_image(engine, spec)
    store = SwarmStore(engine)
    for secret in spec.secrets:
        _require("secret", secret.source, {item.name: item for item in store.items("secret")})
    for config in spec.configs:
        _require("config", config.source, {item.name: item for item in store.items("config")})
    placement.place(spec, engine.api.nodes(), builder=str(info["Swarm"]["NodeID"]), pinned=False)
    _user_networks(engine, spec, removed_networks=())


def relay_image(engine: Engine, service: Service | None) -> str:
    """Return an image on this engine that can run a relay."""
    function_image = str(container_of(service).get("Image") or "") if service else ""
    for image in (RUNTIME_IMAGE, function_image):
        if image and _inspect_image(engine, image):
            return image
    if "@" in function_image:
        try:
            engine.client.images.pull(function_image)
        except docker.errors.APIError as exc:
            raise ImageMissing(
                f"{engine.host} can't pull {function_image}: {exc.explanation}",
                hint="Log in to the registry (`docker login`).",
            ) from exc
        return function_image
    raise ImageMissing(
        f"{engine.host} has no image that can run a relay to functions",
        hint="Build a function there (`funker build PATH`), which also builds such an image.",
    )


def image_config(engine: Engine, spec: ServiceSpec) -> ImageConfig:
    """Return the config of a service's image, or an empty mapping if this engine lacks it."""
    return _inspect_image(engine, container_of({"Spec": spec})["Image"]).get("Config") or {}


def _with_user(spec: FunctionSpec, image_user: str) -> FunctionSpec:
    """Default the spec's user to the image's, or to an unprivileged one for root or unknown."""
    return spec.changed(user=spec.user or unprivileged_user(image_user))


def _with_image(engine: Engine, spec: FunctionSpec) -> FunctionSpec:
    if not (image := _inspect_image(engine, spec.image)):
        if "@" in spec.image:
            return _with_user(spec, "")  # the nodes pull the image
        raise ImageMissing(
            f"{engine.host} has no image {spec.image_name or spec.image}",
            hint="Build it there: `funker build PATH`.",
        )
    config = image.get("Config") or {}
    spec = _with_user(spec, config.get("User") or "")
    if not spec.platform:
        spec = spec.changed(platform=f"{image['Os']}/{image['Architecture']}")
    return spec


def with_key(
    spec: FunctionSpec, secrets: Collection[str], source: str = CLIENT_SECRET
) -> FunctionSpec:
    """Mount the secret `source` as the key, unless the user chose another key or direct calls."""
    if CLIENT_SECRET not in secrets or spec.env.get("FUNKER_ROUTER") == "direct":
        return spec
    if any(secret.target in (CLIENT_SECRET, CLIENT_FILE) for secret in spec.secrets):
        return spec
    # With the API's default mode, only root could read the key.
    key = Secret(source=source, target=CLIENT_SECRET, mode=0o444)
    return spec.changed(secrets=(*spec.secrets, key))


def has_client_key(engine: Engine) -> bool:
    candidates = engine.api.secrets(filters={"name": CLIENT_SECRET})
    return any(secret["Spec"]["Name"] == CLIENT_SECRET for secret in candidates)


def ensure_function_network(
    engine: Engine, *, subnet: str | None, removed_networks: Collection[str] = ()
) -> str:
    """Like `ensure_network`, with the MTU of the last `funker up`, which outlives `funker down`."""
    configs = SwarmStore(engine).items("config", SETTINGS_LABEL)
    settings = json.loads(configs[0].content).get("settings", {}) if configs else {}
    mtu = int(settings.get("FUNKER_MTU", 0))
    return ensure_network(engine, subnet=subnet, removed_networks=removed_networks, mtu=mtu)


def _networks(
    engine: Engine,
    spec: FunctionSpec,
    *,
    subnet: str | None,
    removed_networks: Collection[str],
) -> dict[str, str]:
    funker_network = ensure_function_network(
        engine, subnet=subnet, removed_networks=removed_networks
    )
    return {
        NETWORK: funker_network,
        **_user_networks(engine, spec, removed_networks=removed_networks),
    }


def _user_networks(
    engine: Engine, spec: FunctionSpec, *, removed_networks: Collection[str]
) -> dict[str, str]:
    """Return the IDs of the networks that the spec names, by name."""
    network_ids = {}
    listed: Sequence[Network] = engine.api.networks() if spec.networks else []
    existing = [network for network in listed if network["Id"] not in removed_networks]
    usable = {network["Name"]: network for network in existing if network["Scope"] == "swarm"}
    for name in sorted({network.name for network in spec.networks} - {NETWORK}):
        network = find_network(existing, name)
        if network is None:
            _require("network", name, usable)
        elif network["Name"] in SEPARATE_NETWORKS:
            raise NetworkUnusable(
                f"the network {name} is only for private web apps, which join it by themselves",
                hint="Leave it out. To reach such an app, call it through the gateway.",
            )
        elif network.get("Scope") != "swarm":
            raise NetworkUnusable(
                f"the network {name} is local to a node ({network.get('Driver')})",
                hint=f"Make it an overlay: `docker network create -d overlay {name}`.",
            )
        else:
            network_ids[name] = str(network["Id"])
    return network_ids


def _require(kind: str, name: str, existing: Mapping[str, Any]) -> None:
    if name in existing:
        return
    close = difflib.get_close_matches(name, existing, n=3)
    if close:
        hint = f"Did you mean {' or '.join(close)}?"
    elif kind == "network":
        hint = f"`docker network create -d overlay {name}` makes one."
    else:
        hint = f"`docker {kind} create {name} FILE` makes one."
    raise MissingResource(f"the swarm has no {kind} {name}", hint=hint)


def _inspect_image(engine: Engine, image: str) -> ImageDetails:
    """Return the result of inspecting an image, or an empty dict if this engine lacks the image."""
    try:
        details: ImageDetails = engine.api.inspect_image(image)
    except docker.errors.NotFound:
        return {}
    return details
