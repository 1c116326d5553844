"""Runs the steps that an installation lacks, around the update of its controller.

Invariants:

- A step is safe to repeat, from any point at which it may be killed.
- Until the new controller runs, a step only adds data, because a failed `up` restores the old one.
- The format number is raised last. Until then, each `up` repeats all missing steps.
"""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from funker.backends.errors import BackendError
from funker.backends.installation_format import FORMAT, require_known
from funker.progress_log import report_progress

#: `Target` is what the steps of a backend work on.
type Action[Target] = Callable[[Target], None]


@dataclass(frozen=True, kw_only=True)
class Step[Target]:
    #: The first format that has this step's result.
    format: int
    #: Runs before the new controller starts.
    prepare: Action[Target] | None = None
    #: Runs once the new controller has replaced the old one. It may change and remove data.
    finish: Action[Target] | None = None


class Migration[Target](ABC):
    """The steps after the format `stored`. Raises `OtherFormat` for that of a later release."""

    def __init__(self, target: Target, steps: Sequence[Step[Target]], stored: int) -> None:
        require_known(stored)
        self._target = target
        self._stored = stored
        self._steps = [step for step in steps if step.format > stored]

    def describe(self) -> list[str]:
        """Return the line for a dry run, if anything is missing."""
        return [f"migrate the stored data to format {FORMAT}"] if self._steps else []

    def prepare(self) -> None:
        if self._steps:
            report_progress("migrating the stored data")
            self._begin()
            self._run(step.prepare for step in self._steps)
            self._save_prepared()

    def around(self, up: Callable[[], list[str]], is_upgraded: Callable[[], bool]) -> list[str]:
        """Run all steps around `up`, and return a line for each change.

        `up` may fail although it has upgraded the controller, as when a node is down. The migration
        is finished then, too, or commands would refuse the data until that node is back.
        """
        self.prepare()
        try:
            changes = up()
        except BackendError:
            with contextlib.suppress(BackendError):  # the error of `up` says more
                self._finish_if(is_upgraded)
            raise
        return [*changes, *self._finish_if(is_upgraded)]

    def _finish_if(self, is_upgraded: Callable[[], bool]) -> list[str]:
        if not (self._steps and is_upgraded()):
            return []
        self._run(step.finish for step in self._steps)
        self._save_format()
        return [f"migrated the stored data to format {FORMAT}"]

    def _run(self, actions: Iterable[Action[Target] | None]) -> None:
        for action in filter(None, actions):
            action(self._target)

    @abstractmethod
    def _begin(self) -> None:
        """Do what all steps need."""

    def _save_prepared(self) -> None:  # noqa: B027 - only a swarm has such a record
        """Record that a controller of this release may start."""

    @abstractmethod
    def _save_format(self) -> None:
        """Record that the installation has the current format."""
