"""Follows when each task of a service became ready, and finds those that never will. Pure.

Times are Unix times in seconds, because they are compared with those of tasks and files.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import dataclass, field

from funker.adoption.record import UNSEEN_START_S
from funker.backends.models import AdoptedService, AdoptedTask
from funker.protocol.upstreams import ProbeResult

#: A running task whose probe hasn't passed after this long counts as a failed start.
START_TIMEOUT_S = 120.0
#: A running task whose address hasn't responded for this long has no network.
UNREACHABLE_TIMEOUT_S = 30.0
#: Linux stamps files with the time of its last clock tick, which is at most this old.
_FILE_CLOCK_TICK_S = 0.01
_NO_RESULT = ProbeResult()


@dataclass(slots=True)
class _Start:
    #: Whether this reconciler has seen the task before it ran.
    was_seen: bool
    #: When its start has ended. 0 while that is unknown.
    ended_at: float = 0.0
    #: Whether its probe has ever passed.
    was_ready: bool = False
    probe: ProbeResult = _NO_RESULT


@dataclass(slots=True)
class Starts:
    #: By task ID.
    _starts: dict[str, _Start] = field(default_factory=dict)
    _is_first_status: bool = True

    def on_status(
        self, service: AdoptedService, probes: Mapping[str, ProbeResult], *, probing_since: float
    ) -> None:
        """`probing_since` is when this router has started. Infinite while it has no gateway."""
        self._starts = {
            task.id: self._starts.get(task.id)
            or _Start(
                was_seen=not (self._is_first_status and task.state == "running"),
                ended_at=service.record.started.get(task.id, 0.0),
            )
            for task in service.tasks
        }
        self._is_first_status = False
        for task in service.tasks:
            start = self._starts[task.id]
            start.probe = probes.get(task.id, _NO_RESULT)
            start.was_ready = start.was_ready or bool(start.probe.ready_at)
            # Unless a probe comes first, requests may reach the task at any time.
            has_probe = service.settings.web is not None
            is_watched = has_probe and start.was_seen and probing_since <= task.state_since
            ends = [start.probe.ready_at] if start.probe.ready_at else []
            if task.state == "running" and not is_watched:
                ends.append(task.state_since + UNSEEN_START_S)
            start.ended_at = start.ended_at or min(ends, default=0.0)

    def to_store(self, stored: Mapping[str, float]) -> Mapping[str, float]:
        """Return the ends of the starts. Those of ended tasks alone aren't worth a write."""
        known = {id: start.ended_at for id, start in self._starts.items() if start.ended_at}
        return stored if known.items() <= stored.items() else known

    def is_ready(self, service: AdoptedService, task: AdoptedTask) -> bool:
        """Whether the task runs, and has passed its probe if it has one."""
        start = self._starts.get(task.id)
        has_passed = service.settings.web is None or (start is not None and start.probe.is_ready)
        return task.is_running and has_passed

    def ended_at(self, task: AdoptedTask) -> float:
        """Return when the task's start has ended, so that any later write may be a user's."""
        start = self._starts.get(task.id)
        ended_at = start.ended_at if start is not None else 0.0
        if not ended_at:  # it is still starting, and has had no request through the gateway
            ended_at = task.state_since + START_TIMEOUT_S
        return ended_at - _FILE_CLOCK_TICK_S

    def was_missed(self, service: AdoptedService, task: AdoptedTask) -> bool:
        """Whether the task has a probe, which came too late to see the end of its start."""
        start = self._starts.get(task.id)
        is_guess = start is not None and start.ended_at == task.state_since + UNSEEN_START_S
        return is_guess and service.settings.web is not None

    def failure(self, service: AdoptedService, unix: float) -> str:
        """Return why a running task isn't ready, although it was or should be by now, or ""."""
        for task in service.tasks:
            start = self._starts.get(task.id)
            if start is None or not (task.is_running and start.probe.problem):
                continue
            if start.was_ready or unix >= task.state_since + START_TIMEOUT_S:
                return f"its task isn't ready: {start.probe.problem}"
        return ""

    def unreachable(
        self, service: AdoptedService, silent_tasks: Container[str], unix: float
    ) -> frozenset[str]:
        """Return those of the task IDs that run, and whose address has never responded."""
        return frozenset(
            task.id
            for task in service.tasks
            if (start := self._starts.get(task.id)) is not None
            and start.was_seen
            and not start.was_ready
            and task.id in silent_tasks
            and task.is_running
            and unix >= task.state_since + UNREACHABLE_TIMEOUT_S
        )
