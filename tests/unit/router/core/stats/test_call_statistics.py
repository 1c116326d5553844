"""Call statistics over a sliding window of recent minutes."""

from __future__ import annotations

import random

import pytest

from funker.protocol.call_record import CallRecord
from funker.protocol.messages import Denied
from funker.protocol.status import RecentCalls
from funker.router.core.stats.call_statistics import Totals
from funker.telemetry.rollups import RECENT_MINUTES


def add(totals: Totals, run_ms: int, error: str = "") -> None:
    outcome = "function_error" if error else "ok"
    totals.add(CallRecord("a", "add", outcome, run_ms=run_ms, message=error))


def end_minute(totals: Totals, minute: int) -> None:
    assert sum(counted.calls for counted in totals.take_rollups("add", minute)) == 10


def test_without_calls_nothing_is_recent() -> None:
    assert Totals().recent(0) == RecentCalls()


def test_this_minute_and_the_last_ones_are_recent() -> None:
    totals = Totals()
    for minute in range(8):
        for _ in range(10):
            add(totals, 4, "KeyError: 'x'\nmore")
        end_minute(totals, minute)
    for _ in range(10):
        add(totals, 8)
    recent = totals.recent(8)
    assert (recent.calls, recent.errors, recent.good) == (
        10 * RECENT_MINUTES + 10,
        10 * RECENT_MINUTES,
        10,
    )
    assert (recent.error, recent.median_s, recent.p95_s) == ("KeyError: 'x'", 0.004, 0.009)
    end_minute(totals, 8)
    recent = totals.recent(8 + RECENT_MINUTES)
    assert (recent.calls, recent.errors, recent.error, recent.good) == (10, 0, "", 10)
    assert totals.recent(9 + RECENT_MINUTES) == RecentCalls()


@pytest.mark.parametrize("typical_ms", [1, 20, 900, 60_000])
def test_latency_percentiles_are_accurate_to_an_eighth(typical_ms: int) -> None:
    rng = random.Random(typical_ms)
    times = sorted(round(rng.lognormvariate(0, 1) * typical_ms) for _ in range(999))
    totals = Totals()
    for time in times:
        add(totals, time)
    recent = totals.recent(0)
    assert recent.median_s == pytest.approx(times[499] / 1000, rel=0.126, abs=0.0005)
    assert recent.p95_s == pytest.approx(times[949] / 1000, rel=0.126, abs=0.0005)


@pytest.mark.parametrize(("outcome", "status"), [("ok", 101), ("ok", 200), ("cancelled", 200)])
def test_a_stream_counts_as_latency_only_until_it_begins(outcome: str, status: int) -> None:
    totals = Totals()
    times = {"queue_ms": 1, "run_ms": 60_003, "stream_ms": 60_000}
    totals.add(CallRecord("a", "add", outcome, "add.one", status=status, **times))
    assert totals.recent(0).p95_s == 0.004
    assert totals.runs[outcome].sum == 0.003
    assert [rollup.run_ms for rollup in totals.take_rollups("add", 0)] == [3]


@pytest.mark.parametrize(
    ("outcome", "fields", "counter"),
    [
        ("ok", {}, ""),
        ("ok", {"status": 302}, ""),
        ("ok", {"status": 400}, "client_errors"),
        ("ok", {"status": 499}, "client_errors"),
        ("bad_request", {}, "client_errors"),  # a `CallerError`, or invalid arguments
        ("payload_too_large", {"replica": ""}, "client_errors"),
        ("server_error", {"status": 503}, "faults"),
        ("function_error", {}, "faults"),
        ("deadline_exceeded", {"status": 504}, "faults"),
        ("deadline_exceeded", {"status": 504, "replica": ""}, "unanswered"),  # in the queue
        ("replica_lost", {"status": 502}, "faults"),  # the server has dropped the connection
        ("replica_lost", {"status": 200}, "faults"),  # in the middle of the body
        ("replica_lost", {"status": 502, "replica": ""}, "unanswered"),  # with its node
        ("router_unavailable", {"status": 503}, "unanswered"),  # the gateway is shutting down
        ("cancelled", {"status": 500}, "faults"),
        ("cancelled", {"status": 404}, "client_errors"),
        ("cancelled", {"status": 200}, ""),
        ("cancelled", {"stream_ms": 0}, ""),
        ("cancelled", {}, "unanswered"),
    ],
)
def test_a_call_is_counted_by_what_its_caller_got(outcome: str, fields, counter: str) -> None:
    totals = Totals()
    totals.add(CallRecord("a", "add", outcome, **{"replica": "add.one", **fields}), 2)
    for name in ("faults", "client_errors", "unanswered"):
        assert getattr(totals, name) == (2 if name == counter else 0), name


@pytest.mark.parametrize(("outcome", "step_failures"), [("ok", 1), ("function_error", 0)])
def test_a_call_with_a_failed_step_is_counted_once(outcome: str, step_failures: int) -> None:
    totals = Totals()
    totals.add(CallRecord("a", "add", outcome), has_failed_step=True)
    assert totals.step_failures == totals.recent(0).step_failures == step_failures
    assert totals.faults == totals.errors == totals.recent(0).errors == 1 - step_failures


@pytest.mark.parametrize(
    ("fields", "abandoned"),
    [({"method": "GET"}, 1), ({"method": "GET", "status": 200}, 0), ({}, 0)],
)
def test_a_request_is_abandoned_if_its_client_leaves_before_a_response(fields, abandoned) -> None:
    totals = Totals()
    totals.add(CallRecord("a", "add", "cancelled", **fields))
    assert totals.recent(0).abandoned == abandoned


def test_recent_calls_are_counted_after_the_clock_is_set_back() -> None:
    totals = Totals()
    for _ in range(10):
        add(totals, 1)
    end_minute(totals, 5000)
    add(totals, 1, "no")
    assert (totals.recent(1000).calls, totals.recent(1000).errors) == (1, 1)
    add(totals, 10**12)  # a call of thirty years, which counts as one of more than a day
    assert totals.recent(1000).calls == 2


def test_refusals_are_4xx_statuses_of_their_minute_but_no_calls() -> None:
    totals = Totals()
    totals.add_refusals(Denied(function="add", code="rate_limited", count=34, message="too many"))
    (rollup,) = totals.take_rollups("add", 0)
    assert (rollup.calls, rollup.statuses) == (0, {"4xx": 34})
    assert (totals.recent(1).refused, totals.recent(1).client_errors) == (34, 0)
