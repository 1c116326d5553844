"""Records the router's key and the registry, which the first releases haven't stored."""

from __future__ import annotations

import os

from funker.backends.errors import MissingResource
from funker.backends.labelled_store import Item
from funker.backends.swarm.control_plane import saved_settings
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, Node
from funker.backends.swarm.images import buildx_for
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_keys import ROUTER_LABEL
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backends.swarm.services.service_reader import container_of, variables_of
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


def store_registry(engine: Engine) -> None:
    """Derive the registry from the image: FUNKER_REGISTRY is missing up to release 0.1.0-2."""
    reconciler = components.services_by_component(engine).get("reconciler")
    if reconciler is None or "FUNKER_REGISTRY" in variables_of(reconciler["Spec"]):
        return
    name, _, digest = str(container_of(reconciler)["Image"]).partition("@")
    registry = name.removesuffix(f"/{controller_image.NAME}")
    if digest and registry != name:
        settings = saved_settings.load(engine).get("settings", {})
        saved_settings.save(engine, {"settings": {**settings, "FUNKER_REGISTRY": registry}})
