"""Finds the differences between the backend's successive lists of functions. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.backends.models import DeployedFunction
from funker.backends.route_conflicts import with_owners
from funker.spec import environments
from funker.spec.labels import read_http


class Differences(NamedTuple):
    #: The names of the functions that are new or have changed.
    changed: Sequence[str]
    removed: Sequence[str] = ()
    #: Whether the set of functions, or their names, addresses or environments, may have changed.
    is_structural: bool = False


class Listing:
    """The functions that the backend listed last."""

    def __init__(self) -> None:
        self._listed: dict[str, DeployedFunction] = {}
        #: The functions by name, with conflicts between their addresses resolved.
        self.functions: dict[str, DeployedFunction] = {}

    def update(self, listed: Sequence[DeployedFunction]) -> Differences:
        changed = _changed(listed, self._listed)
        if len(listed) == len(self._listed) and not any(map(self._affects_others, changed)):
            for function in changed:
                self._listed[function.name] = self.functions[function.name] = function
            return Differences([function.name for function in changed])
        previous = self.functions
        resolved = with_owners(listed)
        self._listed = {function.name: function for function in listed}
        self.functions = {function.name: function for function in resolved}
        return Differences(
            [function.name for function in _changed(resolved, previous)],
            sorted(previous.keys() - self.functions.keys()),
            is_structural=True,
        )

    def _affects_others(self, function: DeployedFunction) -> bool:
        previous = self.functions.get(function.name)
        if previous is None or previous.lost_hosts:
            return True
        return _structure(previous) != _structure(function)


def _changed(
    functions: Sequence[DeployedFunction], previous: Mapping[str, DeployedFunction]
) -> list[DeployedFunction]:
    # Backends return the same object for an unchanged function, so few need a full comparison.
    return [
        function
        for function in functions
        if (before := previous.get(function.name)) is not function and before != function
    ]


def _structure(function: DeployedFunction) -> tuple[object, ...]:
    """Return the properties that decide which function a name or an address refers to."""
    labels = function.labels
    environment = environments.read(labels), labels.get(environments.PROJECT_LABEL)
    return function.names, function.routed, function.created, read_http(labels), environment
