"""The names by which functions of an environment with a suffix call each other, as a label. Pure.

`cart-staging` has the code of `cart`. A call to `price` from there means `price-staging`, and the
label tells the router so. A new label restarts nothing.
"""

from __future__ import annotations

import functools
import json
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from funker.names.environments import Environment
from funker.protocol.key_permissions import Key, covers

#: Looks like a user's label: earlier releases keep such labels.
LABEL = "io.funker.environment"
#: Also such a label: the function's project and environment, like `shop/staging`.
PROJECT_LABEL = "io.funker.project"


class OwnNames(NamedTuple):
    """The content of the label."""

    project: str
    environment: str
    suffix: str
    #: Names in funker.yaml that mean the environment's own functions.
    names: tuple[str, ...]
    #: Names in funker.yaml that mean production's functions.
    shared: tuple[str, ...] = ()
    #: The branch of a preview. Empty: the environment is none.
    branch: str = ""
    #: The Unix time at which the environment is removed, unless it is deployed again. 0: never.
    expires: int = 0
    #: The name in funker.yaml of the function to call before the removal.
    cleanup: str = ""

    @property
    def whole_name(self) -> str:
        """Like `shop/preview/42`."""
        return f"{self.project}/{self.environment}".lstrip("/")

    @property
    def end(self) -> float:
        return self.expires or math.inf

    def label(self) -> dict[str, str]:
        # Without the later fields, the label of an earlier release stays as it is.
        later = ("branch", "expires", "cleanup")
        fields = {name: each for name, each in self._asdict().items() if each or name not in later}
        return {LABEL: json.dumps(fields, separators=(",", ":"))}

    def variable(self) -> dict[str, str]:
        """Return the variable for replicas that call each other without a router."""
        return {"FUNKER_OWN_NAMES": " ".join((self.suffix, *self.names))}


def is_in(
    function: str, labels: Mapping[str, str], project: str, suffix: str, names: Collection[str]
) -> bool:
    """Whether the function belongs to exactly this environment of a project.

    `project` is the value of the project's label. Environments with the same label differ by
    their suffix, such as the previews of branches. `names` are those in funker.yaml.
    """
    if labels.get(PROJECT_LABEL, "") != project:
        return False
    own = read(labels)
    return own.suffix == suffix if own else _has_suffix(function, suffix, names)


def _has_suffix(function: str, suffix: str, names: Collection[str]) -> bool:
    """Whether a function of an earlier release, whose labels lack the suffix, has this one.

    `web-b-a` could be `web-b` with `-a` or `web` with `-b-a`. Unless the project has `web-b`, the
    longer suffix counts, so that nobody removes a function of another environment.
    """
    rest = function.removesuffix(suffix)
    return not suffix or (rest != function and (rest in names or suffix[0] not in rest))


def environments(functions: Mapping[str, Mapping[str, str]]) -> list[Environment]:
    """Return the environments with a suffix, from the labels of all functions.

    Functions removed from funker.yaml keep their names in the project, because production may still
    run them.
    """
    found: dict[tuple[str, str, str], _Found] = {}
    others: list[tuple[str, str, str]] = []
    for function, labels in functions.items():
        if content := read(labels):
            owner = content.project or " ".join(
                content.names
            )  # unnamed projects differ by their names
            each = found.setdefault((owner, content.environment, content.suffix), _Found())
            each.names.update(content.names)
            each.shared.update(content.shared)
            each.functions.add(function)
            each.is_preview = each.is_preview or bool(content.branch)
            each.end = max(each.end, content.end)
        elif project := labels.get(PROJECT_LABEL):
            others.append((function, *project.partition("/")[::2]))
    for (owner, name, suffix), each in found.items():
        mine = [(function, where) for function, project, where in others if project == owner]
        each.names |= {function for function, where in mine if where != name}
        before = {function for function, where in mine if where == name}
        each.functions |= {one for one in before if _has_suffix(one, suffix, each.names)}
    return [
        Environment(
            *(name, suffix, frozenset(each.names - each.shared), frozenset(each.functions), owner),
            is_preview=each.is_preview,
            expires=0 if each.end == math.inf else int(each.end),
        )
        for (owner, name, suffix), each in found.items()
    ]


@dataclass
class _Found:
    names: set[str] = field(default_factory=set)
    shared: set[str] = field(default_factory=set)
    functions: set[str] = field(default_factory=set)
    is_preview: bool = False
    end: float = 0.0


def with_own_names(keys: Iterable[Key], environments: Iterable[Environment]) -> list[Key]:
    """Extend the keys of an environment's functions to the environment's versions of the allowed
    functions."""
    found = {function: each for each in environments for function in each.functions}
    return [
        key._replace(call=_patterns(key.call, found[key.name]))
        if key.name in found and key.serve == (key.name,)
        else key
        for key in keys
    ]


def _patterns(patterns: Sequence[str], environment: Environment) -> tuple[str, ...]:
    meant = [name for name in environment.names if covers(patterns, name)]
    others = [pattern for pattern in patterns if pattern not in environment.names]
    own = [name + environment.suffix for name in sorted(meant)]
    if environment.is_preview:  # with the branch `mail`, `send` mustn't mean anybody's `send-mail`
        own = [name for name in own if name in environment.functions]
    return (*others, *(name for name in own if not covers(others, name)))


def is_preview(labels: Mapping[str, str]) -> bool:
    """Whether a function with these labels belongs to a preview."""
    return bool((own := read(labels)) and own.branch)


def read(labels: Mapping[str, str]) -> OwnNames | None:
    """Return the label's content, or None for a label of a later release."""
    return _read(labels[LABEL]) if LABEL in labels else None


@functools.lru_cache(maxsize=256)  # functions deployed together have the same label
def _read(text: str) -> OwnNames | None:
    try:
        content = json.loads(text)
        return OwnNames(
            project=str(content["project"]),
            environment=str(content["environment"]),
            suffix=str(content["suffix"]),
            names=tuple(map(str, content["names"])),
            shared=tuple(map(str, content.get("shared", ()))),
            branch=str(content.get("branch", "")),
            expires=int(content.get("expires", 0)),
            cleanup=str(content.get("cleanup", "")),
        )
    except (ValueError, KeyError, TypeError, OverflowError):  # edited by hand
        return None
