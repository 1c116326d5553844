"""The results of a replica's periodic health check, as it reports them with HEALTH. Pure."""

from __future__ import annotations

import math

from funker.protocol.defaults import UNHEALTHY_AFTER_FAILURES
from funker.protocol.messages import Health

#: Descriptions of failed checks are truncated to this length.
MAX_PROBLEM_CHARS = 200


class ReplicaHealth:
    """A replica passes until it reports otherwise, and so does one without a health check."""

    __slots__ = ("failures", "passing_since", "problem", "reported_at")

    def __init__(self, now: float) -> None:
        #: Consecutive failed checks.
        self.failures = 0
        self.problem = ""
        #: Infinity if the last check has failed.
        self.passing_since = now
        self.reported_at = now

    @property
    def is_unhealthy(self) -> bool:
        return self.failures >= UNHEALTHY_AFTER_FAILURES

    def record(self, report: Health, now: float) -> None:
        self.failures = report.failures
        self.problem = report.problem[:MAX_PROBLEM_CHARS]
        self.passing_since = math.inf if report.failures else min(self.passing_since, now)
        self.reported_at = now
