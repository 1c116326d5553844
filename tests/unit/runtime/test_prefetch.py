"""Calls that the router sends while a replica's only slot is busy."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.call_ledger import Identity
from funker.protocol.messages import Busy, Bye, Cancel, Error, Message, Ready
from funker_runtime.events import (
    ROUTER,
    Action,
    Died,
    Loaded,
    Returned,
    RouterConnected,
    Send,
    Start,
    Terminate,
)
from funker_runtime.replica import MAX_PREFETCHED_CALLS, MAX_WAIT_S, Replica
from funker_runtime.settings import Settings
from tests.unit.runtime.test_replica import ANN, FUNCTION, REPLICA, SESSION, ReplicaHarness, a_call

IDS = [f"{n:032x}" for n in range(40)]


def sent(actions: list[Action], kind: type[Message]) -> list[Any]:
    return [a.message for a in actions if isinstance(a, Send) and isinstance(a.message, kind)]


def started(actions: list[Action]) -> list[str]:
    return [action.call.id for action in actions if isinstance(action, Start)]


def returned(actions: list[Action]) -> list[str]:
    return [busy.id for busy in sent(actions, Busy)]


def connected(**settings: Any) -> tuple[ReplicaHarness, Ready]:
    harness = ReplicaHarness()
    identity = Identity(FUNCTION, (FUNCTION,), REPLICA, SESSION)
    harness.replica = Replica(identity, Settings(**settings), now=harness.now)
    harness.handle_event(RouterConnected())
    (ready,) = sent(harness.handle_event(Loaded()), Ready)
    return harness, ready


def with_calls(count: int) -> ReplicaHarness:
    """A replica that runs the first call, and has prefetched the others."""
    harness, _ = connected(isolation="none", slots=1)
    actions = [action for id in IDS[:count] for action in harness.receive(a_call(id), peer=ROUTER)]
    assert actions == [Start(a_call(IDS[0]), 0)]
    return harness


def finish(harness: ReplicaHarness) -> list[Action]:
    return harness.handle_event(Returned("application/json", b"3")) + harness.handle_event(Loaded())


@pytest.mark.parametrize(
    ("settings", "prefetch"),
    [
        ({"isolation": "none", "slots": 1}, MAX_PREFETCHED_CALLS),
        ({"isolation": "none", "slots": 2}, 0),
        ({"isolation": "none", "slots": 1, "server_port": 8000}, 0),
        ({"isolation": "process", "slots": 1}, 0),
        ({"isolation": "container", "slots": 1}, 0),
    ],
)
def test_only_a_shared_process_with_one_slot_prefetches(settings, prefetch: int) -> None:
    assert connected(**settings)[1].prefetch == prefetch


def test_prefetched_calls_start_one_at_a_time_in_order() -> None:
    harness = with_calls(3)
    assert [started(finish(harness)) for _ in range(3)] == [[IDS[1]], [IDS[2]], []]


def test_direct_calls_and_calls_beyond_the_limit_are_rejected_at_once() -> None:
    assert returned(with_calls(1).receive(a_call(IDS[39]), peer=ANN)) == [IDS[39]]
    full = with_calls(1 + MAX_PREFETCHED_CALLS)
    assert returned(full.receive(a_call(IDS[39]), peer=ROUTER)) == [IDS[39]]


def test_calls_behind_a_slow_call_go_back_to_the_router_newest_first() -> None:
    harness = with_calls(3)
    assert returned(harness.advance(0.9 * MAX_WAIT_S)) == []
    harness.receive(a_call(IDS[3]), peer=ROUTER)
    assert returned(harness.advance(0.2 * MAX_WAIT_S)) == [IDS[3], IDS[2], IDS[1]]
    assert started(finish(harness)) == []


def test_a_crash_fails_only_the_running_call() -> None:
    harness = with_calls(3)
    actions = harness.handle_event(Died("exited with status 7", "")) + harness.advance(
        1.1 * MAX_WAIT_S
    )
    assert [(error.id, error.code) for error in sent(actions, Error)] == [
        (IDS[0], "function_crashed")
    ]
    assert returned(actions) == [IDS[2], IDS[1]]


def test_a_cancelled_call_never_starts() -> None:
    harness = with_calls(3)
    (error,) = sent(harness.receive(Cancel(id=IDS[1]), peer=ROUTER), Error)
    assert (error.id, error.code, error.retry_safe) == (IDS[1], "cancelled", True)
    assert started(finish(harness)) == [IDS[2]]


def test_a_terminated_replica_returns_its_prefetched_calls() -> None:
    actions = with_calls(3).handle_event(Terminate())
    assert returned(actions) == [IDS[2], IDS[1]]
    assert [bye.held for bye in sent(actions, Bye)] == [(IDS[0],)]
