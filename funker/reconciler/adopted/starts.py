"""Follows when each task of a service became ready, and finds those that never will. Pure.

Times are Unix times in seconds, because they are compared with those of tasks and files.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from funker.backends.models import AdoptedService, AdoptedTask
from funker.protocol.upstreams import UNREACHABLE, ProbeResult

#: A running task whose probe hasn't passed after this long counts as a failed start.
START_TIMEOUT_S = 120.0
#: A running task whose address hasn't responded for this long has no network.
UNREACHABLE_TIMEOUT_S = 30.0
#: The start of a task without a probe is taken to last this long after it runs.
MIN_START_S = 2.0
#: The same for a task that was already running, at most. Within these limits, it is a share of its
#: age: data that was written only at the very beginning of a long life is unlikely.
MAX_UNSEEN_START_S = 60.0
_UNSEEN_START_SHARE = 0.05
#: Linux stamps files with the time of its last clock tick, which is at most this old.
_FILE_CLOCK_TICK_S = 0.01
_NO_RESULT = ProbeResult()


@dataclass(slots=True)
class _Start:
    #: Whether this reconciler has seen the task before it ran.
    was_seen: bool
    #: How long its start is assumed to have lasted at most.
    max_duration_s: float
    #: When its probe first passed, which a new router doesn't know. 0 if it hasn't.
    ready_at: float = 0.0
    probe: ProbeResult = _NO_RESULT


@dataclass(slots=True)
class Starts:
    #: By task ID.
    _starts: dict[str, _Start] = field(default_factory=dict)
    _is_first_status: bool = True

    def on_status(
        self, service: AdoptedService, probes: Mapping[str, ProbeResult], unix: float
    ) -> None:
        self._starts = {
            task.id: self._starts.get(task.id) or self._first_seen(service, task, unix)
            for task in service.tasks
        }
        self._is_first_status = False
        for id, start in self._starts.items():
            start.probe = probes.get(id, _NO_RESULT)
            start.ready_at = start.ready_at or start.probe.ready_at

    def _first_seen(self, service: AdoptedService, task: AdoptedTask, unix: float) -> _Start:
        if self._is_first_status and task.state == "running":
            share_s = (unix - task.state_since) * _UNSEEN_START_SHARE
            return _Start(False, min(max(MIN_START_S, share_s), MAX_UNSEEN_START_S))
        return _Start(True, START_TIMEOUT_S if service.settings.web else MIN_START_S)

    def is_ready(self, service: AdoptedService, task: AdoptedTask) -> bool:
        """Whether the task runs, and has passed its probe if it has one."""
        start = self._starts.get(task.id)
        has_passed = service.settings.web is None or (start is not None and start.probe.is_ready)
        return task.is_running and has_passed

    def ended_at(self, task: AdoptedTask, unix: float) -> float:
        """Return when the task's start has ended, so that any later write may be a user's."""
        start = self._starts.get(task.id) or _Start(False, MIN_START_S)
        ended_at = start.ready_at or unix
        if task.state == "running":
            ended_at = min(ended_at, task.state_since + start.max_duration_s)
        return ended_at - _FILE_CLOCK_TICK_S

    def failure(self, service: AdoptedService, unix: float) -> str:
        """Return why a running task isn't ready, although it was or should be by now, or ""."""
        for task in service.tasks:
            start = self._starts.get(task.id)
            if start is None or not (task.is_running and start.probe.problem):
                continue
            if start.ready_at or unix >= task.state_since + START_TIMEOUT_S:
                return f"its task isn't ready: {start.probe.problem}"
        return ""

    def unreachable(self, service: AdoptedService, unix: float) -> frozenset[str]:
        """Return the IDs of the running tasks whose address has never responded."""
        return frozenset(
            task.id
            for task in service.tasks
            if (start := self._starts.get(task.id)) is not None
            and start.was_seen
            and not start.ready_at
            and start.probe.problem.startswith(UNREACHABLE)
            and task.is_running
            and unix >= task.state_since + UNREACHABLE_TIMEOUT_S
        )
