"""Users of keys."""

from __future__ import annotations

import json

from tests.journeys.day.user import User

PAYOUT = """
import funker
from notes import begin

def handle(key):
    funker.wait_for("approved", within="1h")
    funker.step("pay", begin, key)
    return key
"""


class KeyRotator(User):
    """Replaces a key while one of its jobs waits for an approval."""

    interval_s = 30.0

    def set_up(self) -> None:
        self.deploy("payout", PAYOUT, "--isolation", "process")

    def step(self) -> None:
        with self.operation(runs=0):
            old = self._new_token()
            with self.operation(idempotent=True) as payout:
                submit = {"function": "payout", "value": {"key": payout.key}, "idempotent": True}
                job = json.loads(self._call_jobs_api(old, do="submit", **submit))["id"]
                payout.jobs.append(job)
            if self.has_failed(payout):
                return
            payout.optional = True  # until the approval is accepted
            try:
                new = self._new_token()
            finally:
                self.run("jobs", "signal", job, "approved")
                payout.optional = False
            self._call_jobs_api(old, status=403, do="status", id=job)
            assert self.run("jobs", "result", job) == payout.key
            self._call_jobs_api(new, do="status", id=job)

    def tear_down(self) -> None:
        self.soak.deployment.funker("keys", "rm", "treasurer")

    def _new_token(self) -> str:
        words = ("--replace", "--call", "payout,funker.jobs", "--json")
        return str(json.loads(self.run("keys", "create", "treasurer", *words))["token"])

    def _call_jobs_api(self, token: str, status: int = 200, **fields: object) -> str:
        return self.post("/function/funker.jobs", fields, statuses=(status,), token=token)
