"""Orders a deploy so that no function runs new code before that code's release commands. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from funker.project.reader import DesiredFunction


def prerequisites(function: DesiredFunction, functions: Sequence[DesiredFunction]) -> list[str]:
    """Return the names of those `functions` that must be deployed before `function`.

    They have a release command, and either its source or image, or a worker that both would
    change. Several of them take turns, in order.
    """
    names = [
        other.name
        for other in functions
        if other.config.release_command
        and (
            _code_of(other) == _code_of(function)
            or _changed_workers(other, functions) & _changed_workers(function, functions)
        )
    ]
    return names[: names.index(function.name)] if function.name in names else names


def _changed_workers(function: DesiredFunction, functions: Sequence[DesiredFunction]) -> set[str]:
    stops_workers = function.config.release_command and function.config.stops_first
    return {
        each.name for each in (functions if stops_workers else [function]) if each.config.worker
    }


def _code_of(function: DesiredFunction) -> tuple[str | None, str | None]:
    if function.built and function.built.source:
        return function.built.source, None
    return function.config.source, function.config.image
