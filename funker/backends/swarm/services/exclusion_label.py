"""Names the node labels that keep a function off a node without its image. Pure.

Their constraints are no settings of the function: readers of specs skip them. `node_exclusion`
labels the nodes.
"""

from __future__ import annotations

from funker.backends.swarm.engine.objects import Node, ServiceSpec
from funker.backends.swarm.services.home_label import is_home

#: Followed by the function's name and its image's short digest. `v1` is the format's version.
_PREFIX = "funker.no-image.v1."
_DIGEST_CHARS = 12


def label_of(function: ServiceSpec) -> str:
    digest = function["TaskTemplate"]["ContainerSpec"]["Image"].rpartition(":")[2]
    return f"{_PREFIX}{function['Name']}.{digest[:_DIGEST_CHARS]}"


def labels_on(node: Node) -> set[str]:
    return {name for name in node["Spec"].get("Labels") or {} if name.startswith(_PREFIX)}


def constraint_of(function: ServiceSpec) -> str:
    return f"node.labels.{label_of(function)}!=true"


def is_exclusion(value: object) -> bool:
    """Whether the value is the constraint of any function."""
    return isinstance(value, str) and value.startswith(f"node.labels.{_PREFIX}")


def is_automatic(value: object) -> bool:
    """Whether the value is a constraint for an image or a volume."""
    return is_exclusion(value) or is_home(value)
