"""A developer whose releases crash soon after their start."""

from __future__ import annotations

import json
import time

from tests.faults.judge.notifications import MIN_OUTAGE_S
from tests.faults.kinds import BAD_VERSION
from tests.journeys.day.user import User

#: Seconds until the previous version has to be back: three crashes, and the rollback.
ROLLBACK_S = 120.0
STABLE = "def handle(): return {result!r}"
CRASHING = """
import os, threading

threading.Timer(5, os._exit, [1]).start()

def handle(): return "crashing"
"""
ISOLATIONS = ("none", "process", "container")


class CrashLoopUser(User):
    """Releases a version that crashes 5 s after its start, and expects the previous one back."""

    interval_s = 50.0

    def set_up(self) -> None:
        self._steps = 0

    def first_step_s(self, stagger_s: float) -> float:
        # A rollback is reported at once, and would delay the outage's message by five minutes.
        plan = self.soak.plan
        return MIN_OUTAGE_S if plan.is_complete and not plan.is_short else stagger_s

    def step(self) -> None:
        options = ("--isolation", ISOLATIONS[self._steps % len(ISOLATIONS)])
        self._steps += 1
        expected = f"stable {self._steps}"
        with self.operation(runs=0) as release:
            self.deploy("kiosk", STABLE.format(result=expected), *options)
            # `funker ls` shows an earlier step's note until the reconciler has seen the deploys.
            earlier_note = self._rollback_note()
        if self.has_failed(release):
            return
        with self.fault(BAD_VERSION, function="kiosk"), self.operation(runs=0):
            self.deploy("kiosk", CRASHING, *options)
            deadline = time.monotonic() + ROLLBACK_S
            while "crash loop" not in (note := self._rollback_note()) or note == earlier_note:
                if self.soak.interrupted.is_set():
                    return
                assert time.monotonic() < deadline, f"no rollback in {ROLLBACK_S:g} s: {note!r}"
                self.pause(3)
            self.pause(5)  # the abandoned replicas stop
            assert (result := self.call("kiosk")) == expected, f"{result!r} after {note!r}"

    def _rollback_note(self) -> str:
        """Return what `funker ls` says about an automatic rollback, or nothing."""
        functions = json.loads(self.run("ls", "-o", "json"))
        (conditions,) = (each["troubles"] for each in functions if each["name"] == "kiosk")
        return "".join(each["says"] for each in conditions if each["kind"] == "rollback")
