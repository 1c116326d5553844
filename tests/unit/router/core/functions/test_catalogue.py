"""Parsing the reconciler's snapshots, which are applied completely or not at all."""

from __future__ import annotations

import json
from typing import Any

import pytest

from funker.protocol.errors import ProtocolError
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import FunctionStatus
from funker.router.core.functions.catalogue import Catalogue, ReconcilerReports
from tests.conditions import reported

ADD: dict[str, Any] = {
    "names": ["add"],
    "wanted": 2,
    "running": 1,
    "image": "add:1",
    "created": 5.0,
    "routed": True,
    "nodes_without_data": [],
    "hint": "",
    "usage": {"cores": 0.5, "memory": 1000, "unmeasured": {}},
    "sleep_memory": 0,
    "saturation": "",
    "calls": {
        "idempotent": True,
        "retries": 3,
        "backoff": 0.5,
        "max_inflight": 7,
        "max_body": 99,
    },
    "http": {"public": True},
    "triggers": {"schedule": "@daily"},
    "scaling": {"min": 1, "max": 20, "reason": "two calls wait"},
}


def snapshot_body(**functions) -> bytes:
    return json.dumps({"functions": functions}).encode()


def reported_fields(reports: ReconcilerReports, function: str) -> dict[str, Any]:
    """Return the reported fields of a function's status."""
    status = FunctionStatus()
    before = status.to_json()
    reports.add_to({function: status})
    return {k: v for k, v in status.to_json().items() if k not in before or k == "scaling"}


def test_a_snapshot_is_parsed_into_a_catalogue_and_the_functions_status_fields() -> None:
    reports = ReconcilerReports()
    policy = CallPolicy(idempotent=True, retries=3, backoff=0.5, max_inflight=7, max_body=99)
    catalogue = reports.update(snapshot_body(shop_add=ADD), 5.0)
    (tag,) = catalogue.access_tags
    assert catalogue == Catalogue(
        {"shop_add": ("add",)},
        desired_replicas={"shop_add": 2},
        policies={"shop_add": policy},
        keys=[],
        public=frozenset(["shop_add"]),
        changed=["shop_add", ""],
        access_tags=frozenset([tag]),
    )
    assert reports.received_at == 5.0
    reported = {k: v for k, v in ADD.items() if k != "calls"}
    assert reported_fields(reports, "shop_add") == reported | {
        "updating": False,
        "rolled_back": "",
        "rollback_id": "",
        "rollout": {},
        "adopted": {},
        "access_tag": tag,
        "names": ("add",),
        "policy": ADD["calls"],
        "version": 0,
        "digest": "",
        "sleeps": False,
        "timeout_s": 0.0,
    }


def test_a_function_counts_as_changed_unless_only_its_scaling_report_differs() -> None:
    reports = ReconcilerReports()

    def changed(**functions) -> list[str]:
        return sorted(reports.update(snapshot_body(**functions), 1.0).changed)

    assert changed() == [""]
    assert changed(shop_add=ADD, web={"names": []}) == ["shop_add", "web"]
    assert changed(shop_add={**ADD, "scaling": {"target": 3}}, web={"names": []}) == []
    assert changed(shop_add=ADD, web={"names": [], "http": {"hosts": ["a.b"]}}) == ["web"]
    assert changed(shop_add=ADD) == ["web"]


@pytest.mark.parametrize(
    ("before", "after", "is_redeployed"),
    [
        ({"version": 1}, {"version": 2}, True),
        ({"image": "add:1"}, {"image": "add:2"}, True),
        ({"updating": True}, {}, True),
        ({}, {"updating": True}, False),
        ({"wanted": 1}, {"wanted": 0}, False),
    ],
)
def test_a_function_is_redeployed_with_a_new_version_and_at_the_end_of_its_rollout(
    before: dict[str, object], after: dict[str, object], is_redeployed: bool
) -> None:
    reports = ReconcilerReports()
    reports.update(snapshot_body(add={"names": [], **before}), 1.0)
    catalogue = reports.update(snapshot_body(add={"names": [], **after}), 2.0)
    assert ("add" in catalogue.redeployed) is is_redeployed


def test_missing_fields_have_defaults_and_unknown_fields_are_ignored() -> None:
    reports = ReconcilerReports()
    (tag,) = reports.update(snapshot_body(add={"names": [], "colour": "blue"}), 1.0).access_tags
    policy = {"idempotent": False, "retries": 0, "backoff": 0.2, "max_inflight": None}
    policy["max_body"] = 16 * 1024 * 1024
    expected = {"wanted": 0, "running": 0, "image": "", "routed": True, "hint": ""}
    expected |= {"nodes_without_data": []}
    expected |= {"http": {}, "triggers": {}, "created": 0.0, "version": 0}
    expected |= {"sleeps": False, "rollout": {}, "adopted": {}, "access_tag": tag}
    expected |= {
        "timeout_s": 0.0,
        "digest": "",
        "updating": False,
        "rolled_back": "",
        "rollback_id": "",
    }
    expected |= {"usage": {}, "sleep_memory": 0, "saturation": ""}
    expected |= {"names": (), "policy": policy, "scaling": None}
    assert reported_fields(reports, "add") == expected


def test_a_policy_may_have_unknown_fields() -> None:
    catalogue = ReconcilerReports().update(
        snapshot_body(add={**ADD, "calls": {"retries": 2, "colour": "blue"}}), 1.0
    )
    assert catalogue.policies == {"add": CallPolicy(retries=2)}


def test_unrouted_functions_are_listed_separately() -> None:
    catalogue = ReconcilerReports().update(
        snapshot_body(add={**ADD, "routed": False}, sub=ADD), 1.0
    )
    assert catalogue.unrouted == {"add"}


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xff",
        b"[]",
        b"{}",
        b'{"functions": []}',
        b'{"functions": {"add": []}}',
        b"[" * 100_000,
        snapshot_body(add={}),
        snapshot_body(add={"names": "add"}),
        snapshot_body(add={"names": [1]}),
        snapshot_body(add=ADD, sub={**ADD, "wanted": "2"}),
        snapshot_body(add={**ADD, "running": True}),
        snapshot_body(add={**ADD, "routed": None}),
        snapshot_body(add={**ADD, "conditions": [{"level": "note", "kind": "missing", "says": 5}]}),
        snapshot_body(add={**ADD, "scaling": "up"}),
        snapshot_body(add={**ADD, "calls": None}),
        snapshot_body(add={**ADD, "calls": {"idempotent": 1}}),
        snapshot_body(add={**ADD, "calls": {"retries": -1}}),
        snapshot_body(add={**ADD, "calls": {"retries": "3"}}),
        snapshot_body(add={**ADD, "calls": {"backoff": "1s"}}),
        snapshot_body(add={**ADD, "calls": {"max_inflight": 0}}),
        snapshot_body(add={**ADD, "calls": {"max_inflight": True}}),
        snapshot_body(add={**ADD, "calls": {"max_body": "1m"}}),
    ],
)
def test_an_invalid_snapshot_is_refused_and_changes_nothing(body: bytes) -> None:
    reports = ReconcilerReports()
    reports.update(snapshot_body(add=ADD), 1.0)
    with pytest.raises(ProtocolError, match="SNAPSHOT: not a catalogue"):
        reports.update(body, 2.0)
    assert (reports.received_at, reported_fields(reports, "add")["running"]) == (1.0, 1)


def test_a_function_is_without_its_volume_while_the_reconciler_reports_that() -> None:
    fields = reported(volume="it is gone")
    reports = ReconcilerReports()
    assert reports.update(snapshot_body(add=ADD | fields), 1.0).without_volume == {"add"}
    assert reports.update(snapshot_body(add=ADD), 2.0).without_volume == set()
