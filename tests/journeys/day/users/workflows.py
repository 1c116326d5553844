"""Users of durable workflows."""

from __future__ import annotations

from tests.journeys.day.user import User


class Approver(User):
    """Orders, and approves each order some minutes later, whatever has happened meanwhile."""

    interval_s = 30.0

    def set_up(self) -> None:
        self._orders: list[str] = []
        self.deploy("purchase", PURCHASE, "--isolation", "process", "--workflow")

    def step(self) -> None:
        with self.operation() as operation:
            key = operation.key
            words = (f"key={key}", "--idempotency-key", key, "--share", "me")
            operation.jobs.append(self.run("submit", "purchase", *words))
            self._orders.append(key)
        if len(self._orders) > 10:
            self._approve(self._orders.pop(0))

    def tear_down(self) -> None:
        for key in self._orders:
            self._approve(key)

    def _approve(self, key: str) -> None:
        with self.operation() as operation:
            self.run("jobs", "answer", key, "approved", operation.key)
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
        isolation = ("--isolation", "process")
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
