"""Records in a node label which images of functions the node has pulled.

A manager's API doesn't show the images of other nodes. Whoever pulls an image adds it to the label.
The reconciler verifies the label periodically and when a node returns, and drops the images that
are gone, unused or unverifiable. It also drops an image for which the node rejects a task.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, TaskTemplate
from funker.backends.swarm.services import node_labels
from funker.backends.swarm.services.placement import eligible_nodes

#: The value is a comma-separated list of `entry_of`, oldest first. `v1` is the format's version.
LABEL = "funker.images.v1"
_DIGEST_CHARS = 12
#: Limits the label's size in a swarm without a reconciler.
_MAX_IMAGES = 4000
#: How long an unused image stays in the label. A deploy pulls its image before a service uses it.
UNUSED_GRACE_S = 120.0


def has_image(node: Node, image: str) -> bool:
    """Whether the node is known to have an image that is given by its digest."""
    return "@" in image and entry_of(image) in _digests(node["Spec"].get("Labels") or {})


def nodes_needing_image(template: TaskTemplate, nodes: Sequence[Node]) -> list[Node]:
    """Return the available nodes that should pull the template's image in advance.

    There are none in a swarm of one node, or for an image that no registry has.
    """
    if len(nodes) < 2 or "@" not in template["ContainerSpec"]["Image"]:
        return []
    return eligible_nodes(template, nodes)


def nodes_without_image(template: TaskTemplate, nodes: Sequence[Node]) -> list[Node]:
    """Return those of `nodes_needing_image` that aren't known to have the image."""
    image = template["ContainerSpec"]["Image"]
    return [node for node in nodes_needing_image(template, nodes) if not has_image(node, image)]


def add(engine: Engine, node_id: str, image: str) -> None:
    digest = entry_of(image)
    _update(engine, node_id, lambda digests: [*dict.fromkeys([*digests, digest])][-_MAX_IMAGES:])


def discard(engine: Engine, node_id: str, images: Iterable[str]) -> None:
    _discard(engine, node_id, set(map(entry_of, images)))


def keep_only(engine: Engine, node: Node, images: Iterable[str]) -> None:
    """Drop all other images, except those that were added since `node` was read."""
    _discard(engine, node["ID"], _other_entries(node, images))


class Expiry:
    """Drops from the labels the images that no function has used for `UNUSED_GRACE_S`."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: By node ID and entry, the monotonic time of the first check that found it unused.
        self._unused_since: dict[str, dict[str, float]] = {}

    def check(self, node: Node, used: Iterable[str], now: float) -> None:
        unused = _other_entries(node, used)
        known = self._unused_since.get(node["ID"], {})
        expired = {entry for entry in unused if now >= known.get(entry, now) + UNUSED_GRACE_S}
        _discard(self._engine, node["ID"], expired)
        self._unused_since[node["ID"]] = {
            entry: known.get(entry, now) for entry in unused - expired
        }


def _other_entries(node: Node, images: Iterable[str]) -> set[str]:
    return set(_digests(node["Spec"].get("Labels") or {})) - set(map(entry_of, images))


def _discard(engine: Engine, node_id: str, unwanted: set[str]) -> None:
    if unwanted:
        _update(engine, node_id, lambda digests: [text for text in digests if text not in unwanted])


def _update(engine: Engine, node_id: str, change: Callable[[list[str]], list[str]]) -> None:
    def relabel(labels: Mapping[str, str]) -> dict[str, str]:
        others = {name: value for name, value in labels.items() if name != LABEL}
        digests = change(_digests(labels))
        return {**others, LABEL: ",".join(digests)} if digests else others

    node_labels.update(engine, node_id, relabel)


def _digests(labels: Mapping[str, str]) -> list[str]:
    return labels.get(LABEL, "").replace(",", " ").split()


def entry_of(image: str) -> str:
    """Hash the whole reference: a node can't run a digest under a name that it hasn't pulled."""
    return hashlib.sha256(image.encode()).hexdigest()[:_DIGEST_CHARS]
