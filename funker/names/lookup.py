"""Resolves function names, and suggests corrections for misspelled ones. Pure.

A function's full name is its service name. In the stack `shop`, the function `shop_add` also has
the short name `add`. A call to `add` resolves to the first of: a function in the caller's stack,
the function with this full name, the only function with this short name.
"""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterable, Mapping

from funker.protocol.errors import AmbiguousFunction, FunctionNotFound
from funker.protocol.key_permissions import is_reserved

#: Number of cached suggestions. The cache is cleared when it is full.
MAX_CACHED_SUGGESTIONS = 256
#: Only this many characters of a name are compared, which bounds the cost of a lookup.
MAX_COMPARED_CHARS = 128


class FunctionNames:
    """An index of all functions, by full and short name."""

    def __init__(self, functions: Mapping[str, Collection[str]]) -> None:
        # The stack prefix (`shop_`) of each function. Empty for a function outside of a stack.
        self._stack_prefixes = {
            name: _stack_prefix(name, short) for name, short in functions.items()
        }
        self._stacks = {*self._stack_prefixes.values()} - {""}
        self._by_short_name: dict[str, list[str]] = {}
        for function, names in functions.items():
            for name in {*names} - {function}:
                if is_reserved(name):
                    continue  # reserved for a built-in function
                self._by_short_name.setdefault(name, []).append(function)
        # Cached, because programs repeat the same wrong name, and each search scans all names.
        self._nearest: dict[str, str] = {}

    def __contains__(self, function: object) -> bool:
        return function in self._stack_prefixes

    def candidates(self, name: str, service: str = "") -> list[str]:
        """Return the full names of the functions that `name` can refer to.

        `service` is the caller's service, or empty if the caller isn't a service.
        """
        if in_stack := self.in_stack(name, service):
            return in_stack
        return [name] if name in self._stack_prefixes else sorted(self._by_short_name.get(name, ()))

    def in_stack(self, name: str, service: str) -> list[str]:
        """Return the functions with this short name in the service's stack."""
        if not (candidates := self._by_short_name.get(name)) or not (
            stack := self._stack_of(service)
        ):
            return []
        matches = sorted(
            function for function in candidates if self._stack_prefixes[function] == stack
        )
        # The service name within the stack takes precedence over aliases.
        return [stack + name] if stack + name in matches else matches

    def _stack_of(self, service: str) -> str:
        """Return the name prefix of the service's stack.

        For a service that isn't a function, this is the longest known prefix that its name has.
        """
        if (prefix := self._stack_prefixes.get(service)) is not None:
            return prefix
        end = len(service[:MAX_COMPARED_CHARS])
        while (end := service.rfind("_", 0, end)) > 0:
            if service[: end + 1] in self._stacks:
                return service[: end + 1]
        return ""

    def nearest(self, name: str) -> str:
        """Return the full name of the most similar function, or "" if none is similar."""
        if name not in self._nearest:
            if len(self._nearest) >= MAX_CACHED_SUGGESTIONS:
                self._nearest.clear()
            self._nearest[name] = self._find_nearest(name[:MAX_COMPARED_CHARS].lower())
        return self._nearest[name]

    def _find_nearest(self, name: str) -> str:
        for names in (self._stack_prefixes, self._by_short_name):
            if close := difflib.get_close_matches(name, names, n=1):
                return self.candidates(close[0])[0]
        return ""

    def resolve(self, name: str) -> str:
        """Resolve a name to the full name of exactly one function.

        Raises `FunctionNotFound` with a suggestion, or `AmbiguousFunction` with the candidates.
        """
        candidates = self.candidates(name)
        if len(candidates) == 1:
            return candidates[0]
        if candidates:
            raise ambiguous_name(name, candidates)
        if not self._stack_prefixes:
            hint = "There are no functions yet: `funker deploy PATH`."
        elif suggestion := self.nearest(name):
            hint = f"Did you mean {suggestion}?"
        else:
            hint = "`funker ls` lists all functions."
        raise FunctionNotFound(f'no function "{name}"', hint=hint, function=name)


def ambiguous_name(name: str, candidates: Iterable[str]) -> AmbiguousFunction:
    message = f'"{name}" matches {", ".join(candidates)}'
    return AmbiguousFunction(message, hint="Use the full name.", function=name)


def _stack_prefix(function: str, names: Collection[str]) -> str:
    """Return the stack prefix of a function's full name.

    Strips the longest short name, because the service name may itself end in one of the aliases.
    """
    short = [name for name in names if name and function.endswith(f"_{name}")]
    return function.removesuffix(max(short, key=len)) if short else ""


def short(name: str, stack: str) -> str:
    return name.removeprefix(f"{stack}_") if stack else name


def resolve_name(name: str, stacks: Mapping[str, str]) -> str:
    """Like `FunctionNames.resolve`. `stacks` maps full names to stack names, or to "" if none."""
    functions = {full: [short(full, stack)] for full, stack in stacks.items()}
    return FunctionNames(functions).resolve(name)
