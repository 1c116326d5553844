"""Parses a service's `traefik.*` labels into a tree, as Traefik does. Pure.

Traefik merges parts that differ only in case, even names: `routers.Wiki.rule` and
`routers.wiki.middlewares` describe one router. The spelling that sorts first is its name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

#: The spellings that Go's `strconv.ParseBool` accepts.
BOOLEANS = {
    **dict.fromkeys(("1", "t", "T", "true", "True", "TRUE"), True),
    **dict.fromkeys(("0", "f", "F", "false", "False", "FALSE"), False),
}
_MAX_DEPTH = 32  # bounds recursion. The rest of a deeper label stays in one part, with its dots


@dataclass(slots=True, eq=False)
class LabelNode:
    """One part of a label's name. An index like `[0]` is a part of its own."""

    name: str = ""
    #: The label's name up to this part, for messages.
    label: str = ""
    value: str = ""
    #: By lowercase name.
    children: dict[str, LabelNode] = field(default_factory=dict)

    def __iter__(self) -> Iterator[LabelNode]:
        return iter(self.children.values())

    def find(self, path: str) -> LabelNode | None:
        """Return the descendant at a lowercase path like `loadbalancer.server`."""
        node = self
        for part in path.split("."):
            if part not in node.children:
                return None
            node = node.children[part]
        return node

    def below(self, path: str) -> list[LabelNode]:
        """Return the children of a descendant, if it exists."""
        return list(self.find(path) or ())

    def text(self, path: str) -> str:
        """Return the value of a descendant, or an empty string."""
        node = self.find(path)
        return node.value if node else ""

    def names(self, path: str) -> list[str]:
        """Return the items of a descendant's comma-separated value."""
        return split_list(self.text(path))


def parse_labels(labels: Mapping[str, str]) -> LabelNode:
    """Return the node `traefik`. Malformed names are kept, for validation to report."""
    root = LabelNode("traefik", "traefik")
    for label in sorted(name for name in labels if name[:8].lower() == "traefik."):
        node = root
        for part in _split_name(label[8:]):
            key = part.lower()
            if key not in node.children:
                separator = "" if is_index(part) else "."
                node.children[key] = LabelNode(part, node.label + separator + part)
            node = node.children[key]
        node.value = labels[label]
    return root


def split_list(value: str) -> list[str]:
    return [item.strip() for item in value.split(",")] if value else []


def is_index(part: str) -> bool:
    return part.startswith("[") and part.endswith("]")


def _split_name(name: str) -> Iterator[str]:
    for part in name.split(".", _MAX_DEPTH):
        bracket = part.find("[")
        if bracket > 0 and part.endswith("]"):
            yield part[:bracket]
            yield part[bracket:]
        else:
            yield part
