"""Migrates the labels of the secrets that `funker up` created up to release 0.1.0-1.

Both secrets need the router's public key as a label, where they had a digest. The API never returns
a secret's content, so a container that mounts the secret prints the key.
"""

from __future__ import annotations

from collections.abc import Iterable

from funker.backends.errors import MissingResource
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, Node
from funker.backends.swarm.services.function_keys import ROUTER_LABEL
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backends.swarm.temporary_service import run_on_nodes, secret_reference
from funker.protocol.key_files import CLIENT_FILE

#: The label up to release 0.1.0-1, with the same digest on both secrets.
_PAIR_LABEL = "funker.keys"
#: The field of the client key file that holds the router's public key.
_PUBLIC_KEY_FIELD = "ROUTER_PUBLIC"


def needs_migration(pair: Iterable[Item]) -> bool:
    """Whether both secrets have the same digest, and no public key."""
    labels = [secret.labels for secret in pair]
    digests = {secret_labels.get(_PAIR_LABEL) for secret_labels in labels}
    return (
        len(digests) == 1
        and None not in digests
        and not any(ROUTER_LABEL in secret_labels for secret_labels in labels)
    )


def label(engine: Engine, client: Item, router: Item, image: str) -> None:
    """Label both secrets with the router's public key.

    This engine's node must have `image` or be able to pull it. Raises `MissingResource` if the
    container can't read the key.
    """
    public = _router_key(engine, client, image)
    for item in (client, router):
        api = engine.api
        secret = api.inspect_secret(item.id)
        spec = secret["Spec"] | {"Labels": {**item.labels, ROUTER_LABEL: public}}
        url = api._url("/secrets/{0}/update", item.id)  # docker-py can't update a secret
        version = {"version": secret["Version"]["Index"]}
        api._raise_for_status(api._post_json(url, data=spec, params=version))


def _router_key(engine: Engine, client: Item, image: str) -> str:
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
