"""A function's jobs: the backlog in the job store, their run time, and their turn. Pure.

Other calls come before jobs. So that they can't starve jobs, a job that has waited for
`JOB_TURN_AFTER_S` takes the next free slot. The next such turn comes only after as much time as a
job has just taken, so that jobs can't starve other calls either.
"""

from __future__ import annotations

import math

from funker.router.core.state.demand import Ewma

#: How long a job waits behind other calls before it takes a turn.
JOB_TURN_AFTER_S = 1.0
#: A backlog is dropped if the job service doesn't report it again within this time.
BACKLOG_TTL_S = 5.0
#: Short, so that the average follows a change from quick to slow jobs with the first slow one.
RUN_TIME_CONSTANT_S = 0.5
#: Jobs are quick if they take less than this. As much work per slot may wait in the queue.
LOOKAHEAD_S = 0.2


class JobLoad:
    __slots__ = ("_reported_at", "_run_time", "_turn_at", "backlog", "backlog_since")

    def __init__(self) -> None:
        #: The number of due jobs in the store, as last reported.
        self.backlog = 0
        #: Since when the next of them has waited.
        self.backlog_since = 0.0
        self._reported_at = -math.inf
        self._run_time = Ewma(RUN_TIME_CONSTANT_S)
        self._turn_at = -math.inf

    def record_backlog(self, jobs: int, age_s: float, now: float) -> None:
        # A job for a time in the past is due for longer than it has waited.
        self.backlog_since = max(self.backlog_since, now - age_s) if self.backlog else now
        self.backlog = jobs
        self._reported_at = now

    def expire_backlog(self, now: float) -> None:
        if now > self._reported_at + BACKLOG_TTL_S:
            self.backlog = 0

    def record_run(self, run_s: float, now: float) -> None:
        self._run_time.add(run_s, now)
        self._turn_at = now + run_s

    @property
    def lookahead_per_slot(self) -> float:
        """How many jobs a slot finishes within `LOOKAHEAD_S`. 0 unless jobs are known as quick."""
        run_s = self._run_time.value
        if run_s is None or run_s > LOOKAHEAD_S:
            return 0.0
        return LOOKAHEAD_S / max(run_s, 1e-6)

    def has_turn(self, queued_at: float, now: float) -> bool:
        """Return whether a job that has been queued since then comes before other calls."""
        return now >= max(queued_at + JOB_TURN_AFTER_S, self._turn_at)

    def take_turn(self, now: float) -> None:
        self._turn_at = now + JOB_TURN_AFTER_S
