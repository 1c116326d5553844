"""Marks the values that lack an unset variable, or another part. Pure.

Reading a file refuses nothing, because a value may be overridden or unused, and a rollback needs
none. The mark is among the values of a `Hidden` text, so it survives while settings are merged.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple


class Incomplete(str):
    """The value of an unset variable, or of one in `.env` that refers to unset ones."""

    names: tuple[str, ...]


class Truncated(str):
    """A value that may have lost a part: its further lines, or an unset `$NAME` without braces.

    The latter is usually a `$` in a password, so the name is a part of it, and is never quoted.
    """

    #: Names the line and its key.
    problem: str
    hint: str


class Defect(NamedTuple):
    problem: str
    hint: str


def defect_of(values: Iterable[str]) -> Defect | None:
    """Return why these values can't be used, if one of them is marked."""
    values = [*values]
    if names := unset_names(values):
        return Defect(problem_of(names), hint_for(names))
    truncated = (value for value in values if isinstance(value, Truncated))
    return next((Defect(value.problem, value.hint) for value in truncated), None)


def incomplete(value: str, names: Iterable[str]) -> str:
    """Mark a value that lacks the variables `names`, unless there are none."""
    marked = Incomplete(value)
    marked.names = (*names,)
    return marked if marked.names else value


def unset_names(values: Iterable[str]) -> list[str]:
    """Return the variables that these values lack."""
    names = (name for value in values if isinstance(value, Incomplete) for name in value.names)
    return [*dict.fromkeys(names)]


def problem_of(names: list[str]) -> str:
    if len(names) == 1:
        return f"the variable {names[0]} isn't set"
    return f"the variables {', '.join(names)} aren't set"


def hint_for(names: list[str]) -> str:
    if names == ["PORT"]:
        return "For the port of a web app, write $$PORT."
    them = "it" if len(names) == 1 else "them"
    return f"Set {them}. To allow an empty value, write `${{{names[0]}:-}}`."
