"""Users of durable workflows."""

from __future__ import annotations

import json

from tests.faults import symptoms
from tests.journeys.day.user import User
from tests.journeys.day.users.jobs import NOTE


class Approver(User):
    """Orders, and approves each order some minutes later, whatever has happened meanwhile."""

    interval_s = 30.0

    def set_up(self) -> None:
        self._orders: list[str] = []
        self.deploy("purchase", PURCHASE, "--isolation", "process", "--preload", "--workflow")

    def step(self) -> None:
        with self.operation() as operation:
            key = operation.key
            words = (f"key={key}", "--idempotency-key", key, "--concurrency-key", "me")
            operation.jobs.append(self.run("submit", "purchase", *words))
            self._orders.append(key)
        if len(self._orders) > 10:
            self._approve(self._orders.pop(0))

    def tear_down(self) -> None:
        for key in self._orders:
            self._approve(key)

    def _approve(self, key: str) -> None:
        with self.operation() as operation:
            self.run("jobs", "signal", key, "approved", operation.key)
            assert self.run("jobs", "result", key) == operation.key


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


class Traveller(User):
    """Has child jobs quote a trip. Every other trip is paid by a webhook before its deadline."""

    interval_s = 45.0

    def set_up(self) -> None:
        self._steps = 0
        isolation = ("--isolation", "process", "--preload")
        self.deploy("quote", QUOTE, *isolation, "--idempotent")
        self.deploy("trip", TRIP, *isolation)
        self.deploy("bank", BANK, *isolation, "--may-call", "funker.jobs,funker.signal:trip")

    def step(self) -> None:
        self._steps += 1
        is_paid = self._steps % 2
        with self.operation() as operation:
            key = operation.key
            words = (f"key={key}", f"deadline={3600 if is_paid else 2}", "--idempotency-key", key)
            operation.jobs.append(self.run("submit", "trip", *words))
            if is_paid:
                assert self.call("bank", trip=key).strip() == "true"
            expected = "booked for 3.30" if is_paid else "cancelled"
            assert (result := self.run("jobs", "result", key)) == expected, result


QUOTE = """
def handle(nights):
    return f"{nights}.{nights}0"
"""
TRIP = """
import asyncio
from decimal import Decimal

import funker
from notes import begin

async def handle(key, deadline):
    children = [await funker.aio.start_child(f"quote {n}", "quote", nights=n) for n in (1, 2)]
    quotes = await funker.aio.wait_all(children)
    total = await funker.aio.step("total", sum, map(Decimal, quotes))
    paid = asyncio.create_task(funker.aio.wait_for("paid", within="1d"))
    expired = asyncio.create_task(funker.aio.sleep(deadline, name="deadline"))
    done, _ = await asyncio.wait([paid, expired], return_when=asyncio.FIRST_COMPLETED)
    await funker.aio.step("book" if paid in done else "cancel", begin, key)
    await funker.aio.sleep(1, name="receipt")
    return f"booked for {total}" if paid in done else "cancelled"
"""
BANK = """
import funker

def handle(trip):
    return funker.Job(trip).signal("paid", True)
"""


class EventPlanner(User):
    """Has a workflow call, map, submit and publish outside of steps, around several replays."""

    interval_s = 40.0
    callers = 2

    def set_up(self) -> None:
        isolation = ("--isolation", "process", "--preload")
        self.deploy("guest", NOTE, *isolation, "--subscribe", "party.planned")
        self.deploy("party", PARTY, *isolation)
        self.pause(5)  # new subscribers get events from a few seconds after their deploy

    def step(self) -> None:
        with self.operation(runs=0) as operation:
            key = operation.key
            job = self.run("submit", "party", f"key={key}", "--idempotency-key", key)
            replies = json.loads(self.run("jobs", "result", job))
            assert replies == _guests(key, ("call", "ada", "bob", "submit")), replies
        for guest in _guests(key, ("call", "ada", "bob", "submit", "publish")):
            self.expect(guest, optional=self.has_failed(operation))


def _guests(key: str, ways: tuple[str, ...]) -> list[str]:
    return sorted(f"{key}.{when}.{way}" for when in ("early", "late") for way in ways)


PARTY = """
import funker

def invite(key):
    called = funker.call("guest", key=f"{key}.call")
    mapped = funker.function("guest").map({"key": f"{key}.{name}"} for name in {"ada", "bob"})
    job = funker.submit("guest", key=f"{key}.submit")
    funker.publish("party.planned", {"key": f"{key}.publish"})
    return [called, *mapped, job.result()]

def handle(key):
    replies = invite(f"{key}.early")
    funker.sleep(0.5)
    replies += invite(f"{key}.late")
    funker.sleep(0.5)
    return sorted(replies)
"""


class WorkflowCanaryUser(User):
    """Tries a new step in a canary while workflows wait: without a patch, and then with one."""

    interval_s = 200.0
    callers = 2
    options = ("--isolation", "process", "--preload", "--workflow")

    def set_up(self) -> None:
        self._steps = 0
        self._code = LOAN
        self.deploy("loan", LOAN, *self.options)

    def step(self) -> None:
        self._steps += 1
        breaks = self._steps % 2 == 1
        change = f'funker.step("check {self._steps}", int)'
        if not breaks:
            change = f'if funker.patched("check {self._steps}"): {change}'
        code = self._code.replace("funker.wait_for", f"{change}\n    funker.wait_for")
        self._code = self._code if breaks else code  # later versions keep the patch
        source = self.source("loan", code)
        words = ("deploy", source, "--canary", "50%")
        jobs: dict[str, str] = {}
        with self.operation(runs=0) as release:
            with self.soak.deployment.start(*words) as deploy:
                output = ""
                for line in deploy.stdout or ():  # until the deploy's own check has passed
                    output += line
                    if "of the calls go" in line:
                        break
                while deploy.poll() is None:
                    self._apply(jobs)
                    self.pause(0.2)
                output += deploy.communicate()[0]
            if deploy.returncode and not (breaks and "this version breaks" in output):
                symptom = symptoms.of_command(deploy.returncode, output)
                raise symptoms.Failure(symptom, output, release.at)
            assert deploy.returncode == breaks, output
        for key, job in jobs.items():
            with self.operation(runs=0):
                self.run("jobs", "signal", job, "approved")
                rates = json.loads(self.run("jobs", "result", job))
                assert rates == {bank: f"{key} at {bank}" for bank in "abcdef"}, rates

    def _apply(self, jobs: dict[str, str]) -> None:
        """Start a workflow. Once both versions are sure to have some, make plain calls instead."""
        if len(jobs) >= 16:
            with self.operation(runs=0):
                self.call("loan")
            return
        with self.operation() as operation:
            jobs[operation.key] = self.run("submit", "loan", f"key={operation.key}")
            operation.jobs.append(jobs[operation.key])


LOAN = """
import funker
from notes import begin

def handle(key=""):
    if not key:
        return "open"
    funker.step("apply", begin, key)
    banks = funker.step("banks", set, "abcdef")
    rates = funker.step("rates", lambda: [f"{key} at {bank}" for bank in banks])
    funker.wait_for("approved", within="1h")
    return dict(zip(banks, rates))
"""
