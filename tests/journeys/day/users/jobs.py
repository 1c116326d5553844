"""Users of jobs, schedules and events."""

from __future__ import annotations

import json
import time
from typing import Any

from tests.journeys.day.ledger import Trouble
from tests.journeys.day.user import User

NOTE = """
from notes import begin

def handle(key="", **others):
    begin(key)
    return key
"""


class Newsletter(User):
    """Has a function submit 500 jobs for the same moment."""

    every = 240.0
    jobs = 500

    def arrive(self) -> None:
        self.deploy("letter", NOTE, "--isolation", "process")
        self.deploy("newsletter", SUBMIT, "--isolation", "process", "--timeout", "2m")

    def turn(self) -> None:
        key, due = f"{self.name}-{time.time():.0f}", time.time() + 30
        for _ in range(5):  # until it is sure that all jobs were accepted
            with self.promise(runs=None) as asked:
                self.call("newsletter", key=key, due=due, jobs=self.jobs)
                break
        for number in range(self.jobs):
            self.accept(f"{key}.{number}", due=due, ended=asked.ended)


SUBMIT = """
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

import funker

def handle(key, due, jobs):
    at, letter = datetime.fromtimestamp(due, timezone.utc), funker.function("letter")
    def submit(one):
        letter.later(at=at, idempotency_key=one).submit(key=one)
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(submit, (f"{key}.{number}" for number in range(jobs))))
"""


class Accountant(User):
    """Submits jobs that fail for some seconds, and fetches the results later."""

    every = 15.0

    def arrive(self) -> None:
        self._jobs: list[tuple[str, str]] = []
        code = NOTE.replace("return", "assert time.time() > others['open']\n    return")
        self.deploy("invoice", "import time" + code, "--isolation", "process")

    def turn(self) -> None:
        if not self._jobs:  # the first job is about to fail
            self.day.troubles.append(Trouble("ails", "invoice", time.time()))
        with self.promise(idempotent=True) as promise:
            words = (f"key={promise.key}", f"open={time.time() + 4}", "--retries", "9")
            self._jobs.append((self.run("submit", "invoice", *words), promise.key))
        if len(self._jobs) > 3:
            self._fetch(*self._jobs.pop(0))

    def leave(self) -> None:
        for job in self._jobs:
            self._fetch(*job)

    def _fetch(self, job: str, key: str) -> None:
        with self.promise(runs=None):
            assert self.run("jobs", "result", job) == key


class Shipper(User):
    """Submits jobs whose results go to another function."""

    def arrive(self) -> None:
        self.deploy("ship", NOTE.replace("return key", "return [key]"), "--isolation", "process")
        shipped = NOTE.replace('key=""', "value").replace("key", "value[0]")
        self.deploy("shipped", shipped, "--isolation", "process")

    def turn(self) -> None:
        with self.promise(runs=2) as promise:
            self.run("submit", "ship", f"key={promise.key}", "--callback", "shipped")


class Clock(User):
    """Has a function run every minute."""

    every = 60.0

    def arrive(self) -> None:
        if (second := time.time() % 60) > 30:  # the deploy has to end before the next minute
            self.pause(60 - second)
        code = "import time\n" + NOTE.replace(
            "begin(key)", 'begin(f"clock-{int(time.time() / 60)}")'
        )
        words = ("--schedule", "* * * * *", "--schedule-missed", "all", "--isolation", "process")
        self.deploy("tick", code, *words)
        self._last = int(time.time() / 60)

    def turn(self) -> None:
        """Expect a run in each minute that has passed."""
        for minute in range(self._last + 1, int(time.time() / 60) + 1):
            self.accept(f"clock-{minute}", due=60.0 * minute, ended=time.time())
            self._last = minute

    def leave(self) -> None:
        self.pause(max(0.0, 10 - time.time() % 60))  # the last run may have just begun
        self.run("rm", "-y", "tick")
        self.turn()


class Publisher(User):
    """Publishes events for two subscribers."""

    every = 8.0

    def arrive(self) -> None:
        for name, isolation in (("packer", "container"), ("greeter", "process")):
            self.deploy(name, NOTE, "--isolation", isolation, "--subscribe", "parcel.*")
        self.pause(5)  # new subscribers get events from a few seconds after their deploy

    def turn(self) -> None:
        with self.promise(runs=2) as promise:
            told: Any = json.loads(self.ask("/events/parcel.new", {"key": promise.key}, status=202))
            assert {*told[0]["jobs"]} == {"packer", "greeter"}, told


class Approver(User):
    """Orders, and approves each order some minutes later, whatever has happened meanwhile."""

    every = 30.0

    def arrive(self) -> None:
        self._orders: list[str] = []
        self.deploy("purchase", PURCHASE, "--isolation", "process")

    def turn(self) -> None:
        with self.promise() as promise:
            key = promise.key
            self.run("submit", "purchase", f"key={key}", "--idempotency-key", key, "--share", "me")
            self._orders.append(key)
        if len(self._orders) > 10:
            self._approve(self._orders.pop(0))

    def leave(self) -> None:
        for key in self._orders:
            self._approve(key)

    def _approve(self, key: str) -> None:
        with self.promise() as promise:
            self.run("jobs", "answer", key, "approved", promise.key)
            assert self.run("jobs", "result", key) == promise.key


PURCHASE = """
import funker
from notes import begin

def handle(key):
    funker.step("charge", begin, key)
    approval = funker.wait_for("approved", within="1h")
    funker.sleep(0.5)
    funker.step("thanks", begin, approval)
    return approval
"""
