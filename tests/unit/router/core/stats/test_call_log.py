"""The bounded call log: ordering, totals, and output that arrives late."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.call_record import CallRecord, outcome_of_status
from funker.protocol.messages import Query
from funker.protocol.status import FunctionStatus
from funker.router.core.stats.call_log import CallLog
from funker.router.core.stats.records import MAX_OUTPUT_CHARS


def a_record(id: str, function: str = "add", outcome: str = "ok", **fields) -> CallRecord:
    values: dict[str, Any] = {
        "id": id,
        "function": function,
        "outcome": outcome,
        "replica": "add.1",
        "queue_ms": 1,
        "start_ms": 2,
        "run_ms": 3,
        "attempt": 1,
        "message": "",
        "output": "",
    }
    return CallRecord(**values | fields)


def a_log(*records: CallRecord, calls: int = 10) -> CallLog:
    log = CallLog(calls)
    for at, record in enumerate(records):
        log.add(record, at=float(at))
    return log


def ids(entries: list[CallRecord]) -> list[str]:
    return [entry.id for entry in entries]


def test_a_call_is_found_by_its_id_with_its_times_and_the_wall_clocks_time() -> None:
    log = CallLog()
    log.add(a_record("a", message="no", outcome="function_error"), at=1234.56789)
    record = log.find("a")
    assert record is not None
    assert record.to_json() == {
        "id": "a",
        "function": "add",
        "outcome": "function_error",
        "replica": "add.1",
        "at": 1234.568,
        "queue_ms": 1,
        "start_ms": 2,
        "run_ms": 3,
        "attempt": 1,
        "message": "no",
        "output": "",
    }
    assert log.find("b") is None


def test_calls_of_funkers_own_functions_are_listed_only_by_name() -> None:
    log = a_log(a_record("a"), a_record("b", "funker.jobs"))
    assert ids([*log.last()]) == ["a"]
    assert ids([*log.last("funker.jobs")]) == ["b"]


def test_the_last_calls_come_newest_first() -> None:
    log = a_log(a_record("a"), a_record("b", "sub"), a_record("c"))
    assert ids(log.last("add")) == ["c", "a"]
    assert ids(log.last()) == ["c", "b", "a"]
    assert list(log.last("mul")) == []


def test_of_each_function_only_the_last_calls_are_kept() -> None:
    log = a_log(*(a_record(str(n)) for n in range(5)), a_record("x", "sub"), calls=2)
    assert ids(log.last("add")) == ["4", "3"]
    assert log.find("2") is None
    assert log.find("x") is not None


def test_the_totals_include_calls_that_the_log_has_evicted() -> None:
    records = [a_record(str(n), outcome="ok" if n % 2 else "function_error") for n in range(5)]
    totals = a_log(*records, calls=1).totals["add"]
    assert (totals.calls, totals.errors) == (5, 3)


def test_a_status_counts_the_recent_calls_of_the_current_version_only() -> None:
    log = a_log(a_record("a"), a_record("b", outcome="replica_lost"))

    def recent_calls(image: str = "") -> tuple[int, int, str]:
        if image:
            log.update({"add": {"image": image, "created": None, "version": None, "digest": ""}})
        status = FunctionStatus()
        log.add_to({"add": status, "sub": FunctionStatus()}, 3.0)
        assert (status.calls, status.errors) == (2, 1)
        return status.recent.calls, status.recent.errors, status.recent.error

    assert recent_calls() == recent_calls("add:1") == recent_calls() == (2, 1, "replica_lost")
    assert recent_calls("add:2") == recent_calls() == (0, 0, "")


def test_while_calls_wait_a_status_shows_how_many_cores_each_call_needs() -> None:
    log = a_log(a_record("a", run_ms=100, cpu_us=30_000))
    log.add(a_record("b", run_ms=300), at=1.0, header=b'{"id":"b","process":{"cpu_us":90000}}')
    log.add(a_record("c", run_ms=1000), at=1.0)  # its CPU time isn't known
    status, without_queue = FunctionStatus(queued=1), FunctionStatus()
    log.add_to({"add": status}, 2.0)
    log.add_to({"add": without_queue}, 2.0)
    assert (status.recent.cores, without_queue.recent.cores) == (0.3, None)


def test_output_that_arrives_after_the_outcome_is_added() -> None:
    log = a_log(a_record("a"))
    log.add_output("a", "hello\n")
    log.add_output("unknown", "hello\n")
    assert next(log.last()).output == "hello\n"


def test_the_end_of_a_long_output_is_kept() -> None:
    log = a_log(a_record("a", output="x" * MAX_OUTPUT_CHARS + "end"))
    assert next(log.last()).output == "x" * (MAX_OUTPUT_CHARS - 3) + "end"
    log.add_output("a", "y" * MAX_OUTPUT_CHARS + "END")
    assert next(log.last()).output == "y" * (MAX_OUTPUT_CHARS - 3) + "END"


def test_of_a_call_that_ends_twice_the_last_end_counts() -> None:
    log = a_log(a_record("a", outcome="replica_lost"), a_record("a"), calls=1)
    record = log.find("a")
    assert record is not None
    assert record.outcome == "ok"


def test_the_least_recently_called_function_is_evicted() -> None:
    log = CallLog(functions=2)
    for at, (id, function) in enumerate([("a", "add"), ("b", "sub"), ("c", "add"), ("d", "mul")]):
        log.add(a_record(id, function), at=float(at))
    assert ids(log.last()) == ["d", "c", "a"]
    assert (log.find("b"), list(log.last("sub"))) == (None, [])
    assert log.totals.keys() == {"add", "mul"}


def test_the_oldest_calls_are_evicted_when_the_log_exceeds_its_size() -> None:
    log = CallLog(size=20_000)
    for n in range(10):
        log.add(a_record(str(n), f"f{n % 3}"), at=float(n))
        log.add_output(str(n), "x" * MAX_OUTPUT_CHARS)
    log.add(a_record("last"), at=10.0)
    assert ids(log.last()) == ["last", "9", "8"]
    assert log.totals["f0"].calls == 4
    for id in ("9", "8"):
        log.add_output(id, "")
    assert log._size < 4000


def test_a_recreated_function_does_not_inherit_the_calls_of_the_removed_one() -> None:
    log = a_log(a_record("a", outcome="function_error"), a_record("b"))

    def recent(created: float | None = None) -> int:
        report = {"image": "add:1", "created": created, "version": None, "digest": ""}
        log.update({"add": report})
        status = {"add": FunctionStatus()}
        log.add_to(status, 2.0)
        return status["add"].recent.calls

    assert recent(created=0.0) == recent(created=5.0) == recent() == 2
    assert recent(created=6.0) == 0


def reconciler_report(version: int = 1, created: float = 0.0) -> dict[str, Any]:
    """The reconciler's report on a function. Odd versions have the same image."""
    image = version % 2
    return {
        "image": f"add:{image}",
        "digest": f"sha256:{image}",
        "created": created,
        "version": version,
    }


def recent_errors(log: CallLog, at: float) -> tuple[int, int]:
    status = FunctionStatus()
    log.add_to({"add": status}, at)
    return status.recent.errors, status.recent.calls


@pytest.mark.parametrize("named_at", [2.0, 62.0], ids=["in the same minute", "a minute later"])
def test_failures_of_a_version_count_before_and_after_the_reconciler_names_it(
    named_at: float,
) -> None:
    log = CallLog()
    log.update({"add": reconciler_report(1)})
    log.add(a_record("a", image="sha256:1"), at=1.0)
    for id in "bcd":
        log.add(a_record(id, outcome="function_error", image="sha256:0"), at=1.0)
    log.update({"add": reconciler_report(1)})
    assert recent_errors(log, named_at) == (3, 4)
    log.update({"add": reconciler_report(2)})
    assert recent_errors(log, named_at) == (3, 3)


@pytest.mark.parametrize(("updating", "expected"), [(False, (1, 1)), (True, (0, 0))])
def test_an_earlier_image_is_back_when_a_replica_starts_with_it_outside_of_a_rollout(
    updating: bool, expected: tuple[int, int]
) -> None:
    log = CallLog()
    log.update({"add": reconciler_report(1)})
    log.add(a_record("a", image="sha256:1"), at=1.0)
    log.update({"add": reconciler_report(2) | {"updating": updating}})
    log.on_joined("add", "sha256:1")
    log.add(a_record("b", outcome="function_error", image="sha256:1"), at=1.0)
    assert recent_errors(log, 2.0) == expected


def test_calls_are_attributed_to_the_version_that_ran_them() -> None:
    """The second version fails, and its replicas still end calls after the rollback."""
    log, error = CallLog(), {"outcome": "function_error", "image": "sha256:0"}
    for version, calls in ((1, {"ok": 3}), (2, {"bad": 4}), (3, {"ok": 5, "bad": 2})):
        log.update({"add": reconciler_report(version)})
        for kind, number in calls.items():
            for id in range(number):
                fields = error if kind == "bad" else {"image": "sha256:1"}
                log.add(a_record(f"{version} {kind} {id}", **fields), at=1.0)
    status = FunctionStatus()
    log.add_to({"add": status}, 1.0)
    assert (status.recent.calls, status.recent.errors, status.recent.good) == (5, 0, 5)
    assert (status.calls, status.errors) == (14, 6)
    log.end_minute(60.0)
    outbox = log.outboxes["minutes"]
    outbox.hold(b"jobs", Query(number=1, what="minutes"), 0.0)
    batch, _ = outbox.next_batch()
    rows = {rollup.version: (rollup.calls, rollup.errors) for rollup in batch["rows"]}
    assert rows == {1: (3, 0), 2: (6, 6), 3: (5, 0)}


def test_two_functions_of_one_name_count_apart_in_the_same_minute() -> None:
    log = CallLog()
    for created, calls in ((61.5, "abc"), (90.0, "d")):
        log.update({"add": reconciler_report(created=created)})
        for id in calls:
            log.add(a_record(id), at=created + 1)
    log.end_minute(120.0)
    outbox = log.outboxes["minutes"]
    outbox.hold(b"jobs", Query(number=1, what="minutes"), 0.0)
    batch, _ = outbox.next_batch()
    assert [(rollup.at, rollup.calls) for rollup in batch["rows"]] == [(62, 3), (90, 1)]


def test_only_handler_errors_and_5xx_statuses_count_as_the_function_s_faults() -> None:
    log = CallLog()
    for id, outcome in enumerate(["ok", "function_error", "replica_lost", "deadline_exceeded"]):
        log.add(a_record(str(id), outcome=outcome), at=1.0)
    for http_status in (404, 502):
        outcome, message = outcome_of_status(http_status)
        log.add(a_record(str(http_status), outcome=outcome, message=message), at=1.0)
    status = FunctionStatus()
    log.add_to({"add": status}, 1.0)
    assert (status.calls, status.errors, status.faults) == (6, 4, 2)
    assert (status.recent.errors, status.recent.error) == (4, "responded with status 502")
