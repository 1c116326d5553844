"""Selects the functions of `dev` and `run`, as copies that have their `dev` sections."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Literal

from funker.cli import output
from funker.cli.selection import Request, Selection, select_functions, with_complete_entries
from funker.project import origins
from funker.project.reader import DesiredFunction, DevTarget, require_variables
from funker.spec.environments import DEV_LABEL


def select_copies(
    request: Request,
    command: Literal["dev", "run"],
    *,
    is_on_swarm: bool,
    may_ask: bool = True,
    warn: Callable[[str], object] = output.warn,
    note: Callable[[str], object] = output.note,
) -> Selection:
    """Return the copies. Raises like `select_functions`."""
    # This machine has no networks or bind mounts, and gets no requests for production's hosts.
    harmless = ["networks", "mounts", "http_host"]
    if is_on_swarm:  # `beside_production` removes the hosts of a function that has another name
        harmless = ["http_host"] if command == "run" or request.name else []

    def select() -> Selection:
        selection = select_functions(
            request, may_ask=may_ask, needs_variables=False, warn=warn, note=note
        )
        names: list[str] | None
        if request.name and len(selection.functions) == 1:
            names = [request.name]
        elif command == "dev":
            names = [function.key for function in selection.functions]
        else:  # the function has a random name on a swarm
            names = []
        if selection.project:
            names += selection.project.shared
        if command == "run" and not is_on_swarm:
            names = None
        target = DevTarget(harmless, f".{command}" if is_on_swarm else "", names)
        functions = tuple(_marked(each.for_dev(target)) for each in selection.functions)
        for function in functions:
            output.hide_also(origins.values_to_hide(function.settings, function.name, os.environ))
        return selection._replace(functions=functions)

    selection = with_complete_entries(select, may_ask=may_ask)
    require_variables(selection.functions)
    return selection


def _marked(function: DesiredFunction) -> DesiredFunction:
    config = function.config
    return function._replace(config=config.changed(labels=config.labels | {DEV_LABEL: "true"}))
