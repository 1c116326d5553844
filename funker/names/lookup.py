"""Finds the function for a name, and suggests functions for misspelled names. Pure.

A function's full name is the service's name. In stack `shop`, the function `shop_add` also has the
short name `add`. A caller's `add` means the first of: a function of the caller's stack, a function
with this full name, the only function with this short name.

A project can run twice on one swarm: in production, and with a suffix on all names, in an
environment like `staging`. `Environments` finds the function there.
"""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple, Self

from funker.protocol.errors import AmbiguousFunction, FunctionNotFound
from funker.protocol.key_permissions import is_reserved

#: Cached suggestions, and compared characters of a misspelled name.
SUGGESTIONS, MAX_NAME = 256, 128
#: Ends a canary's name. Another function may have such a name, too, but then has no share of the
#: calls.
_CANARY = "--next"


def canary_of(function: str) -> str:
    """Return the name of the function's canary."""
    return function + _CANARY


def function_of_canary(name: str) -> str:
    """Return the function whose canary has this name. Empty: no canary is named so."""
    return name.removesuffix(_CANARY) if name.endswith(_CANARY) else ""


class FunctionNames:
    """All functions, by full and short names."""

    def __init__(self, functions: Mapping[str, Collection[str]]) -> None:
        # By function, the beginning of all names in its stack (`shop_`). Empty: no stack.
        self._full = {name: _stack(name, short) for name, short in functions.items()}
        self._stacks = {*self._full.values()} - {""}
        self._short: dict[str, list[str]] = {}
        for function, names in functions.items():
            for name in {*names} - {function}:
                if is_reserved(name):
                    continue  # the name is reserved for Funker's own function
                self._short.setdefault(name, []).append(function)
        # Cached, because programs repeat their mistakes, and each costs a look at all names.
        self._nearest: dict[str, str] = {}

    def __contains__(self, function: object) -> bool:
        return function in self._full

    def meant_by(self, name: str, service: str = "") -> list[str]:
        """Return the full names of the functions that the name may mean.

        `service` is the caller's own service. Empty: the caller has none.
        """
        if own := self.in_stack(name, service):
            return own
        return [name] if name in self._full else sorted(self._short.get(name, ()))

    def in_stack(self, name: str, service: str) -> list[str]:
        """Return the functions with this short name in the service's stack."""
        if not (called := self._short.get(name)) or not (stack := self._stack_of(service)):
            return []
        own = sorted(function for function in called if self._full[function] == stack)
        # The stack's own name for a function comes before aliases.
        return [stack + name] if stack + name in own else own

    def _stack_of(self, service: str) -> str:
        """Return the beginning of all names in the service's stack.

        For a service that isn't a function, the longest beginning shared with functions counts.
        """
        if (known := self._full.get(service)) is not None:
            return known
        end = len(service[:MAX_NAME])
        while (end := service.rfind("_", 0, end)) > 0:
            if service[: end + 1] in self._stacks:
                return service[: end + 1]
        return ""

    def nearest(self, name: str) -> str:
        """Return the full name most similar to this one. Empty: none is similar."""
        if name not in self._nearest:
            if len(self._nearest) >= SUGGESTIONS:
                self._nearest.clear()
            self._nearest[name] = self._find_nearest(name[:MAX_NAME].lower())
        return self._nearest[name]

    def _find_nearest(self, name: str) -> str:
        for known in (self._full, self._short):
            if close := difflib.get_close_matches(name, known, n=1):
                return self.meant_by(close[0])[0]
        return ""

    def choose(self, name: str) -> str:
        """Return the full name of the function.

        Raises `FunctionNotFound` with a suggestion, or `AmbiguousFunction` with the candidates.
        """
        meant = self.meant_by(name)
        if len(meant) == 1:
            return meant[0]
        if meant:
            raise AmbiguousFunction(
                f'"{name}" fits {", ".join(meant)}', hint="Use the full name.", function=name
            )
        if not self._full:
            hint = "There are no functions yet: `funker deploy PATH`."
        elif near := self.nearest(name):
            hint = f"Did you mean {near}?"
        else:
            hint = "`funker ls` lists all functions."
        raise FunctionNotFound(f'no function "{name}"', hint=hint, function=name)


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
        name, suffix, project = fields["name"], fields["suffix"], fields.get("project", "")
        names, functions = (frozenset(fields[each]) for each in ("names", "functions"))
        if not all(type(each) is str for each in (name, suffix, project, *names, *functions)):
            raise TypeError("expected only texts")
        is_preview, expires = bool(fields.get("is_preview")), int(fields.get("expires", 0))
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


def _stack(function: str, names: Collection[str]) -> str:
    """Return the part of the name before the stack's short name, which may itself end in an
    alias."""
    short = [name for name in names if name and function.endswith(f"_{name}")]
    return function.removesuffix(max(short, key=len)) if short else ""


def short(name: str, stack: str) -> str:
    return name.removeprefix(f"{stack}_") if stack else name


def choose(name: str, stacks: Mapping[str, str]) -> str:
    """Like `FunctionNames.choose`. `stacks` maps full names to stacks, or to ""."""
    functions = {full: [short(full, stack)] for full, stack in stacks.items()}
    return FunctionNames(functions).choose(name)
