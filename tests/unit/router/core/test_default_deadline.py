"""Without a deadline, the timeout of its function decides how long a call may wait and run."""

from funker.protocol.defaults import DEFAULT_CALL_DEADLINE_S, QUEUE_ALLOWANCE_S
from funker.protocol.messages import Accept, Error, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from tests.unit.router.core.harness import (
    CALLER,
    ID,
    REPLICA_1,
    RouterHarness,
    dispatched,
    errors,
)

TIMEOUT_S = 200.0


def with_call(**policy):
    router = RouterHarness()
    policies = {"add": CallPolicy(**policy)}
    router.feed(Catalogue({"add": ()}, desired_replicas={"add": 1}, policies=policies))
    router.attach_caller()
    router.submit_call(deadline_ms=None)
    return router


def run_for(router, seconds):
    return errors(router.advance_with_pings(seconds, CALLER, replicas=[REPLICA_1]))


def test_the_wait_for_a_replica_follows_from_the_timeout():
    for timeout_s, wait_s in (
        (5.0, DEFAULT_CALL_DEADLINE_S),
        (TIMEOUT_S, TIMEOUT_S + QUEUE_ALLOWANCE_S),
    ):
        router = with_call(timeout_s=timeout_s)
        assert errors(router.advance_with_pings(wait_s - 1, CALLER)) == []
        assert errors(router.advance_with_pings(2, CALLER)) == [(CALLER, "deadline_exceeded", True)]


def test_a_call_that_starts_late_may_still_run_for_its_whole_timeout():
    router = with_call(timeout_s=TIMEOUT_S)
    router.advance_with_pings(TIMEOUT_S, CALLER)
    ((_, call),) = [pair for pair in router.join_replica() if dispatched([pair])]
    assert call.deadline_ms > 1000 * TIMEOUT_S
    router.receive(REPLICA_1, Accept(id=ID))
    assert run_for(router, TIMEOUT_S) == []
    result = Result(id=ID, body=b"3")
    assert (CALLER, result) in router.receive(REPLICA_1, result)


def test_a_call_is_retried_after_a_long_run():
    router = with_call(timeout_s=TIMEOUT_S, idempotent=True, retries=1, backoff=5.0)
    router.join_replica()
    router.receive(REPLICA_1, Accept(id=ID))
    assert run_for(router, TIMEOUT_S + QUEUE_ALLOWANCE_S - 0.01) == []
    failure = Error(id=ID, code="function_error", message="no")
    assert errors(router.receive(REPLICA_1, failure)) == []
    assert run_for(router, 10) == []
