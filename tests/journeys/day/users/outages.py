"""A developer whose function fails for long enough that the operator has to be notified."""

from __future__ import annotations

import time

from tests.faults.judge.notifications import (
    MESSAGE_TIMEOUT_S,
    MIN_OUTAGE_S,
    OUTAGE_FUNCTION,
    RESOLUTION_TIMEOUT_S,
    is_outage_reported,
)
from tests.faults.kinds import BAD_VERSION
from tests.journeys.day.user import User

WORKING = "def handle(): return 'flour'"
FAILING = "def handle(): raise KeyError('flour')"


class OutageUser(User):
    """Releases a version that fails, and repairs it only after the notification."""

    has_fixed_rate = True

    def first_step_s(self, _stagger_s: float) -> float:
        return 0.0  # the resolution decides how long a run takes

    def step(self) -> None:
        with self.operation(runs=0) as release:
            self.deploy(OUTAGE_FUNCTION, FAILING, "--isolation", "process", "--preload")
        if self.has_failed(release):
            return
        with self.fault(BAD_VERSION, function=OUTAGE_FUNCTION) as outage:
            while not self._may_end(outage.began):
                with self.operation(runs=0):
                    self.post(f"/function/{OUTAGE_FUNCTION}", {}, statuses=(500,))
                self.pause(1)
            outage.repair_began = time.time()
            while not self._repair() and not self.soak.stopping.is_set():
                self.pause(5)
        self.soak.stopping.wait(RESOLUTION_TIMEOUT_S)  # another outage would delay the resolution

    def _may_end(self, began: float) -> bool:
        seconds = time.time() - began
        is_reported = is_outage_reported(self.soak.notifications, since=began)
        timeout_s = MIN_OUTAGE_S if is_reported else MESSAGE_TIMEOUT_S
        return seconds > timeout_s or self.soak.stopping.is_set()

    def _repair(self) -> bool:
        with self.operation(runs=0) as repair:
            self.deploy(OUTAGE_FUNCTION, WORKING, "--isolation", "process", "--preload")
        return not self.has_failed(repair)
