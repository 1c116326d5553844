"""Determines which nodes can run a function, and whether they can get its image. Pure.

`place` ignores whether a node is currently down or drained, so that the same function spec always
results in the same service.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from funker.backends.errors import ImageMissing, NoNodeFits
from funker.backends.swarm.engine.objects import (
    EngineInfo,
    Node,
    Platform,
    ServiceSpec,
    TaskTemplate,
)
from funker.backends.swarm.services.exclusion_label import is_exclusion
from funker.spec import FunctionSpec
from funker.spec.labels import UNPUSHED_LABEL

#: The error hint for an image that exists on only one node.
REGISTRY_HINT = (
    "Give a registry that all nodes reach: `--registry HOST[:PORT]`; or have the swarm run one: "
    "`funker up --with-registry`."
)
_NANO_CPUS_PER_CPU = 1_000_000_000

#: Maps the kernel's architecture names to Docker's.
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armhf": "arm"}


@dataclass(frozen=True, slots=True)
class Placement:
    """`node` is the ID of the node to pin the function to, or empty if it needs no pinning."""

    node: str = ""
    warning: str = ""


def place(spec: FunctionSpec, nodes: Sequence[Node], *, builder: str, pinned: bool) -> Placement:
    """Decide whether to pin the function to the only node that has its image.

    `builder` is the ID of that node. `pinned` is whether the function is already pinned to it.
    """
    eligible = [node for node in nodes if fits(spec, node)]
    if not eligible:
        requirements = [*spec.constraints, *([spec.platform] if spec.platform else [])]
        raise NoNodeFits(
            f"no node of the swarm is {' and '.join(requirements) or 'there'}",
            hint="Compare with `docker node inspect NODE`; node labels are set with "
            "`docker node update --label-add NAME=VALUE NODE`.",
        )
    if "@" in spec.image or (len(eligible) == 1 and eligible[0]["ID"] == builder and not pinned):
        return Placement()
    names = ", ".join(sorted(hostname(node) for node in eligible))
    builder_name = next((hostname(node) for node in nodes if node["ID"] == builder), builder)
    if builder not in {node["ID"] for node in eligible}:
        raise ImageMissing(
            f"the image is on {builder_name} alone, and {spec.name} may only run on {names}",
            hint=REGISTRY_HINT,
        )
    if len(eligible) == 1:
        return Placement(node=builder)
    remedy = "with --registry, or after `funker up --with-registry`"
    if UNPUSHED_LABEL in spec.labels:
        remedy = "the push has failed, and after a deploy with a working registry"
    return Placement(
        node=builder,
        warning=f"{spec.name} runs on {builder_name} only, which has its image; "
        f"{remedy}, it could run on {names}",
    )


def architecture_constraint(platform: str, builder: EngineInfo) -> str:
    """Return the constraint for the nodes that can run an image for `platform`, like `linux/arm64`.

    Empty unless that is the builder's own platform. Constraints need the kernel's name for it.
    """
    architecture = builder.get("Architecture", "")
    is_native = bool(platform) and (
        _normalize_architecture(platform.split("/")[1]) == _normalize_architecture(architecture)
    )
    return f"node.platform.arch=={architecture}" if is_native else ""


def fits(spec: FunctionSpec, node: Node) -> bool:
    if spec.platform:
        system, architecture, *_ = spec.platform.split("/")
        if not _matches_platform({"OS": system, "Architecture": architecture}, node):
            return False
    return all(_satisfies(constraint, node) for constraint in spec.constraints)


def eligible_nodes(template: TaskTemplate, nodes: Sequence[Node]) -> list[Node]:
    """Return the nodes that are available and satisfy the task template's placement."""
    return [node for node in matching_nodes(template, nodes) if node_state(node) == "ready"]


def why_no_node(template: TaskTemplate, nodes: Sequence[Node]) -> str:
    """Return why no node accepts a task of the template now, or ""."""
    if not nodes or eligible_nodes(template, nodes):
        return ""
    if not (matching := matching_nodes(template, nodes)):
        return "no node satisfies its placement constraints"
    states = ", ".join(sorted(f"{hostname(node)}: {node_state(node)}" for node in matching)[:3])
    return f"no node that may run it is available ({states})"


def matching_nodes(template: TaskTemplate, nodes: Iterable[Node]) -> list[Node]:
    """Return the nodes that satisfy the task template's placement, available or not."""
    placement = template.get("Placement") or {}
    platforms = placement.get("Platforms") or []
    return [
        node
        for node in nodes
        if all(_satisfies(constraint, node) for constraint in placement.get("Constraints") or [])
        and (not platforms or any(_matches_platform(platform, node) for platform in platforms))
    ]


def add_constraint(spec: ServiceSpec, constraint: str) -> None:
    """Add a placement constraint to the spec, unless it has that one."""
    placement = spec["TaskTemplate"].get("Placement") or {}
    constraints = [*dict.fromkeys([*(placement.get("Constraints") or []), constraint])]
    spec["TaskTemplate"]["Placement"] = {**placement, "Constraints": constraints}


def cores(template: TaskTemplate, nodes: Sequence[Node]) -> int:
    """Return the total CPU cores of the nodes that can run this task template, at least 1."""
    descriptions = (node.get("Description") or {} for node in eligible_nodes(template, nodes))
    counts = (
        int((description.get("Resources") or {}).get("NanoCPUs") or 0)
        for description in descriptions
    )
    return max(1, sum(count // _NANO_CPUS_PER_CPU for count in counts))


def node_state(node: Node) -> str:
    """Return `ready`, or why the node accepts no tasks, such as `down`, `drain` or `pause`."""
    state = str((node.get("Status") or {}).get("State") or "unknown")
    availability = str(node["Spec"].get("Availability") or "active")
    return state if state != "ready" or availability == "active" else availability


def is_down(node: Node) -> bool:
    return (node.get("Status") or {}).get("State") == "down"


def _matches_platform(platform: Platform, node: Node) -> bool:
    actual = (node.get("Description") or {}).get("Platform") or {}
    system = platform.get("OS")
    architecture = platform.get("Architecture")
    return (not system or not actual.get("OS") or system == actual["OS"]) and (
        not architecture
        or not actual.get("Architecture")
        or _normalize_architecture(architecture) == _normalize_architecture(actual["Architecture"])
    )


def _satisfies(constraint: str, node: Node) -> bool:
    if is_exclusion(constraint):
        return True  # an excluded node should still get the image
    match = re.fullmatch(r"\s*(\S+?)\s*(==|!=)\s*(.+?)\s*", constraint)
    if match is None:
        return True  # the swarm's scheduler reports the invalid constraint
    key, operator, expected = match.groups()
    actual = _node_attribute(key, node)
    if actual is None:
        return True
    return (actual.lower() == expected.lower()) == (operator == "==")


def _node_attribute(key: str, node: Node) -> str | None:
    """Return the node attribute for a constraint's key, or None if only the scheduler has it."""
    spec = node.get("Spec") or {}
    description = node.get("Description") or {}
    lowered = key.lower()
    if lowered.startswith("node.labels."):
        return str((spec.get("Labels") or {}).get(key[len("node.labels.") :], ""))
    if lowered.startswith("engine.labels."):
        labels = (description.get("Engine") or {}).get("Labels") or {}
        return str(labels.get(key[len("engine.labels.") :], ""))
    attributes = {
        "node.id": node.get("ID"),
        "node.hostname": description.get("Hostname"),
        "node.role": spec.get("Role"),
        "node.platform.arch": (description.get("Platform") or {}).get("Architecture"),
    }
    return attributes.get(lowered)


def engine_version(node: Node) -> tuple[int, ...]:
    """Return up to three numbers. Empty if the node hasn't reported its engine."""
    engine = (node.get("Description") or {}).get("Engine") or {}
    return tuple(int(number) for number in re.findall(r"\d+", engine.get("EngineVersion", ""))[:3])


def hostname(node: Node) -> str:
    return str((node.get("Description") or {}).get("Hostname") or node["ID"])


def _normalize_architecture(architecture: str) -> str:
    return _ARCHITECTURES.get(architecture, architecture)


def require_available(node: Node) -> None:
    if (state := node_state(node)) != "ready":
        name = hostname(node)
        activate = f"Run `docker node update --availability active {name}` first."
        hint = activate if state in ("drain", "pause") else "Try again when it is back."
        raise NoNodeFits(f"{name} takes no tasks ({state})", hint=hint)
