"""Resolves names where a project runs in several environments. Pure.

A project can run twice on one swarm: in production, and with a suffix on all names, in an
environment like `staging`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple, Self


class Environment(NamedTuple):
    """A copy of a project's functions, under names with a suffix."""

    #: The name in funker.yaml, like `staging`.
    name: str
    suffix: str
    #: Names in funker.yaml that mean the environment's own functions, deployed or not.
    names: frozenset[str]
    #: Full names of the deployed functions.
    functions: frozenset[str]
    project: str = ""
    #: Whether the environment is made from a branch, like `preview/42`.
    is_preview: bool = False
    #: The Unix time at which the environment is removed. 0: never.
    expires: int = 0

    @property
    def whole_name(self) -> str:
        return f"{self.project}/{self.name}"

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        """Raises `KeyError` or `TypeError` for other fields."""
        name = fields["name"]
        suffix = fields["suffix"]
        project = fields.get("project", "")
        names, functions = (frozenset(fields[each]) for each in ("names", "functions"))
        if not all(type(each) is str for each in (name, suffix, project, *names, *functions)):
            raise TypeError("expected only texts")
        is_preview = bool(fields.get("is_preview"))
        expires = int(fields.get("expires", 0))
        return cls(name, suffix, names, functions, project, is_preview, expires)

    def to_json(self) -> dict[str, Any]:
        return self._asdict() | {"names": sorted(self.names), "functions": sorted(self.functions)}


class Environments:
    """Finds functions and subscribers where a project runs in several environments."""

    def __init__(self, environments: Iterable[Environment] = ()) -> None:
        self._all = tuple(environments)
        self._of = {function: each for each in self._all for function in each.functions}
        # By full name, deployed or not.
        self._own = {name + each.suffix: (name, each) for each in self._all for name in each.names}

    def __bool__(self) -> bool:
        return bool(self._all)

    def of(self, *functions: str) -> Environment | None:
        """Return the environment of the first function in one. None: production."""
        return next((self._of[name] for name in functions if name in self._of), None)

    def full_name(self, name: str, *callers: str) -> str:
        """Return the full name of the caller's own version of a function, or else `name`.

        `callers` are the functions that the caller may be. The first one in an environment counts.
        """
        own = self.of(*callers)
        return name + own.suffix if own is not None and name in own.names else name

    def missing(self, full_name: str) -> tuple[str, str] | None:
        """Return the environment that should have this function, and the function's name in
        funker.yaml."""
        name, environment = self._own.get(full_name, ("", None))
        return None if environment is None else (environment.name, name)

    def named(self, name: str) -> list[Environment]:
        """Return the environments with this name or whole name: `staging`, `shop/staging`."""
        return [each for each in self._all if name in (each.name, each.whole_name)]

    def reached_from(self, *callers: str) -> list[Environment]:
        """Return the environments that get events of the first caller in one. Empty: production.

        Events reach the caller's own environment, and those of other projects with the same name.
        Projects share `staging`, but not their request 42.
        """
        if (own := self.of(*callers)) is None or own.is_preview:
            return [own] if own else []
        return [each for each in self.named(own.name) if each is own or each.project != own.project]

    def hears(self, function: str, environments: Collection[Environment]) -> bool:
        """Whether the function gets events for these environments. Empty: production's events.

        A function outside of all environments also gets the events of those without a copy of it,
        but not those of previews: an order there mustn't send a real mail.
        """
        if (own := self._of.get(function)) is not None:
            return own in environments
        return not any(each.is_preview or function in each.names for each in environments)
