"""Calls and leases whose function's HTTP settings change while they wait or run."""

from __future__ import annotations

import json

import pytest

from funker.protocol.messages import Cancel, Part, Result
from funker.protocol.status import FunctionStatus
from funker.router.core.functions.catalogue import ReconcilerReports
from funker.telemetry.proxy_stats import STALE_ACCESS
from tests.unit.router.core.desk import ANN, ID, ONE, OTHER_ID, Desk, errors, handed

WIDE = {"public_paths": ["/hook"], "host": "a.example"}


def report(router, http):
    """Give the router a catalogue. Return the function's tag, and the messages that follow."""
    reports = ReconcilerReports()
    body = json.dumps({"functions": {"add": {"names": [], "http": http}}}).encode()
    messages = router.sees(reports.update(body, router.now))
    status = FunctionStatus()
    reports.add_to({"add": status})
    return status.access_tag, messages


@pytest.fixture
def router():
    router = Desk()
    router.attach()
    return router


def test_a_call_with_an_outdated_tag_is_refused(router):
    tag, _ = report(router, WIDE)
    report(router, {})
    assert errors(router.called(access_tag=tag)) == [(ANN, STALE_ACCESS, True)]


@pytest.mark.parametrize(
    ("http", "is_refused"),
    [(WIDE, False), (WIDE | {"host": "b.example"}, False), ({"host": "a.example"}, True)],
)
def test_a_queued_call_is_checked_again_when_it_is_dispatched(router, http, is_refused):
    tag, _ = report(router, WIDE)
    assert router.called(access_tag=tag) == []
    report(router, http)
    messages = router.joins(ONE)
    assert errors(messages) == ([(ANN, STALE_ACCESS, True)] if is_refused else [])
    assert handed(messages) == ([] if is_refused else [(ONE, ID)])
    assert router.records == [], "the gateway repeats the request, so it hasn't failed"


def test_a_call_with_an_outdated_tag_is_not_prefetched(router):
    tag, _ = report(router, WIDE)
    router.joins(ONE, prefetch=8)
    for id in (OTHER_ID, "2d" * 16, ID):
        router.called(id=id, access_tag="" if id != ID else tag)
    report(router, {})
    messages = router.hears(ONE, Result(id=OTHER_ID, times={"run": 0}))
    assert handed(messages) == [(ONE, "2d" * 16)]


def test_a_lease_is_recalled_when_its_tag_is_outdated(router):
    tag, _ = report(router, WIDE)
    router.joins(ONE, visits=True)
    router.called(visit=True, stream=100, access_tag=tag)
    router.hears(ONE, Part(id=ID, replica="add.one", body=b"address"))
    assert report(router, WIDE)[1] == []
    assert report(router, {})[1] == [(ANN, Cancel(id=ID))]
