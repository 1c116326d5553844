"""Name resolution and event routing for projects that run in several environments. Pure.

A project can run more than once on the same swarm: in production, and in environments such as
`staging`, where all function names have a suffix.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple, Self


class Environment(NamedTuple):
    """A copy of a project's functions, under names with a suffix."""

    #: The name in funker.yaml, like `staging`.
    name: str
    suffix: str
    #: Names in funker.yaml that resolve to this environment's functions, deployed or not.
    names: frozenset[str]
    #: Full names of the deployed functions.
    functions: frozenset[str]
    project: str = ""
    #: Whether the environment belongs to a branch, like `preview/42`.
    is_preview: bool = False
    #: Unix time at which the environment expires. 0 if it never expires.
    expires: int = 0
    #: Functions of production that the environment uses.
    shared: frozenset[str] = frozenset()

    @property
    def qualified_name(self) -> str:
        return f"{self.project}/{self.name}"

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        """Raises `KeyError` or `TypeError` for missing or invalid fields."""
        name = fields["name"]
        suffix = fields["suffix"]
        project = fields.get("project", "")
        names = frozenset(fields["names"])
        functions = frozenset(fields["functions"])
        shared = frozenset(fields.get("shared", ()))
        if not all(type(value) is str for value in (name, suffix, project, *names, *functions)):
            raise TypeError("expected only strings")
        is_preview = bool(fields.get("is_preview"))
        expires = int(fields.get("expires", 0))
        return cls(name, suffix, names, functions, project, is_preview, expires, shared)

    def to_json(self) -> dict[str, Any]:
        sets = {"names": self.names, "functions": self.functions, "shared": self.shared}
        return self._asdict() | {key: sorted(names) for key, names in sets.items()}


class Environments:
    """An index of all environments, for resolving calls and routing events."""

    def __init__(self, environments: Iterable[Environment] = ()) -> None:
        self._all = tuple(environments)
        self._by_function = {
            function: environment for environment in self._all for function in environment.functions
        }
        # The name in funker.yaml and the environment, by full function name, deployed or not.
        self._by_full_name = {
            name + environment.suffix: (name, environment)
            for environment in self._all
            for name in environment.names
        }

    def __bool__(self) -> bool:
        return bool(self._all)

    def of(self, *functions: str) -> Environment | None:
        """Return the environment of the first of `functions` that has one. None for production."""
        return next(
            (self._by_function[name] for name in functions if name in self._by_function), None
        )

    def preview_project(self, function: str) -> str | None:
        """Return the project of a preview's function. None for any other function."""
        environment = self.of(function)
        return environment.project if environment and environment.is_preview else None

    def full_name(self, name: str, *callers: str) -> str:
        """Resolve `name` in the caller's environment. Names that it lacks are returned unchanged.

        `callers` are the caller's possible identities. The first with an environment is used.
        """
        environment = self.of(*callers)
        if environment is not None and name in environment.names:
            return name + environment.suffix
        return name

    def missing(self, full_name: str) -> tuple[str, str] | None:
        """Return the environment that should have this function, and its name in funker.yaml."""
        name, environment = self._by_full_name.get(full_name, ("", None))
        return None if environment is None else (environment.name, name)

    def named(self, name: str) -> list[Environment]:
        """Return the environments with this name (`staging`) or qualified name (`shop/staging`)."""
        return [
            environment
            for environment in self._all
            if name in (environment.name, environment.qualified_name)
        ]

    def event_targets(self, *callers: str) -> list[Environment]:
        """Return the environments that receive the caller's events. Empty for production.

        Events reach the caller's environment, and other projects' environments of the same name.
        Previews are excluded, because two projects' pull requests with number 42 are unrelated.
        """
        if (source := self.of(*callers)) is None or source.is_preview:
            return [source] if source else []
        return [
            environment
            for environment in self.named(source.name)
            if environment is source or environment.project != source.project
        ]

    def default_event_targets(self, functions: Iterable[str]) -> list[Environment]:
        """Return the environments that receive the events that name none. Empty for production.

        If all `functions` are those of `dev` and `run`, which need no suffix, nothing is deployed.
        The events are then meant for them.
        """
        is_only_dev = all((each := self.of(name)) and not each.suffix for name in functions)
        return [*self._all] if is_only_dev else []

    def receives_events(self, function: str, environments: Collection[Environment]) -> bool:
        """Whether the function receives events sent to `environments` (empty for production).

        A production function gets an environment's events only if that lists it as shared: a test
        order must not send a real email.
        """
        if (function_environment := self._by_function.get(function)) is not None:
            return function_environment in environments
        return not environments or any(function in each.shared for each in environments)
