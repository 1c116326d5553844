"""Names the node labels that keep a function off a node without its image or its data. Pure.

Their constraints are no settings of the function: readers of specs skip them. `node_exclusion`
labels the nodes without an image, and `volumes` those with a volume.
"""

from __future__ import annotations

from funker.backends.swarm.engine.objects import Node, ServiceSpec

#: Followed by the function's name and its image's short digest. `v1` is the format's version.
_PREFIX = "funker.no-image.v1."
_DIGEST_CHARS = 12
#: Followed by the key of a volume's record.
HOME_PREFIX = "funker.home.v1."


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
    return is_exclusion(value) or _is_home(value)


def home_constraints(spec: ServiceSpec) -> set[str]:
    constraints = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()
    return {text.replace(" ", "") for text in constraints if _is_home(text)}


def set_home_constraints(spec: ServiceSpec, constraints: set[str]) -> None:
    if constraints != home_constraints(spec):
        placement = spec["TaskTemplate"].get("Placement") or {}
        others = [text for text in placement.get("Constraints") or () if not _is_home(text)]
        spec["TaskTemplate"]["Placement"] = placement | {
            "Constraints": others + sorted(constraints)
        }


def _is_home(value: object) -> bool:
    return isinstance(value, str) and value.startswith(f"node.labels.{HOME_PREFIX}")
