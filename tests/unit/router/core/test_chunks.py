"""The router forwards streamed results and request bodies, and doesn't retry their calls."""

from __future__ import annotations

import pytest

from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.defaults import MAX_STREAM_DURATION_S
from funker.protocol.messages import Accept, Ack, Cancel, Error, Message, More, Part, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.state.liveness import LOST_AFTER_S, SWEEP_INTERVAL_S
from funker.router.core.state.open_calls import OUTCOME_GRACE_S
from tests.unit.router.core.harness import (
    CALLER,
    DEADLINE_S,
    ID,
    OTHER_CALLER,
    REPLICA_1,
    REPLICA_2,
    RouterHarness,
    bye,
    dispatched,
    error,
    errors,
    queried,
    with_answered_call,
    with_queued_call,
    with_sent_call,
)

RAISED = Error(id=ID, code="function_error", message="ValueError: no")


def chunk(at: int = 0, body: bytes = b"abc", **fields: object) -> Part:
    return Part(id=ID, at=at, body=body, **fields)


def with_streaming_call(**fields: object) -> RouterHarness:
    """Return a router that has forwarded the first chunk of a result."""
    router = with_sent_call(REPLICA_2, stream=100, **fields)
    assert router.receive(REPLICA_1, chunk()) == [(CALLER, chunk())]
    assert router.phase() == "running"
    return router


def test_chunks_and_window_updates_are_forwarded() -> None:
    router = with_streaming_call()
    assert router.receive(REPLICA_1, chunk(3)) == [(CALLER, chunk(3))]
    more = More(id=ID, seen=3, room=200)
    assert router.receive(CALLER, more) == [(REPLICA_1, more)]
    result = Result(id=ID, end=6)
    assert router.receive(REPLICA_1, result) == [(CALLER, result)]
    assert router.receive(REPLICA_1, chunk(3)) == [(CALLER, chunk(3))], (
        "a repeated chunk is forwarded, too"
    )


@pytest.mark.parametrize("message", [chunk(), More(id=ID, room=9)])
def test_chunks_from_peers_without_the_call_are_dropped(message: Message) -> None:
    router = with_streaming_call()
    assert router.receive(REPLICA_2, message) == []
    assert router.receive(OTHER_CALLER, message) == []
    assert with_queued_call().receive(CALLER, message) == [], "no replica has it"
    assert RouterHarness().receive(CALLER, message) == []


def test_the_deadline_no_longer_applies_after_the_first_chunk() -> None:
    router = with_streaming_call()
    assert router.advance_with_pings(3 * DEADLINE_S, CALLER, replicas=[REPLICA_1]) == []
    assert router.phase() == "running"


@pytest.mark.parametrize("idempotent", [True, False])
def test_a_call_is_not_retried_after_a_chunk_was_forwarded(idempotent: bool) -> None:
    policy = CallPolicy(idempotent=True, retries=3, backoff=0.01)
    catalogue = Catalogue({"add": ()}, policies={"add": policy})
    for failure in ("error", "lost"):
        router = RouterHarness()
        router.feed(catalogue)
        router.attach_caller()
        router.submit_call(stream=100, idempotent=idempotent)
        assert dispatched(router.join_replica()) == [(REPLICA_1, ID)]
        router.join_replica(REPLICA_2)
        router.receive(REPLICA_1, chunk())
        if failure == "error":
            assert router.receive(REPLICA_1, RAISED) == [(CALLER, RAISED)]
        else:
            ended = router.advance_with_pings(
                LOST_AFTER_S + SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2]
            )
            assert errors(ended) == [(CALLER, "replica_lost", False)]


def test_a_cancelled_stream_ends_even_if_its_replica_sends_no_outcome() -> None:
    router = with_streaming_call()
    assert router.receive(CALLER, Cancel(id=ID)) == [(REPLICA_1, Cancel(id=ID))]
    router.receive(REPLICA_1, chunk(3))
    assert (CALLER, "cancelled", False) in errors(
        router.advance_with_pings(2, CALLER, replicas=[REPLICA_1])
    )


def test_another_router_queries_the_replica_and_starts_no_second_run() -> None:
    router = RouterHarness(is_established=False)
    router.attach_caller()
    router.join_replica(REPLICA_2)
    resent = {"resend": True, "accepted_by": "add.one", "seen": 3, "idempotent": True}
    assert dispatched(router.submit_call(stream=100, **resent)) == []
    assert queried(router.join_replica(REPLICA_1, held=(ID,), free=0)) == [(REPLICA_1, ID)]
    assert router.receive(REPLICA_1, Accept(id=ID)) == [(CALLER, Accept(id=ID))]
    assert router.receive(REPLICA_1, chunk()) == [(CALLER, chunk())]


# Bodies


def test_a_call_is_not_retried_once_its_replica_has_begun_to_read_a_streamed_body() -> None:
    router = with_queued_call(upload=True, body=b"", idempotent=True)
    assert dispatched(router.join_replica(parts=True)) == [(REPLICA_1, ID)]
    router.join_replica(REPLICA_2, parts=True)
    more = More(id=ID, room=9)
    assert router.receive(REPLICA_1, more) == [(CALLER, more)]
    assert router.phase() == "running"
    assert router.receive(CALLER, chunk(last=True)) == [(REPLICA_1, chunk(last=True))]
    ended = router.advance_with_pings(LOST_AFTER_S + SWEEP_INTERVAL_S, CALLER, replicas=[REPLICA_2])
    assert errors(ended) == [(CALLER, "replica_lost", False)]


def test_a_replica_of_an_earlier_release_gets_no_streamed_body() -> None:
    router = with_queued_call(upload=True, body=b"")
    assert errors(router.join_replica()) == [(CALLER, "payload_too_large", True)]
    assert dispatched(router.join_replica(REPLICA_2, parts=True)) == []


def test_a_resent_stream_that_has_ended_is_queried_at_its_replica() -> None:
    router = with_answered_call(stream=100)
    assert queried(router.submit_call(resend=True, stream=100, seen=3)) == [(REPLICA_1, ID)]


def with_stream(**fields) -> RouterHarness:
    """Return a router that has forwarded the first chunk of a call with a deadline of 1 s."""
    router = with_sent_call(stream=100, deadline_ms=1000, **fields)
    router.receive(REPLICA_1, Part(id=ID, body=b"x"))
    return router


def errors_after(router: RouterHarness, seconds: float) -> list[str]:
    router.now += seconds
    return [code for _, code, _ in errors(router.advance(0))]


@pytest.mark.parametrize(("firm", "limit_s"), [(False, MAX_STREAM_DURATION_S), (True, 1)])
def test_a_stream_ends_at_a_limit_that_later_chunks_do_not_move(firm: bool, limit_s: float) -> None:
    router = with_stream(firm=firm)
    router.now += 0.5
    router.receive(REPLICA_1, Part(id=ID, at=1, body=b"y"))
    assert errors_after(router, limit_s + OUTCOME_GRACE_S - 0.75) == []
    assert errors_after(router, 0.25) == ["deadline_exceeded"]


@pytest.mark.parametrize("how", ["a resend", "a chunk of another replica"])
def test_only_the_caller_and_its_replica_can_show_that_a_call_streams(how: str) -> None:
    router = with_sent_call(REPLICA_2, stream=100, deadline_ms=1000)
    if how == "a resend":
        router.submit_call(resend=True, seen=1)
    else:
        router.receive(REPLICA_2, Part(id=ID, body=b"x"))
    assert errors_after(router, 60) == ([] if how == "a resend" else ["deadline_exceeded"])


def test_a_chunk_does_not_prolong_a_cancelled_call() -> None:
    router = with_sent_call(stream=100)
    router.receive(CALLER, Cancel(id=ID))
    router.receive(REPLICA_1, Part(id=ID, body=b"x"))
    assert errors_after(router, OUTCOME_GRACE_S) == ["cancelled"]


@pytest.mark.parametrize("how", ["leaves", "rejoins without the call"])
@pytest.mark.parametrize("has_failed", [False, True])
def test_the_caller_learns_once_that_the_rest_of_a_finished_stream_is_lost(
    how: str, has_failed: bool
) -> None:
    router = with_stream()
    failure = Error(id=ID, code="cancelled", message="no", retry_safe=True)
    router.receive(REPLICA_1, failure if has_failed else Result(id=ID, end=1))
    sent = router.receive(REPLICA_1, bye()) if how == "leaves" else router.join_replica()
    repeated = error(router.submit_call(resend=True, seen=1))
    assert repeated.code == ("cancelled" if has_failed else "replica_lost")
    assert (repeated.id, sent[-1:] == [(CALLER, repeated)]) == (ID, not has_failed)
    assert router.receive(CALLER, Ack(id=ID)) == [], "no replica holds it any more"


def test_a_finished_stream_is_kept_for_as_long_as_its_replica_keeps_it() -> None:
    router = with_stream()
    router.receive(REPLICA_1, Result(id=ID, end=1))
    router.now += OUTCOME_RETENTION_S - 0.25
    assert (router.advance(0), router.advance(0.25)) == ([], [(REPLICA_1, Ack(id=ID))])
    expired = error(router.submit_call(resend=True, seen=1))
    assert (expired.function, expired.message) == (
        "add",
        "the replica is gone; the result has expired",
    )
