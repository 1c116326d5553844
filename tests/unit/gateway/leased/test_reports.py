"""The reports with which a router records leased calls."""

import pytest

from funker.gateway.leased.reports import MAX_REPORT_CHARS, Reports, SentCall
from funker.protocol.call_record import MAX_PATH_CHARS
from funker.protocol.messages import Output
from funker.telemetry.leased_calls import LeasedCall, LeaseReport
from funker.telemetry.payload_samples import MAX_SAMPLE_BYTES
from tests.unit.gateway.leased.samples import HTTP, TERMS, call, call_id, result


def add(reports, number, *, lease="lease", replica="add.1", ended_at=0.0):
    reports.add(SentCall(call(number), lease, TERMS, replica, 0.0), result(number), ended_at)


def take(reports, now):
    """Return the lease, the replica and the numbers of the calls of each report."""
    parsed = [(served.id, LeaseReport.from_json(served.body)) for served in reports.take(now)]
    return [
        (lease, report.replica, [int(record.id, 16) for record in report.calls])
        for lease, report in parsed
    ]


def record_of(leased_call, its_result, terms=TERMS):
    """Return the record of a call that has taken 10 ms, and is reported a second later."""
    reports = Reports()
    reports.add(SentCall(leased_call, "lease", terms, "add.1", 1.0), its_result, 1.01)
    (served,) = reports.take(2.01)
    assert served.for_calls
    (record,) = LeaseReport.from_json(served.body).calls
    return record


def test_a_record_has_the_call_s_times_sizes_and_request_line():
    created = result(times={"run": 3}, process={"cpu_us": 5}, http={"status": 201})
    expected = LeasedCall(call_id(1), 1000, 7, 3, "POST", "/sum", 201, 2, 1, {"cpu_us": 5}, "", [])
    assert record_of(call(), created) == expected


def test_missing_fields_have_defaults():
    record = record_of(call(body=None, http={**HTTP, "path": ""}), result(body=None, times={}))
    assert (record.path, record.status, record.run_ms) == ("/", 200, 0)
    assert (record.body_size, record.result_size) == (0, 0)


def test_a_run_time_never_exceeds_what_the_gateway_has_measured():
    record = record_of(call(), result(times={"run": 11}))
    assert (record.queue_ms, record.run_ms) == (0, 10)


def test_method_and_path_are_truncated():
    text = "x" * (MAX_PATH_CHARS + 1)
    record = record_of(call(http={**HTTP, "method": text, "path": text}), result())
    assert record.method == record.path == text[:-1]


def test_a_sample_keeps_one_byte_more_than_the_limit_to_show_the_truncation():
    size = MAX_SAMPLE_BYTES + 1
    record = record_of(
        call(body=b"\xff" * 2 * size, content_type="a/b"),
        result(body=b"\xfe" * 2 * size, content_type="c/d"),
        TERMS._replace(record=True),
    )
    assert record.sample == ["x=1", "\xff" * size, "a/b", "\xfe" * size, "c/d"]


@pytest.mark.parametrize(("now", "numbers"), [(1.049, [1]), (1.05, [1, 2])])
def test_a_call_waits_50_ms_for_its_output(now, numbers):
    reports = Reports()
    add(reports, 1, ended_at=0.0)
    add(reports, 2, ended_at=1.0)
    assert take(reports, now) == [("lease", "add.1", numbers)]


def test_each_lease_and_replica_has_its_own_report():
    reports = Reports()
    add(reports, 1)
    add(reports, 2, replica="unlisted")
    add(reports, 3, lease="next")
    add(reports, 4)
    assert take(reports, 1.0) == [
        ("lease", "add.1", [1, 4]),
        ("lease", "unlisted", [2]),
        ("next", "add.1", [3]),
    ]
    assert not reports


def test_much_output_is_split_into_several_reports():
    reports = Reports()
    for number in range(5):
        add(reports, number)
        reports.add_output(Output(id=call_id(number), text="x" * (MAX_REPORT_CHARS // 2)), "add.1")
    assert [numbers for *_, numbers in take(reports, 1.0)] == [[0, 1], [2, 3], [4]]


def test_many_calls_are_split_into_several_reports():
    reports = Reports()
    for number in range(1000):
        add(reports, number)
    assert max(len(served.body) for served in reports.take(1.0)) <= MAX_REPORT_CHARS


def test_the_output_of_an_unknown_call_is_dropped():
    reports = Reports()
    reports.add_output(Output(id=call_id(1), text="hi"), "add.1")
    add(reports, 1)
    (served,) = reports.take(1.0)
    assert LeaseReport.from_json(served.body).calls[0].output == ""


def test_output_is_forgotten_once_it_is_reported():
    reports = Reports()
    add(reports, 1)
    reports.add_output(Output(id=call_id(1), text="hi"), "add.1")
    take(reports, 1.0)
    add(reports, 1)
    (served,) = reports.take(1.0)
    assert LeaseReport.from_json(served.body).calls[0].output == ""
