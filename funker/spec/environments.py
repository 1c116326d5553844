"""The label that assigns a function to an environment with a name suffix. Pure.

`cart-staging` runs the same code as `cart`. The label lets the router resolve its calls to `price`
as `price-staging`. Changing the label restarts no replicas.
"""

from __future__ import annotations

import functools
import json
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from funker.names.environments import Environment
from funker.protocol.key_permissions import Key, covers, signal_grant

#: Holds an `EnvironmentLabel` as JSON.
LABEL = "io.funker.environment"
#: The function's project and environment, such as `shop/staging`.
PROJECT_LABEL = "io.funker.project"
#: Holds the id of the command, such as `funker dev`, that runs a temporary function.
TEMPORARY_LABEL = "io.funker.temporary"
#: Marks a function of `dev` or `run`, whose events stay with the command's other functions.
DEV_LABEL = "io.funker.dev"


class EnvironmentLabel(NamedTuple):
    """The content of the environment label."""

    project: str
    environment: str
    suffix: str
    #: Names in funker.yaml that resolve to this environment's functions.
    names: tuple[str, ...]
    #: Names in funker.yaml that resolve to production's functions.
    shared: tuple[str, ...] = ()
    #: The branch of a preview. Empty for other environments.
    branch: str = ""
    #: Unix time at which the environment expires unless it is redeployed. 0 if it never expires.
    expires: int = 0
    #: The function to call before the environment is removed, by its name in funker.yaml.
    cleanup: str = ""

    @property
    def qualified_name(self) -> str:
        """The project and environment name, such as `shop/preview/42`."""
        return f"{self.project}/{self.environment}".lstrip("/")

    @property
    def expiry(self) -> float:
        return self.expires or math.inf

    def label(self) -> dict[str, str]:
        return {LABEL: json.dumps(self._asdict(), separators=(",", ":"))}

    def variable(self) -> dict[str, str]:
        """Return the variable with which replicas resolve names when they call without a router."""
        return {"FUNKER_OWN_NAMES": " ".join((self.suffix, *self.names))}


def is_in_environment(
    function: str, labels: Mapping[str, str], project: str, suffix: str, names: Collection[str]
) -> bool:
    """Whether the function belongs to exactly this environment of a project.

    `project` is the value of the project label. Environments with the same value, such as branch
    previews, are distinguished by their suffix. `names` are the function names in funker.yaml.
    """
    if labels.get(PROJECT_LABEL, "") != project:
        return False
    label = read(labels)
    return label.suffix == suffix if label else _has_suffix(function, suffix, names)


def _has_suffix(function: str, suffix: str, names: Collection[str]) -> bool:
    """Infer from its name whether a function has this suffix: unrecorded up to release 0.2.0-1.

    `web-b-a` could be `web-b` with `-a`, or `web` with `-b-a`. Unless the project has a `web-b`,
    the longer suffix is assumed, so that a function of another environment is never removed by
    mistake.
    """
    base_name = function.removesuffix(suffix)
    return not suffix or (
        base_name != function and (base_name in names or suffix[0] not in base_name)
    )


def environments(functions: Mapping[str, Mapping[str, str]]) -> list[Environment]:
    """Return the environments with a suffix, from the labels of all functions.

    A function removed from funker.yaml still counts as a name of the project, because it may still
    run in production. The functions of a `dev` or `run` without a suffix are an environment, too.
    """
    groups: dict[tuple[str, str, str], _EnvironmentGroup] = {}
    project_only: list[tuple[str, str, str]] = []
    for function, labels in functions.items():
        if content := read(labels):
            # Projects without a name are distinguished by their function names.
            owner = content.project or " ".join(content.names)
            group = groups.setdefault(
                (owner, content.environment, content.suffix), _EnvironmentGroup()
            )
            group.names.update(content.names)
            group.shared.update(content.shared)
            group.functions.add(function)
            group.is_preview = group.is_preview or bool(content.branch)
            group.expiry = max(group.expiry, content.expiry)
        elif DEV_LABEL in labels:
            group = groups.setdefault((temporary_owner(labels), "dev", ""), _EnvironmentGroup())
            group.functions.add(function)
        elif project := labels.get(PROJECT_LABEL):
            project_only.append((function, *project.partition("/")[::2]))
    for (owner, name, suffix), group in groups.items():
        in_project = [
            (function, environment)
            for function, project, environment in project_only
            if project == owner
        ]
        group.names |= {function for function, environment in in_project if environment != name}
        legacy = {function for function, environment in in_project if environment == name}
        group.functions |= {
            function for function in legacy if _has_suffix(function, suffix, group.names)
        }
    return [
        Environment(
            name,
            suffix,
            frozenset(group.names - group.shared),
            frozenset(group.functions),
            owner,
            is_preview=group.is_preview,
            expires=0 if group.expiry == math.inf else int(group.expiry),
            shared=frozenset(group.shared),
        )
        for (owner, name, suffix), group in groups.items()
    ]


@dataclass
class _EnvironmentGroup:
    names: set[str] = field(default_factory=set)
    shared: set[str] = field(default_factory=set)
    functions: set[str] = field(default_factory=set)
    is_preview: bool = False
    expiry: float = 0.0


def with_environment_names(keys: Iterable[Key], environments: Iterable[Environment]) -> list[Key]:
    """Let the keys of an environment's functions call and signal their targets' copies in it."""
    by_function = {
        function: environment for environment in environments for function in environment.functions
    }
    return [
        key._replace(call=_patterns(key.call, by_function[key.name]))
        if key.name in by_function and key.serve == (key.name,)
        else key
        for key in keys
    ]


def _patterns(patterns: Sequence[str], environment: Environment) -> tuple[str, ...]:
    """Replace the grants to call or signal the project's functions with those for their copies."""
    replaced, granted = set(), []
    for name in sorted(environment.names):
        copy = name + environment.suffix
        # On the branch `mail`, `send` must not grant an unrelated `send-mail`.
        is_own = not environment.is_preview or copy in environment.functions
        for written, translated in ((name, copy), (signal_grant(name), signal_grant(copy))):
            replaced.add(written)
            if is_own and covers(patterns, written):
                granted.append(translated)
    unchanged = [pattern for pattern in patterns if pattern not in replaced]
    return (*unchanged, *(grant for grant in granted if not covers(unchanged, grant)))


def temporary_owner(labels: Mapping[str, str]) -> str:
    """Return the id of the command that runs a temporary function, or "" for any other function."""
    owner = labels.get(TEMPORARY_LABEL, "")
    return owner if owner.isalnum() else ""


def is_copy(labels: Mapping[str, str]) -> bool:
    """Whether a function with these labels isn't production's: it has a suffix, or is temporary."""
    return any(label in labels for label in (LABEL, DEV_LABEL, TEMPORARY_LABEL))


def is_preview(labels: Mapping[str, str]) -> bool:
    """Whether a function with these labels belongs to a preview."""
    return bool((label := read(labels)) and label.branch)


def read(labels: Mapping[str, str]) -> EnvironmentLabel | None:
    """Parse the environment label. None if it is missing, or this release can't read it."""
    return _read(labels[LABEL]) if LABEL in labels else None


@functools.lru_cache(maxsize=256)  # functions deployed together have the same label
def _read(text: str) -> EnvironmentLabel | None:
    try:
        content = json.loads(text)
        return EnvironmentLabel(
            project=str(content["project"]),
            environment=str(content["environment"]),
            suffix=str(content["suffix"]),
            names=tuple(map(str, content["names"])),
            shared=tuple(map(str, content.get("shared", ()))),
            branch=str(content.get("branch", "")),
            expires=int(content.get("expires", 0)),
            cleanup=str(content.get("cleanup", "")),
        )
    except ValueError, KeyError, TypeError, OverflowError:  # edited by hand
        return None
