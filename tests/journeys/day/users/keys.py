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


class Treasurer(User):
    """Replaces a key while one of its jobs waits for an approval."""

    every = 30.0

    def arrive(self) -> None:
        self.deploy("payout", PAYOUT, "--isolation", "process")

    def turn(self) -> None:
        with self.promise(runs=None):
            old = self._new_token()
            with self.promise(idempotent=True) as payout:
                submit = {"function": "payout", "value": {"key": payout.key}, "idempotent": True}
                job = json.loads(self._ask(old, do="submit", **submit))["id"]
                payout.jobs.append(job)
            if payout.error:
                return
            payout.optional = True  # until the approval is accepted
            try:
                new = self._new_token()
            finally:
                self.run("jobs", "answer", job, "approved")
                payout.optional = False
            self._ask(old, status=403, do="status", id=job)
            assert self.run("jobs", "result", job) == payout.key
            self._ask(new, do="status", id=job)

    def leave(self) -> None:
        self.day.place.funker("keys", "rm", "treasurer")

    def _new_token(self) -> str:
        words = ("--replace", "--call", "payout,funker.jobs", "--json")
        return str(json.loads(self.run("keys", "create", "treasurer", *words))["token"])

    def _ask(self, token: str, status: int = 200, **fields: object) -> str:
        return self.ask("/function/funker.jobs", fields, statuses=(status,), token=token)
