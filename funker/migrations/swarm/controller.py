"""Records the router's key and the options of `up`, which the first releases haven't stored."""

from __future__ import annotations

import os

from funker.backends.controller_settings import CONTROLLER_SETTINGS, without_defaults
from funker.backends.errors import MissingResource
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, Node, Service
from funker.backends.swarm.images.function_images import buildx_for
from funker.backends.swarm.install import saved_settings
from funker.backends.swarm.services import components
from funker.backends.swarm.services.components import BUILTIN_REGISTRY
from funker.backends.swarm.services.function_keys import ROUTER_LABEL
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    desired_replicas,
    variables_of,
)
from funker.backends.swarm.services.service_spec import CLIENT_SECRET
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.temporary_service import run_on_nodes, secret_reference
from funker.images import controller_image
from funker.progress_log import report_progress
from funker.protocol.key_files import CLIENT_FILE

#: Up to release 0.1.0-1, the router's and the client's secret have the same digest in this label.
_PAIR_LABEL = "funker.keys"
#: The field of the client key file that holds the router's public key.
_PUBLIC_KEY_FIELD = "ROUTER_PUBLIC"
#: The default placement constraints of those releases.
_ANYWHERE = ("node.platform.os==linux", "node.role==manager")


def old_keys(engine: Engine) -> list[Item]:
    """Return the pair of secrets, if one of them has a digest in place of the router's key."""
    pair = SwarmStore(engine).items("secret", _PAIR_LABEL)
    is_pair = len(pair) == 2 and pair[0].labels[_PAIR_LABEL] == pair[1].labels[_PAIR_LABEL]
    return pair if is_pair and not all(ROUTER_LABEL in each.labels for each in pair) else []


def label_keys(engine: Engine) -> None:
    """Label both secrets with the router's public key. Raises `MissingResource`."""
    pair = old_keys(engine)
    for client in (secret for secret in pair if secret.name == CLIENT_SECRET):
        report_progress("reading the keys that release 0.1.0 made")
        image = controller_image.pull_or_build(
            docker=engine.client, base=os.environ.get("FUNKER_BASE"), buildx=buildx_for(engine)
        )
        public = _router_key(engine, client, image.id)
        for secret in pair:
            set_secret_labels(engine, secret, {**secret.labels, ROUTER_LABEL: public})


def set_secret_labels(engine: Engine, item: Item, labels: dict[str, str]) -> None:
    api = engine.api
    secret = api.inspect_secret(item.id)
    url = api._url("/secrets/{0}/update", item.id)  # docker-py can't update a secret
    version = {"version": secret["Version"]["Index"]}
    spec = secret["Spec"] | {"Labels": labels}
    api._raise_for_status(api._post_json(url, data=spec, params=version))


def _router_key(engine: Engine, client: Item, image: str) -> str:
    """The API never returns a secret's content, so a container that mounts it prints the key."""
    secret = secret_reference(client.name, client.id)
    secret["File"]["Name"] = CLIENT_FILE
    container: ContainerSpec = {
        "Image": image,
        "Command": ["grep", f"^{_PUBLIC_KEY_FIELD}=", CLIENT_FILE],
        "Secrets": [secret],
    }
    local_node_id = str(engine.api.info()["Swarm"]["NodeID"])
    nodes: list[Node] = [{"ID": local_node_id}]
    labels = {STACK_LABEL: STACK}
    outputs = run_on_nodes(engine, "funker-first-keys", container, nodes, labels=labels)
    printed = outputs.get(local_node_id, "")
    field, _, public = printed.strip().partition("=")
    if field != _PUBLIC_KEY_FIELD:
        raise MissingResource(
            f"the secret {client.name} of release 0.1.0 couldn't be read: {printed or 'no output'}",
            hint="Run `funker up` again.",
        )
    return public


def store_options(engine: Engine) -> None:
    """Save the options of `funker up`, which only its services have up to release 0.2.0-1."""
    services = components.services_by_component(engine)
    variables = {
        name: value
        for service in services.values()
        for name, value in variables_of(service["Spec"]).items()
    }
    is_later = "FUNKER_TRUSTED_PROXIES" in variables or saved_settings.options(engine) is not None
    if is_later or not services:
        return
    options = {name: variables[name] for name in variables.keys() & CONTROLLER_SETTINGS.keys()}
    options.pop("FUNKER_STORE_FILE", None)  # `up` finds the secret
    options["FUNKER_GATEWAYS"] = variables.get("FUNKER_ROUTERS", "")
    for component, service in services.items():
        options |= _options_of(component, service)
    if "registry" in services and options.get("FUNKER_REGISTRY") in (None, BUILTIN_REGISTRY):
        options |= {"FUNKER_REGISTRY": "", "FUNKER_WITH_REGISTRY": "1"}
    saved_settings.save(engine, {"settings": without_defaults(options)})


def _options_of(component: str, service: Service) -> dict[str, str]:
    """Return the options that aren't in a component's variables."""
    spec, port = service["Spec"], str(components.published_port(service) or "")
    repository, _, digest = container_of(service)["Image"].partition("@")
    placement = next((each for each in constraints_of(spec)[:1] if each not in _ANYWHERE), "")
    match component:
        case "gateway":
            return {"FUNKER_HTTP": port}
        case "router":
            is_pinned = placement.startswith("node.id==") and not digest  # for its image
            return {"FUNKER_PUBLISH": port, "FUNKER_PLACEMENT": "" if is_pinned else placement}
        case "jobs" if components.keeps_jobs_in_database(spec):
            count = desired_replicas(spec) or 1
            replicas = str(count) if count > 1 else ""
            return {"FUNKER_JOBS_PLACEMENT": placement, "FUNKER_JOBS_REPLICAS": replicas}
        case "reconciler" if digest and "FUNKER_REGISTRY" not in variables_of(spec):
            registry, _, name = repository.rpartition("/")  # up to release 0.1.0-2
            return {"FUNKER_REGISTRY": registry if name == controller_image.NAME else ""}
    return {}
