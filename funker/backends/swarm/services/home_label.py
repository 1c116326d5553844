"""Names the node labels that keep a function on the homes of its volumes. Pure.

`volumes` sets them. Their constraints are no settings of the function: readers of specs skip them.
"""

from __future__ import annotations

from funker.backends.swarm.engine.objects import ServiceSpec

#: Followed by the key of a volume's record.
HOME_PREFIX = "funker.home.v1."


def home_constraints(spec: ServiceSpec) -> set[str]:
    constraints = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()
    return {text.replace(" ", "") for text in constraints if is_home(text)}


def set_home_constraints(spec: ServiceSpec, constraints: set[str]) -> None:
    if constraints != home_constraints(spec):
        placement = spec["TaskTemplate"].get("Placement") or {}
        others = [text for text in placement.get("Constraints") or () if not is_home(text)]
        spec["TaskTemplate"]["Placement"] = placement | {
            "Constraints": others + sorted(constraints)
        }


def is_home(value: object) -> bool:
    return isinstance(value, str) and value.startswith(f"node.labels.{HOME_PREFIX}")
