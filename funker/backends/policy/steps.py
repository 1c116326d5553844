"""The steps of a change, which can run, undo and describe themselves."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple


class Description(NamedTuple):
    """A step as a dry run shows it."""

    text: str
    #: Whether nearly every deploy has it, so that it tells people nothing.
    is_routine: bool = False


@dataclass(frozen=True, slots=True)
class Step[T]:
    """A step that acts on the state `T` of one change. So a dry run can list it without one."""

    descriptions: tuple[Description, ...]
    run: Callable[[T], None]
    #: Also called if `run` has failed. Several steps may share one, which is called once.
    undo: Callable[[T], None] | None = None
    #: What may be left if another command takes the function over during the step.
    leftover: str = ""


def undo[T](begun: Iterable[Step[T]], state: T) -> None:
    """Undo these steps, the last one first."""
    for action in dict.fromkeys(step.undo for step in reversed([*begun]) if step.undo):
        action(state)


def describe[T](steps: Iterable[Step[T]]) -> tuple[Description, ...]:
    return tuple(description for step in steps for description in step.descriptions)
