"""Remembers whether the last function with each name belonged to a preview. Pure.

The job service misses a function that comes and goes while it is down. It still gets that
function's call records, and must not take them for those of an earlier preview with the same name.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Collection, Iterable

from funker.names.environments import Environment, Environments

#: Maximum number of names. The name that was seen least recently is forgotten first.
MAX_NAMES = 20_000


class LastProjects:
    """By function name, the project of the preview that had it last. None for other functions."""

    def __init__(self) -> None:
        self._environments = Environments()
        self._projects: OrderedDict[str, str | None] = OrderedDict()

    def on_catalogue(self, functions: Iterable[str], environments: Collection[Environment]) -> None:
        self._environments = Environments(environments)
        for name in {*functions}.union(*(each.functions for each in environments)):
            self.on_seen(name)

    def on_seen(self, function: str) -> None:
        """Record a function that exists now, even if the catalogue doesn't list it."""
        self._projects[function] = self._environments.preview_project(function)
        self._projects.move_to_end(function)
        if len(self._projects) > MAX_NAMES:
            self._projects.popitem(last=False)

    def of(self, names: Iterable[str]) -> dict[str, str | None]:
        """Return the projects of these names, without the unknown names."""
        return {name: self._projects[name] for name in names if name in self._projects}
