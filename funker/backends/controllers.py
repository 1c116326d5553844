"""Runs a list of controllers on one snapshot, in each pass of the reconciler.

A controller decides from the snapshot, and returns at once. Whatever may block is an action, which
runs in another thread. Invariants:

- Of the actions with the same name, at most one runs at a time.
- An action starts only with a snapshot that was read after its previous run had ended, so it never
  acts on a state from before its own writes.
- An action's error is logged, and ends neither the pass nor another action.
"""

from __future__ import annotations

import contextlib
import logging
import math
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from funker.backends.models import DeployedFunction
from funker.protocol.conditions import Condition

log = logging.getLogger(__name__)

#: So many that no action waits for a thread. The pool starts them only as they are needed.
_MAX_THREADS = 10_000


class Action(NamedTuple):
    """Work that a controller wants done. It asks again in each pass, for as long as it does."""

    #: Completes "can't ..." in the log.
    name: str
    run: Callable[[], object]
    #: The mean time between two starts.
    interval_s: float = 0.0
    #: The time from the first pass that asks for it to its first start.
    delay_s: float = 0.0


class Snapshot(Protocol):
    @property
    def now(self) -> float:
        """The monotonic time before anything was read."""


class FleetSnapshot(NamedTuple):
    """What the controllers get that work on any backend."""

    now: float
    functions: Sequence[DeployedFunction] = ()
    #: The functions whose replicas are all unhealthy.
    unhealthy: Collection[str] = ()
    adopted: Sequence[DeployedFunction] = ()


class Controller[S](Protocol):
    def reconcile(self, snapshot: S, /) -> Iterable[Action | Condition]:
        """Return what has to be done, and what is wrong."""


@dataclass(slots=True)
class _Schedule:
    not_before: float
    #: When the last run was due. Passes are seconds apart, so it may have started later.
    due_at: float = -math.inf
    #: Infinite while it runs.
    ended_at: float = -math.inf


class Controllers[S: Snapshot]:
    def __init__(
        self,
        controllers: Sequence[Controller[S]],
        attempt: Callable[[str], AbstractContextManager[object]] = contextlib.nullcontext,
    ) -> None:
        """`attempt` is entered with an action's name around it, and may handle its errors."""
        self._controllers = controllers
        self._attempt = attempt
        self._schedules: dict[str, _Schedule] = {}
        self._threads = ThreadPoolExecutor(_MAX_THREADS, thread_name_prefix="funker-action")

    def run(self, snapshot: S) -> list[Condition]:
        """Start the actions that are due, and return all conditions."""
        now = snapshot.now
        results = [result for each in self._controllers for result in each.reconcile(snapshot)]
        actions = {result.name: result for result in results if isinstance(result, Action)}
        self._schedules = {
            name: schedule
            for name, schedule in self._schedules.items()
            if name in actions or schedule.ended_at >= now
        }
        for name, action in actions.items():
            schedule = self._schedules.setdefault(name, _Schedule(now + action.delay_s))
            due_at = max(schedule.not_before, schedule.due_at + action.interval_s)
            if schedule.ended_at < now and due_at <= now:
                schedule.due_at = max(due_at, now - action.interval_s / 2)
                schedule.ended_at = math.inf
                self._threads.submit(self._run, action, schedule)
        return [result for result in results if isinstance(result, Condition)]

    def close(self) -> None:
        """Wait for the running actions."""
        self._threads.shutdown()

    def _run(self, action: Action, schedule: _Schedule) -> None:
        try:
            with self._attempt(action.name):
                action.run()
        except Exception:  # a bug, which nobody else would see
            log.exception("can't %s", action.name)
        finally:
            schedule.ended_at = time.monotonic()
