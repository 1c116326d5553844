"""The JSON form of a router's status."""

from __future__ import annotations

import json

import pytest

from funker.protocol.call_record import CallRecord
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import FunctionStatus, ReplicaStatus, RouterStatus

ADD = FunctionStatus(
    queued=1,
    waiting_s=0.5,
    replicas=[ReplicaStatus(replica="add.1", state="busy", calls=["1d"])],
    wanted=2,
    routed=False,
    circle=("add", "sub"),
    policy=CallPolicy(retries=3),
)


def test_a_status_survives_json() -> None:
    status = RouterStatus(epoch="e", uptime_s=1.5, functions={"add": ADD, "sub": FunctionStatus()})
    assert RouterStatus.from_json(json.loads(json.dumps(status.to_json()))) == status


def test_unknown_fields_are_ignored_and_missing_ones_get_defaults() -> None:
    newer = {"colour": "blue", "queued": 1, "replicas": [{"replica": "r", "mood": "good"}]}
    status = RouterStatus.from_json({"epoch": "e", "moon": "full", "functions": {"add": newer}})
    expected = FunctionStatus(queued=1, replicas=[ReplicaStatus(replica="r")])
    assert status == RouterStatus(epoch="e", functions={"add": expected})


def test_fields_without_a_report_are_left_out() -> None:
    without_report = FunctionStatus().to_json()
    assert without_report["waiting_s"] is None
    reported = {"names", "wanted", "running", "image", "routed", "conditions", "hint", "policy"}
    assert not without_report.keys() & reported
    assert ADD.to_json()["policy"]["retries"] == 3


@pytest.mark.parametrize(
    "record",
    [
        CallRecord("1d", "add", "running"),
        CallRecord("1d", "add", "ok", "add.1", 1234.5, 1, 2, 3, 1, "", "printed"),
    ],
)
def test_a_call_record_has_only_known_fields(record: CallRecord) -> None:
    fields = record.to_json()
    assert None not in fields.values()
    assert CallRecord.from_json(fields | {"colour": "blue"}) == record
