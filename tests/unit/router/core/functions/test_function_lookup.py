"""Which calls fail at once, because no replica of their function will be able to join."""

from __future__ import annotations

import pytest

from funker.protocol.key_permissions import JOBS
from funker.protocol.messages import Error
from funker.router.core.functions.catalogue import Catalogue
from tests.unit.router.core.harness import (
    CALLER,
    ID,
    REPLICA_1,
    RouterHarness,
    bye,
    error,
    errors,
    with_queued_call,
)

UNROUTED = Catalogue({"add": ()}, unrouted={"add"})
NO_JOBS = Catalogue({"add": ()}, jobs_problem=Error(code="router_unavailable", message="no node"))
CASES = [("add", UNROUTED), (JOBS, NO_JOBS)]


@pytest.mark.parametrize(("function", "catalogue"), CASES)
def test_queued_and_new_calls_of_a_function_that_cannot_be_served_fail(function, catalogue):
    router = with_queued_call(function=function)
    for sent in (router.feed(catalogue), router.submit_call(id="2d" * 16, function=function)):
        assert errors(sent) == [(CALLER, "router_unavailable", True)]
        assert error(sent).function == function


@pytest.mark.parametrize(("function", "catalogue"), [*CASES, ("add", NO_JOBS)])
def test_a_connected_replica_overrides_the_reconciler_s_report(function, catalogue):
    router = RouterHarness()
    router.join_replica(function=function)
    router.advance_with_pings(61, replicas=[REPLICA_1])
    router.feed(catalogue)
    assert errors(router.submit_call(function=function)) == []


@pytest.mark.parametrize(("after_s", "fails"), [(59, False), (60, True)])
def test_a_function_counts_as_routed_for_a_minute_after_a_replica_has_joined(after_s, fails):
    router = RouterHarness()
    router.feed(UNROUTED)
    router.join_replica()
    router.receive(REPLICA_1, bye())
    router.advance(after_s)
    assert bool(errors(router.submit_call())) == fails


def test_a_problem_of_the_job_service_does_not_fail_calls_of_other_functions():
    router = with_queued_call()
    assert router.feed(NO_JOBS) == router.submit_call(id="2d" * 16) == []


def test_a_queued_call_is_not_refused_access_because_of_another_error():
    router = with_queued_call()
    router.feed(Catalogue({"add": ()}))
    lookup, call = router.core._lookup, router.core._open[ID]
    lookup.unrouted = {"add"}
    assert lookup.function_of(call, router.now).code == "router_unavailable"
    assert lookup.recheck_access(call, router.now) is None
