"""A developer whose function fails for long enough that the operator has to be notified."""

from __future__ import annotations

import time

from tests.journeys.day.judge import BAD_VERSION
from tests.journeys.day.judge_notifications import (
    MIN_OUTAGE_S,
    OUTAGE_FUNCTION,
    RESOLUTION_TIMEOUT_S,
)
from tests.journeys.day.user import User

OUTAGE_S = MIN_OUTAGE_S + 15
WORKING = "def handle(): return 'flour'"
FAILING = "def handle(): raise KeyError('flour')"


class OutageUser(User):
    """Releases a version that fails, and repairs it only after more than two minutes."""

    # Each outage is resolved before the next one begins.
    interval_s = OUTAGE_S + RESOLUTION_TIMEOUT_S + 30
    injects_faults = True
    has_fixed_rate = True

    def step(self) -> None:
        with self.operation(runs=None) as release:
            self.deploy(OUTAGE_FUNCTION, FAILING, "--isolation", "process")
        if release.error:
            return
        with self.fault(BAD_VERSION, OUTAGE_FUNCTION) as outage:
            while time.time() < outage.began + OUTAGE_S and not self.soak.stopping.is_set():
                with self.operation(runs=None):
                    self.post(f"/function/{OUTAGE_FUNCTION}", {}, statuses=(500,))
                self.pause(1)
            outage.repair_began = time.time()
            while not self._repair() and not self.soak.stopping.is_set():
                self.pause(5)

    def _repair(self) -> bool:
        with self.operation(runs=None) as repair:
            self.deploy(OUTAGE_FUNCTION, WORKING, "--isolation", "process")
        return not repair.error
