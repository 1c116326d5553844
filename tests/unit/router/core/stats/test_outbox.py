"""The outbox of call records for the job service: sent once final, kept until stored."""

from __future__ import annotations

from funker.protocol.call_record import CallRecord
from funker.protocol.messages import Query
from funker.router.core.stats.call_log import CallLog
from funker.router.core.stats.outbox import (
    MAX_LONG_POLL_S,
    MAX_REPLY_ROWS,
    SETTLE_INTERVAL_S,
    Outbox,
)
from funker.router.core.stats.records import MAX_OUTPUT_CHARS, RawPayloadSample
from funker.telemetry.payload_samples import MAX_SAMPLE_BYTES
from tests.unit.router.core.stats.test_call_log import a_record

FIRST_SEQUENCE = 1000
LONG_POLL = Query(number=1, what="receipts", wait_ms=30_000)


def a_log(*ids: str, size: int = 1 << 20) -> tuple[CallLog, Outbox]:
    outbox = Outbox(FIRST_SEQUENCE, CallRecord._fields, name="calls", size=size)
    log = CallLog()
    log.record_outbox = outbox
    for id in ids:
        log.add(a_record(id), at=1.0)
    return log, outbox


def settle(outbox: Outbox, now: float = 100.0) -> int:
    """Let the records settle. Return the number of long polls that get a reply."""
    return len(outbox.pop_ready(now)) + len(outbox.pop_ready(now + SETTLE_INTERVAL_S))


def batch_ids(outbox: Outbox) -> list[object]:
    batch, _ = outbox.next_batch()
    return [row[0] for row in batch["calls"]]  # type: ignore[attr-defined]


def test_a_long_poll_returns_settled_records_until_their_storage_is_confirmed() -> None:
    log, outbox = a_log()
    assert outbox.hold(b"jobs", LONG_POLL, 99.0)
    assert settle(outbox) == 0
    log.add(a_record("a"), at=1.0)
    assert outbox.pop_ready(101.0) == []
    log.add_output("a", "late")
    log.add(a_record("b"), at=1.0)
    assert [poll.peer for poll in outbox.pop_ready(101.5)] == [b"jobs"]
    batch, last = outbox.next_batch()
    assert batch_ids(outbox) == ["a"]
    assert "late" in batch["calls"][0]  # type: ignore[index]
    # Until it confirms them, the job service gets the same calls again.
    assert not outbox.hold(b"jobs", LONG_POLL, 102.0)
    assert batch_ids(outbox) == ["a"]
    assert outbox.hold(b"jobs", LONG_POLL.replace(seen=last), 102.0)
    assert settle(outbox, 102.0) == 1
    assert batch_ids(outbox) == ["b"]


def test_a_call_with_late_output_is_sent_again() -> None:
    log, outbox = a_log("a", "b")
    settle(outbox)
    _, last = outbox.next_batch()
    log.add_output("a", "late")
    outbox.hold(b"jobs", LONG_POLL.replace(seen=last), 102.0)
    settle(outbox, 102.0)
    batch, last = outbox.next_batch()
    assert batch_ids(outbox) == ["a"]
    assert "late" in batch["calls"][0]  # type: ignore[index]
    outbox.hold(b"jobs", LONG_POLL.replace(seen=last), 103.0)
    assert (batch_ids(outbox), outbox.size) == ([], 0)


def test_a_sequence_number_of_another_router_confirms_no_record() -> None:
    _, outbox = a_log("a")
    settle(outbox)
    for seen in (1, FIRST_SEQUENCE + 1, FIRST_SEQUENCE + 77):
        outbox.hold(b"jobs", LONG_POLL.replace(seen=seen), 102.0)
        assert batch_ids(outbox) == ["a"]


def test_a_long_poll_returns_at_its_timeout() -> None:
    _, outbox = a_log()
    outbox.hold(b"jobs", LONG_POLL.replace(wait_ms=10**9), 100.0)
    assert outbox.pop_ready(99.9 + MAX_LONG_POLL_S) == []
    assert len(outbox.pop_ready(100.0 + MAX_LONG_POLL_S)) == 1


def test_dropped_records_are_counted() -> None:
    log, outbox = a_log(*map(str, range(10)), size=5000)
    batch, _ = outbox.next_batch()
    assert (batch["dropped"], batch["dropped_at"]) == (5, 1.0)
    log.add_output("9", "x" * MAX_OUTPUT_CHARS)
    log.add_output("9", "")
    settle(outbox)
    assert batch_ids(outbox) == ["5", "6", "7", "8", "9"]
    outbox.hold(b"jobs", LONG_POLL.replace(seen=outbox.next_batch()[1]), 100.0)
    assert outbox.size == 0


def test_a_batch_has_a_limited_number_of_calls() -> None:
    _, outbox = a_log(*map(str, range(MAX_REPLY_ROWS + 1)))
    settle(outbox)
    assert len(batch_ids(outbox)) == MAX_REPLY_ROWS


def test_a_closing_router_sends_all_records_at_once_and_marks_the_batch_complete() -> None:
    log, outbox = a_log("a")
    outbox.hold(b"jobs", LONG_POLL, 100.0)
    outbox.is_closing = True
    assert len(outbox.pop_ready(100.0)) == 1
    batch, last = outbox.next_batch()
    assert (batch_ids(outbox), batch["complete"]) == (["a"], True)
    outbox.hold(b"jobs", LONG_POLL.replace(seen=last), 100.0)
    log.add(a_record("b"), at=1.0)
    outbox.pop_ready(100.0)
    assert batch_ids(outbox) == ["b"]


def test_a_closing_router_sends_seconds_of_a_busy_functions_records_in_one_reply() -> None:
    _, outbox = a_log(*map(str, range(5000)), size=32 << 20)
    outbox.is_closing = True
    outbox.pop_ready(100.0)
    assert outbox.next_batch()[0]["complete"]


def test_calls_of_builtin_functions_are_not_put_in_the_outbox() -> None:
    log, outbox = a_log()
    log.add(a_record("a", "funker.jobs"), at=1.0)
    assert outbox.size == 0
    assert log.find("a") is not None


def test_the_record_has_the_cpu_time_and_memory_of_the_result() -> None:
    log, _ = a_log()
    header = b'{"id":"a","times":{"run":1},"process":{"cpu_us":812,"memory":4096}}'
    log.add(a_record("a"), at=1.0, header=header)
    record = log.find("a")
    assert record is not None
    assert (record.cpu_us, record.memory, record.exit) == (812, 4096, None)


def test_usage_statistics_with_a_malformed_name_are_ignored() -> None:
    log, _ = a_log()
    log.add(a_record("a"), at=1.0, header=b'{"id":"a","process":{"}":1,"cpu_us":2}}')
    record = log.find("a")
    assert record is not None
    assert record.cpu_us is None


def rows(log: CallLog, what: str, now: float) -> list[dict[str, object]]:
    settle(log.outboxes[what], now)
    batch, _ = log.outboxes[what].next_batch()
    assert batch["fields"]
    return [dict(zip(batch["fields"], row, strict=True)) for row in batch["rows"]]  # type: ignore


def test_the_calls_of_a_minute_are_counted_when_the_minute_is_over() -> None:
    log = CallLog()
    log.add(a_record("a", queue_ms=5, run_ms=90), at=60.0, downstream_ms={"price": 70})
    log.add(a_record("b", outcome="function_error", run_ms=1), at=61.0, downstream_ms={"price": 1})
    log.add(a_record("c", outcome="cancelled"), at=62.0)
    log.count(a_record("", run_ms=90), at=119.0, number=3)
    log.add(a_record("d", "funker.jobs"), at=119.0)
    assert rows(log, "minutes", 1.0) == []
    log.end_minute(120.0)
    (minute,) = rows(log, "minutes", 2.0)
    assert minute == {
        "function": "add",
        "version": 0,
        "at": 60,
        "calls": 6,
        "errors": 1,
        "queue_ms": 10,
        "run_ms": 4 * 92 + 3 + 5,
        "took": {22: 1, 21: 3},
        "others": {"price": 71},
        "statuses": {},
        "paths": {},
    }
    log.end_minute(180.0)
    assert len(rows(log, "minutes", 3.0)) == 1, "a minute without calls has no row"


def test_each_version_has_its_own_minute() -> None:
    log = CallLog()
    log.add(a_record("a"), at=60.0)
    for version in (1, 1, 2):
        report = {"image": "add:1", "created": 5.0, "version": version, "digest": ""}
        log.update({"add": report})
        log.add(a_record(f"b{version}"), at=61.0)
    log.end_minute(62.0, is_last=True)
    rollups = rows(log, "minutes", 1.0)
    assert [(row["version"], row["at"], row["calls"]) for row in rollups] == [
        (1, 60, 3),
        (2, 60, 1),
    ]


def test_payload_samples_have_their_own_outbox_and_are_truncated_to_valid_text() -> None:
    log = CallLog()
    succeeded = RawPayloadSample("", b'{"x":1}', "application/json", "größe".encode() * 900)
    log.add(a_record("a"), at=1.0, sample=succeeded, header=b'{"content_type":"text/plain"}')
    failed = RawPayloadSample(
        "x=1", b"\xff\x00", "image/png", traceback="a\n" * 9000 + "KeyError: 'x'"
    )
    log.add(a_record("b", outcome="function_error"), at=2.0, sample=failed)
    log.add(a_record("c"), at=3.0)
    first, second = rows(log, "contents", 1.0)
    assert (first["id"], first["input"], first["answer_type"]) == ("a", '{"x":1}', "text/plain")
    assert str(first["answer"]).startswith("größegröße")
    assert MAX_SAMPLE_BYTES - 4 < len(str(first["answer"]).encode()) <= MAX_SAMPLE_BYTES
    assert (second["query"], second["input"], second["answer"]) == ("x=1", None, "")
    assert str(second["traceback"]).endswith("KeyError: 'x'")
    assert len(str(second["traceback"])) < MAX_SAMPLE_BYTES + 10
