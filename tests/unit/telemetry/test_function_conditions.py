"""The conditions reported for functions, derived from the router's status and from baselines."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.conditions import Condition, causes
from funker.protocol.status import FunctionStatus
from funker.telemetry.error_rates import is_failing
from funker.telemetry.function_conditions import check_unused, diagnose_functions
from funker.telemetry.latency_regression import CallTotals, Latency, compare_latency
from tests.conditions import failure, reported

ERROR = "ConnectionError: warehouse 'berlin' is closed"
ASLEEP = {"wanted": 0, "running": 0, "scaling": {"min": 0}}


def state(**fields) -> FunctionStatus:
    return FunctionStatus.from_json({"wanted": 1, "running": 1, "replicas": [], **fields})


def recent(errors: int, calls: int, error: str = "KeyError: 'x'", good: int = 0) -> dict[str, Any]:
    return {"recent": {"errors": errors, "calls": calls, "error": error, "good": good}}


def diagnosis(status: FunctionStatus, **context) -> tuple[str, str]:
    conditions = diagnose_functions({"shop": status}, **context)["shop"]
    return (
        "; ".join(condition.message for condition in conditions),
        conditions[0].level if conditions else "",
    )


@pytest.mark.parametrize(
    ("fields", "expected", "level"),
    [
        ({}, "", ""),
        ({"failing": "no module x\nmore"}, "Can't start: no module x", "bad"),
        ({"running": 0} | reported(missing="no node"), "Can't start: no node", "bad"),
        (reported(advisory="grace"), "Warning: grace", "note"),
        (reported(missing="no node", advisory="grace"), "Warning: no node; grace", "note"),
        (ASLEEP | reported(wake="no node"), "Can't wake: no node", "bad"),
        (reported(wake="no node"), "", ""),
        (
            {"adopted": {"kind": "web"}} | reported(wake="its new version hasn't served"),
            "Its new version hasn't served",
            "note",
        ),
        (
            {"running": 0} | reported(exiting="replicas end", wake="a:1 has served"),
            "Can't start: replicas end; a:1 has served",
            "bad",
        ),
        ({"free": 1, "unhealthy": 1, "health_problem": "/up hangs"}, "Unhealthy: /up hangs", "bad"),
        (
            {"free": 1, "busy": 2, "draining": 1, "unhealthy": 1, "health_problem": "/up hangs"},
            "1 of 2 replicas unhealthy: /up hangs",
            "note",
        ),
        ({"running": 0} | reported(advisory="grace"), "Starting; Warning: grace", "note"),
        ({"running": 0}, "Starting", "note"),
        # A function with a fresh container for each call has no replica between two calls.
        ({"running": 0} | recent(0, 20, ""), "", ""),
        ({"wanted": 0, "running": 0}, "Stopped. Calls wait until it is scaled up", "note"),
        (
            {"wanted": 0, "running": 0, "scaling": {"min": 0}},
            "Asleep. The next call wakes it",
            "note",
        ),
        (recent(0, 214, ""), "", ""),
        (recent(214, 214), "Every call fails: KeyError: 'x'", "bad"),
        (recent(3, 3, "a\t\x1b[2J b\nc"), "Every call fails: a [2J b", "bad"),
        (recent(213, 214), "99 % fail: KeyError: 'x'", "bad"),
        (recent(15, 300), "5 % fail: KeyError: 'x'", "bad"),
        # Errors among a few calls are only a note, and rare errors among many aren't reported.
        (recent(1, 1), "1 of 1 call failed: KeyError: 'x'", "note"),
        (recent(2, 5), "2 of 5 calls failed: KeyError: 'x'", "note"),
        (recent(2, 300), "", ""),
        (recent(15, 300, good=40), "5 % fail: KeyError: 'x'", "bad"),
        (
            recent(15, 300, good=150),
            "15 of 300 calls failed, but none of the last 150: KeyError: 'x'",
            "note",
        ),
        ({"queued": 1, "waiting_s": 0.2}, "", ""),
        ({"queued": 1, "waiting_s": 2.0}, "1 call waits", "slow"),
        (
            {"queued": 1, "waiting_s": 2.0, "wanted": 0, "running": 0},
            "1 call waits, because the function is stopped",
            "slow",
        ),
        (
            {"queued": 12, "waiting_s": 2.0, "scaling": {"max": 20, "limit": "max"}},
            "12 calls wait, because --max is 20",
            "slow",
        ),
    ],
)
def test_a_status_becomes_a_sentence(fields: dict[str, Any], expected: str, level: str) -> None:
    assert diagnosis(state(**fields)) == (expected, level)


def test_failed_jobs_are_counted() -> None:
    assert diagnosis(state(), dead_jobs={"shop": 143}) == ("143 failed jobs", "bad")


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (failure("schedule", "Has missed it", "shop", 31.0), "Has missed it"),
        (failure("due", "Due jobs don't start", "shop", 31.0), "Due jobs don't start"),
        (failure("due", "Due jobs don't start", "shop", 26.0), ""),
        (failure("due", "Due jobs don't start", "price", 31.0), ""),
    ],
)
def test_a_function_whose_jobs_or_runs_have_stopped_isn_t_ok(
    report: Condition, expected: str
) -> None:
    assert diagnosis(state(), reports=[report, report]) == (expected, "bad" if expected else "")


@pytest.mark.parametrize(
    ("cycle", "expected"),
    [
        (["order", "shop"], "shop and order wait for each other (deadlock)"),
        (["order", "price", "shop"], "shop, order and 1 more wait for each other (deadlock)"),
        (["shop"], "shop waits for itself (deadlock)"),
    ],
)
def test_a_deadlock_is_reported_instead_of_the_replica_limit(
    cycle: list[str], expected: str
) -> None:
    full = {"queued": 12, "waiting_s": 2.0, "scaling": {"max": 20, "limit": "max"}}
    assert diagnosis(state(circle=cycle, **full)) == (expected, "bad")


@pytest.mark.parametrize(
    ("latency", "expected"),
    [
        (Latency(False), ""),
        (Latency(None), ""),
        (Latency(True), "Slow"),
        (Latency(True, slower_since=3), "Slow since version 3"),
        (
            Latency(True, spent={"": 1, "+queue": 9}),
            "Slow, because calls wait for a free replica",
        ),
        (Latency(True, 3, spent={"": 1, "price": 9}), "Slow since version 3"),
    ],
)
def test_a_slower_function_is_named_with_the_version(latency: Latency, expected: str) -> None:
    assert diagnosis(state(), latencies={"shop": latency})[0] == expected


def test_causes_are_named_before_what_they_cause() -> None:
    functions = {
        "price": state(),
        "stock": state(**recent(15, 300, ERROR)),
        "checkout": state(**recent(15, 300, f"FunctionError: {ERROR}")),
        "report": state(**recent(15, 300, "ZeroDivisionError")),
    }
    spent = {"": 10, "+queue": 0, "price": 80, "stock": 5}
    latencies = {
        "price": Latency(True, slower_since=3, median_ms=1400, baseline_ms=300),
        "checkout": Latency(True, spent=spent),
        "report": Latency(False, spent=spent),
    }
    conditions = diagnose_functions(functions, latencies)
    texts = {
        name: [(condition.message, condition.cause) for condition in own]
        for name, own in conditions.items()
    }
    assert texts == {
        "price": [("Slow since version 3", "")],
        "stock": [(f"5 % fail: {ERROR}", "")],
        "checkout": [
            ("5 % fail because of stock", "stock"),
            ("Slow because of price", "price"),
        ],
        # The time of this function hasn't changed, and its error is its own.
        "report": [("5 % fail: ZeroDivisionError", "")],
    }


@pytest.mark.parametrize(
    ("earlier", "since"), [({}, 3), ({40: 5}, 3), ({60: 100}, 3), ({50: 100}, 3), ({40: 100}, 0)]
)
def test_a_version_is_blamed_for_a_slowdown_unless_it_began_fast(earlier, since) -> None:
    before, now = CallTotals(took={40: 100}), CallTotals(took={60: 100})
    latency = compare_latency(now, before, CallTotals(took=earlier), version=3)
    assert (latency.is_slower, latency.slower_since) == (True, since)


def test_a_version_that_began_to_fail_is_named() -> None:
    before, now = CallTotals(calls=1000, errors=2), CallTotals(calls=100, errors=60)
    assert compare_latency(now, before, CallTotals(), version=3).failing_since == 3
    assert (
        compare_latency(
            now, CallTotals(calls=100, errors=55), CallTotals(), version=3
        ).failing_since
        == 0
    )
    assert compare_latency(now, CallTotals(calls=5), CallTotals(), version=3).failing_since == 0
    latency = Latency(failing_since=3)
    assert diagnosis(state(**recent(60, 100)), latencies={"shop": latency}) == (
        "60 % fail since version 3: KeyError: 'x'",
        "bad",
    )


@pytest.mark.parametrize(
    ("errors", "calls", "is_bad"),
    [
        (0, 5, False),
        (2, 2, False),
        (3, 3, True),
        (3, 60, False),
        (9, 10_000, False),
        (15, 300, True),
    ],
)
def test_a_function_is_failing_only_with_enough_errors_and_a_high_enough_rate(
    errors: int, calls: int, *, is_bad: bool
) -> None:
    assert is_failing(errors, calls) == is_bad


@pytest.mark.parametrize(
    ("obstacle", "expected"),
    [
        (causes("failed_wake", "its last start has failed: exit 1"), "Can't start: exit 1"),
        (causes("volume", "exit 1"), "Can't start: exit 1"),
        (causes("wake", "it hasn't served yet"), "Can't start: exit 1; it hasn't served yet"),
    ],
)
def test_a_start_failure_names_an_obstacle_unless_that_is_the_same_failure(obstacle, expected):
    status = FunctionStatus(wanted=1, conditions=(*causes("exiting", "exit 1"), *obstacle))
    assert [each.message for each in diagnose_functions({"web": status})["web"]] == [expected]


def test_slow_callers_are_shown_as_recovering_with_their_callee() -> None:
    latencies = {
        "price": Latency(slow_version=3, recovered_at=14 * 3600 + 240),
        "checkout": Latency(True, spent={"price": 80}),
        "shop": Latency(True, spent={"checkout": 80}),
        "again": Latency(True, slower_since=4, slow_version=3, recovered_at=60),
        "circle": Latency(True, spent={"circle": 80}),
    }
    conditions = diagnose_functions(dict.fromkeys(latencies, state()), latencies)
    assert [(each.level, each.message, each.at) for (each,) in conditions.values()] == [
        ("note", "Was slow in version 3. Recovering", 14 * 3600 + 240),
        ("note", "Was slow because of price. Recovering", 14 * 3600 + 240),
        ("note", "Was slow because of checkout. Recovering", 14 * 3600 + 240),
        ("slow", "Slow since version 4", 0),
        ("slow", "Slow", 0),
    ]


@pytest.mark.parametrize(
    ("age_h", "last_h", "last_call_s", "expected"),
    [
        (99, 10, None, ["No calls for 10 h"]),
        (99, 72, None, ["No calls for 3 days"]),
        (99, 10, 5, []),  # the router has seen a later call
        (99, None, None, ["Never called"]),
        (999, None, None, ["No calls for a week or more"]),
    ],
)
def test_an_unused_function_is_reported_with_its_idle_time(
    age_h, last_h, last_call_s, expected
) -> None:
    now = 1e9
    status = state(created=now - 3600 * age_h, last_call_s=last_call_s)
    conditions = check_unused("shop", status, now - 3600 * last_h if last_h else 0, now)
    assert [condition.message for condition in conditions] == expected


GONE = "Can't start: its image is gone from node1. Deploy it again"


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"wanted": 0, "running": 0, "scaling": {"min": 0}}, GONE),
        ({"running": 0} | reported(exiting="replicas end: No such image"), GONE),
        ({}, ""),
        ({"wanted": 0, "running": 0}, "Stopped. Calls wait until it is scaled up"),
    ],
)
def test_a_missing_image_is_reported_if_a_call_would_need_it(
    fields: dict[str, Any], expected: str
) -> None:
    assert (
        diagnosis(
            state(**fields),
            reports=[failure("image", "its image is gone from node1. Deploy it again", "shop")],
        )[0]
        == expected
    )


WEB = {"adopted": {"kind": "web"}, "http": {"port": 80}}
WORKER = {"adopted": {"kind": "worker"}}
COMPANION = {"adopted": {"kind": "companion"}}
ASLEEP = {"wanted": 0, "running": 0, "scaling": {"min": 0}}
UNREADY = {"unready": "port 80 is closed", "queued": 1}


@pytest.mark.parametrize(
    ("fields", "expected", "level"),
    [
        (WEB | ASLEEP, "Asleep. The next request wakes it", "note"),
        (WORKER | ASLEEP, "Asleep. It wakes when its query is above zero", "note"),
        (COMPANION | ASLEEP, "Asleep. It wakes with the services that need it", "note"),
        (WORKER | {"wanted": 0, "running": 0}, "Stopped", "note"),
        (WORKER | {"starting": 1}, "", ""),
        (WORKER | {"running": 0} | reported(missing="no node"), "Can't start: no node", "bad"),
        (WORKER | reported(advisory="no value"), "Warning: no value", "note"),
        (WEB | UNREADY | {"waiting_s": 5}, "1 call waits", "slow"),
        (
            WEB | UNREADY | {"waiting_s": 30},
            "Can't start: its task isn't ready: port 80 is closed",
            "bad",
        ),
        (
            WEB | {"queued": 2, "waiting_s": 5, "scaling": {"limit": "max", "max": 1}},
            "2 calls wait, because funker.scale.max is 1",
            "slow",
        ),
    ],
)
def test_an_adopted_service_s_conditions_fit_its_kind(fields, expected, level):
    assert diagnosis(state(**fields)) == (expected, level)


@pytest.mark.parametrize(
    ("fields", "last_at", "expected"),
    [(WORKER, 0, []), (COMPANION, 0, []), (WEB, 0, []), (WEB, 1, ["No calls for 2 h"])],
)
def test_an_adopted_service_is_unused_only_since_a_known_request(fields, last_at, expected):
    conditions = check_unused("shop", state(**fields), last_at, now=8000)
    assert [condition.message for condition in conditions] == expected


def test_a_function_that_a_failed_push_has_pinned_is_a_problem() -> None:
    reports = [
        failure("unpushed", "Runs only on node1, because its push failed. Deploy it again", "shop")
    ]
    (condition,) = diagnose_functions({"shop": state()}, reports=reports)["shop"]
    assert condition.level == "bad"
    assert condition.message == "Runs only on node1, because its push failed. Deploy it again"


ROUTER_BACKLOG = {"queued": 1001, "queued_jobs": 1001, "waiting_s": 300.0}
DUE = {"waiting_jobs": {"due": 2998, "due_age_s": 300.0}}


@pytest.mark.parametrize(
    ("fields", "says"),
    [
        (ROUTER_BACKLOG | DUE, "2998 jobs wait (oldest: 5 min)"),
        (DUE, "2998 jobs wait (oldest: 5 min)"),  # quick jobs leave slots free
        (
            ROUTER_BACKLOG | DUE | {"queued": 1003, "scaling": {"max": 2, "limit": "max"}},
            "2 calls wait, because --max is 2; 2998 jobs wait (oldest: 5 min), because --max is 2",
        ),
        (
            ROUTER_BACKLOG | DUE | {"failing": "ImportError"},
            "Can't start: ImportError; 2998 jobs wait (oldest: 5 min)",
        ),
        (
            {"waiting_jobs": {"held": 40, "held_age_s": 9000.0, "due": 1, "due_age_s": 3.0}},
            "40 jobs wait for a concurrency key (oldest: 2 h); 1 job waits (oldest: 3 s)",
        ),
        (ROUTER_BACKLOG, "At least 1001 jobs wait"),
        ({"queued": 1, "queued_jobs": 1, "waiting_s": 2.0, "waiting_jobs": {}}, "1 job waits"),
        ({"waiting_jobs": {"due": 9, "due_age_s": 0.2, "delayed": 9, "suspended": 9}}, ""),
    ],
)
def test_a_backlog_has_the_count_of_the_store_and_not_that_of_the_router(fields, says):
    assert diagnosis(state(**fields))[0] == says
