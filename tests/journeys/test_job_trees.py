"""Retries and cancellations of jobs with children, on real processes."""

from __future__ import annotations

import pytest

import funker
from tests.waiting import until

RESULT_TIMEOUT_S = 90
#: Notes each run in a ledger, and fails while the ledger has an outage.
HOTEL = """
import os
def handle(ledger):
    with open(ledger, "a") as file:
        print("hotel", file=file)
    if os.path.exists(ledger + ".outage"):
        raise ConnectionError("no answer")
    return "booked"
"""
TRIP = """
import os, time, funker

def until_ended(child):
    while child.status()["state"] in ("waiting", "running"):
        time.sleep(0.1)

def refund(ledger):
    if os.path.exists(ledger + ".outage"):
        raise ConnectionError("no answer")

def handle(ledger, how):
    if how == "nests":
        return funker.start_child("leg", "trip", ledger=ledger, how="fails").result()
    later = funker.function("hotel").later(delay=3 if how == "waits" else None)
    hotel = funker.start_child("hotel", later, ledger=ledger)
    if how == "works meanwhile":
        funker.step("pack", until_ended, hotel)
        funker.sleep(0.1)
        funker.step("lock up", int)
    try:
        return hotel.result()
    except funker.StepFailed:
        if not how.startswith("undoes"):
            raise
        funker.step("cancel flight", int)
        if how == "undoes and raises":
            raise
        if how == "undoes halfway":
            funker.step("refund", refund, ledger)
        return "cancelled"
"""


@pytest.fixture(scope="module")
def platform(local_platform):
    for name, code in (("hotel", HOTEL), ("trip", TRIP)):
        source = local_platform.write(code, name)
        local_platform.funker.ok("deploy", source, "--isolation", "none", "--replicas", "1")
    return local_platform


class Trip:
    """A job whose child has failed during an outage, which is over by now."""

    def __init__(self, directory, how):
        self._ledger = directory / "ledger"
        (outage := directory / "ledger.outage").touch()
        self.job = funker.submit("trip", ledger=str(self._ledger), how=how)
        self.end()
        outage.unlink()

    def end(self):
        until(lambda: self.job.status()["ended_at"], "the job's end")
        return self.job.result() if self.job.status()["state"] == "done" else "dead"

    @property
    def hotel(self):
        (job,) = funker.call("funker.jobs", do="ls", function="hotel", search=str(self._ledger))
        return job["id"]

    @property
    def bookings(self):
        return len(self._ledger.read_text().splitlines())


@pytest.mark.parametrize("start", ["parent", "child", "bulk"])
@pytest.mark.parametrize(
    ("how", "end", "bookings"),
    [
        ("fails", "booked", 2),
        ("nests", "booked", 2),
        ("works meanwhile", "booked", 2),
        ("undoes and raises", "dead", 1),
        ("undoes halfway", "cancelled", 1),
    ],
)
def test_a_retry_anywhere_in_a_tree_repeats_the_failures_that_nobody_has_handled(
    platform, tmp_path, start, how, end, bookings
):
    trip = Trip(tmp_path, how)
    assert (trip.end(), trip.bookings) == ("dead", 1)
    id = trip.job.id if start == "parent" else trip.hotel
    assert funker.call("funker.jobs", do="retry", ids=[id], bulk=start == "bulk")["retried"] == 1
    assert (trip.end(), trip.bookings) == (end, bookings)


@pytest.mark.parametrize("is_parent_removed", [pytest.param(False, marks=pytest.mark.smoke), True])
def test_a_child_that_was_undone_runs_again_only_if_a_person_insists(
    platform, tmp_path, is_parent_removed
):
    trip = Trip(tmp_path, "undoes")
    assert trip.end() == "cancelled"
    if is_parent_removed:  # as after a week
        platform.funker.ok("jobs", "rm", trip.job.id)
    in_bulk = platform.funker.ok("jobs", "retry", "--function", "hotel")
    assert "Skipped children whose parent has handled their failure" in in_bulk.stderr
    named = platform.funker("jobs", "retry", trip.hotel)
    assert (named.code, "its parent has handled its failure" in named.stderr) == (2, True)
    assert funker.Job(trip.hotel).status()["state"] == "dead"
    assert platform.funker.ok("jobs", "retry", trip.hotel, "--yes").stdout == "1\n"
    assert (funker.Job(trip.hotel).result(RESULT_TIMEOUT_S), trip.bookings) == ("booked", 2)


def test_a_cancelled_tree_is_retried_from_its_root(platform, tmp_path):
    job = funker.submit("trip", ledger=str(tmp_path / "ledger"), how="waits")
    until(lambda: job.status()["says"] == "waits for 1 child job", "the wait")
    assert job.cancel()["cancelled_children"] == 1
    child = job.steps()[-1]["child"]
    assert funker.call("funker.jobs", do="retry", ids=[child]) == {"retried": 0, "handled": 1}
    assert funker.call("funker.jobs", do="retry", ids=[job.id]) == {"retried": 1, "relatives": 1}
    assert job.result(RESULT_TIMEOUT_S) == "booked"
