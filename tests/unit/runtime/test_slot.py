"""A replica with slots: several calls at once, and one after the other."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.call_ledger import Identity
from funker.protocol.defaults import DEFAULT_STREAM_IDLE_TIMEOUT_S
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.heartbeat import ACCEPT_DELAY_S, BYE_ACK_TIMEOUT_S, OUTCOME_RETENTION_S
from funker.protocol.messages import (
    Accept,
    Ack,
    Busy,
    Bye,
    Call,
    Cancel,
    Error,
    Message,
    More,
    Output,
    Part,
    Ping,
    Pong,
    Ready,
    Result,
)
from funker_runtime.events import (
    ROUTER,
    Action,
    BodyConsumed,
    CloseStreams,
    Died,
    Event,
    Exit,
    ExtendWindow,
    FeedBody,
    Kill,
    Loaded,
    LoadFailed,
    PeerDisconnected,
    PoolDied,
    Raised,
    Received,
    ResultChunk,
    ResultStreamStarted,
    Returned,
    RouterConnected,
    Send,
    Start,
    Terminate,
    Tick,
    WriteLog,
)
from funker_runtime.replica import (
    MAX_HELD_CALLS,
    MAX_REMEMBERED_CALLS,
    ROUTER_WAIT_S,
    Replica,
    State,
)
from funker_runtime.settings import Settings
from funker_runtime.slot import (
    HEARTBEAT_INTERVAL_S,
    RECONNECT_GRACE_S,
    REFILL_TIMEOUT_S,
    WORKER_EXIT_TIMEOUT_S,
)

SESSION = "5e55" * 8
ANN, BOB = b"ann", b"bob"
ONE, TWO, THREE = "01" * 16, "02" * 16, "03" * 16
JUST = 1e-6
BEFORE_IT_ANSWERED = "the function's process was killed by SIGKILL before it returned a result"


class Life:
    """A loaded replica with slots, and its clock."""

    def __init__(self, slots: int = 2, *, linked: bool = False, loaded: bool = True) -> None:
        self.now = 1000.0
        identity = Identity("add", ("add",), "add.1", SESSION)
        self.replica = Replica(
            identity, Settings(max_body=100, isolation="process", slots=slots), now=self.now
        )
        if linked:
            self.sees(RouterConnected())
        for slot in range(slots if loaded else 0):
            self.sees(Loaded(slot, "enforced"))

    @property
    def state(self) -> State:
        return self.replica.state

    def sees(self, *events: Event) -> list[Action]:
        return [action for event in events for action in self.replica.on(event, self.now)]

    def hears(self, message: Message, *, peer: bytes = ANN) -> list[Action]:
        return self.sees(Received(peer, message))

    def runs(self, *ids: str, peer: bytes = ANN) -> None:
        for id in ids:
            self.hears(a_call(id), peer=peer)

    def waits(self, seconds: float) -> list[Action]:
        """Let time pass. Return the actions except for PINGs and other signs of life."""
        end, actions = self.now + seconds, []
        while (due := self.replica.wakeup()) <= end:
            assert due > self.now or not actions, "it doesn't get on"
            self.now = max(due, self.now)
            actions += self.sees(Tick())
            if Exit(0) in actions or Exit(1) in actions:
                break
        else:
            self.now = end
            actions += self.sees(Tick())
        return [
            action
            for action in actions
            if not (isinstance(action, Send) and isinstance(action.message, Ping | Pong))
        ]


def a_call(id: str, **fields: Any) -> Call:
    return Call(**{"id": id, "function": "add", "session": SESSION, "body": b"{}"} | fields)


def lost(id: str, peer: bytes = ANN) -> Send:
    """The error for a call that ran, with a forgotten outcome."""
    message = "the call ran, but its outcome is no longer kept"
    error = Error(id=id, code="replica_lost", message=message, function="add", replica="add.1")
    return Send(peer, error)


def accept(id: str, peer: bytes = ANN) -> Send:
    return Send(peer, Accept(id=id, replica="add.1"))


def busy(id: str, peer: bytes = ANN) -> Send:
    return Send(peer, Busy(id=id, session=SESSION))


def answer(id: str, peer: bytes = ANN, body: bytes = b"3") -> Send:
    return Send(peer, Result(id=id, replica="add.1", times={"run": 0}, body=body))


def error(id: str, code: str, message: str, peer: bytes = ANN, **fields: Any) -> Send:
    told = {"id": id, "code": code, "message": message, "function": "add", "replica": "add.1"}
    return Send(peer, Error(**told, **fields))


def bye(*held: str, peer: bytes = ROUTER) -> Send:
    return Send(peer, Bye(replica="add.1", session=SESSION, held=held))


def ready(free: int, *held: str) -> Send:
    return Send(
        ROUTER,
        Ready(
            function="add",
            replica="add.1",
            session=SESSION,
            link=1,
            slots=2,
            free=free,
            max_body=100,
            held=held,
            residue="enforced",
            many_acks=True,
            parts=True,
            call_leases=True,
        ),
    )


def ended(slot: int = 0) -> tuple[Event, Event]:
    """A worker has ended, and the next one waits."""
    return Died("exited with status 0", "", slot), Loaded(slot)


# Calls


def test_each_free_slot_takes_a_call_and_the_next_call_is_answered_busy() -> None:
    life = Life()
    assert life.hears(a_call(ONE)) == [Start(a_call(ONE), 0), accept(ONE)]
    assert life.state is State.IDLE
    assert life.hears(a_call(TWO), peer=BOB) == [Start(a_call(TWO), 1), accept(TWO, BOB)]
    assert life.state is State.RUNNING
    assert life.hears(a_call(THREE)) == [busy(THREE)]


def test_a_call_that_comes_while_the_next_worker_is_on_its_way_starts_with_it() -> None:
    life = Life(1)
    life.runs(ONE)
    assert life.sees(Returned("application/json", b"3")) == [answer(ONE)]
    assert life.hears(a_call(TWO)) == []
    assert life.hears(a_call(TWO, resend=True)) == []  # neither accepted nor refused yet
    assert life.sees(Died("exited with status 0", "")) == []
    assert life.sees(Loaded()) == [Start(a_call(TWO), 0), accept(TWO)]


def test_a_call_goes_to_a_waiting_worker_first() -> None:
    life = Life()
    life.runs(ONE)
    life.sees(Returned("application/json", b"3"))
    assert life.hears(a_call(TWO))[0] == Start(a_call(TWO), 1)


def test_each_call_has_a_worker_of_its_own() -> None:
    life = Life(1)
    for number in range(10):
        id = f"{number:032x}"
        assert life.hears(a_call(id)) == [Start(a_call(id), 0), accept(id)]
        assert life.sees(Returned("application/json", b"3")) == [answer(id)]
        assert life.sees(*ended()) == []
        assert life.hears(Ack(id=id)) == []
    assert life.state is State.IDLE


def test_outcomes_are_held_beside_other_calls_until_they_are_acknowledged() -> None:
    life = Life(1)
    life.runs(ONE)
    life.sees(Returned("application/json", b"3"), *ended())
    life.runs(TWO)
    assert life.hears(a_call(ONE, resend=True, body=None), peer=BOB) == [answer(ONE, BOB)]
    life.hears(Ack(id=ONE))
    assert life.hears(a_call(ONE, resend=True, body=None)) == [lost(ONE)]
    assert life.sees(Returned("application/json", b"3"), *ended()) == [answer(TWO)]
    assert life.waits(OUTCOME_RETENTION_S) == []
    assert life.hears(a_call(TWO, resend=True, body=None)) == [lost(TWO)]


def test_no_more_outcomes_are_held_than_so_many() -> None:
    life = Life(1)
    for number in range(MAX_HELD_CALLS):
        life.runs(f"{number:032x}")
        life.sees(Returned("application/json", b"3"), *ended())
    one_more = "f" * 32
    assert life.hears(a_call(one_more)) == [busy(one_more)]
    life.hears(Ack(id="0" * 32))
    assert life.hears(a_call(one_more))[0] == Start(a_call(one_more), 0)


def test_a_failure_in_one_slot_doesn_t_affect_the_other() -> None:
    life = Life()
    life.runs(ONE, TWO)
    assert life.hears(Cancel(id=TWO)) == [Kill(1)]
    assert life.sees(Died("was killed by SIGKILL", "said", 1)) == [
        error(TWO, "cancelled", "the caller cancelled it", output_tail="said")
    ]
    assert life.sees(Raised("ValueError: no", "ValueError", "Traceback", 0)) == []
    told = life.sees(Died("exited with status 0", "", 0))
    assert told == [
        error(
            ONE,
            "function_error",
            "ValueError: no",
            exception_type="ValueError",
            traceback="Traceback",
        )
    ]
    assert life.sees(Loaded(0), Loaded(1)) == []
    assert life.state is State.IDLE


def test_time_is_up_for_each_call_by_itself() -> None:
    life = Life()
    life.hears(a_call(ONE, timeout_ms=1000))
    life.hears(a_call(TWO, timeout_ms=3000))
    assert life.waits(1.0) == [Kill(0)]
    life.sees(Died("was killed by SIGKILL", "", 0))
    assert life.waits(2.0) == [Kill(1)]


def test_a_caller_that_is_gone_cancels_its_own_call_only() -> None:
    life = Life()
    life.runs(ONE)
    life.runs(TWO, peer=BOB)
    life.sees(PeerDisconnected(BOB))
    assert life.waits(RECONNECT_GRACE_S) == [Kill(1)]


def test_a_worker_that_has_answered_and_stays_is_killed() -> None:
    life = Life(1)
    life.runs(ONE)
    life.sees(Returned("application/json", b"3"))
    assert life.waits(WORKER_EXIT_TIMEOUT_S - JUST) == []
    assert life.waits(2 * JUST) == [Kill()]
    life.runs(TWO)
    assert life.sees(*ended()) == [Start(a_call(TWO), 0), accept(TWO)]


def test_the_next_worker_isnt_killed_for_the_one_before() -> None:
    life = Life(2)
    life.runs(ONE, TWO)
    life.sees(Returned("application/json", b"3"))
    life.now += 2 * WORKER_EXIT_TIMEOUT_S
    # All this happened earlier, unread: the first slot has another worker already.
    told = life.sees(Returned("application/json", b"3", slot=1), *ended(), Tick())
    assert Kill(0) not in told


# A next worker that is late


def test_a_call_isnt_accepted_if_no_worker_comes_for_it() -> None:
    life = Life(1)
    life.runs(ONE)
    life.sees(Returned("application/json", b"3"), Died("exited with status 0", ""))
    life.runs(TWO)
    assert life.waits(REFILL_TIMEOUT_S) == [busy(TWO)]
    assert life.hears(a_call(TWO)) == [busy(TWO)]  # nor another call
    assert life.hears(Ping(number=1))[0].message.state == "busy"  # type: ignore[union-attr]
    life.sees(Loaded())
    assert life.hears(a_call(TWO)) == [Start(a_call(TWO), 0), accept(TWO)]


@pytest.mark.parametrize(
    ("then", "code", "message"),
    [
        (Received(BOB, Cancel(id=TWO)), "cancelled", "the caller cancelled it"),
        (PeerDisconnected(BOB), "cancelled", "its caller is gone"),
        (
            Tick(),
            "deadline_exceeded",
            "the caller's deadline passed before a process was free",
        ),
    ],
)
def test_a_call_that_waits_for_its_worker_may_end_without_it(
    then: Event, code: str, message: str
) -> None:
    life = Life(1)
    life.runs(ONE)
    life.sees(Returned("application/json", b"3"))
    patience = 500 if isinstance(then, Tick) else None
    assert life.hears(a_call(TWO, deadline_ms=patience), peer=BOB) == []
    actions = life.sees(then) + life.waits(RECONNECT_GRACE_S)
    sent = [action for action in actions if isinstance(action, Send)]
    assert sent == [error(TWO, code, message, peer=BOB, retry_safe=True)]
    assert life.hears(a_call(THREE)) == []
    assert life.sees(*ended())[0] == Start(a_call(THREE), 0)


def test_an_idle_worker_that_dies_is_replaced() -> None:
    life = Life(1)
    assert [type(action) for action in life.sees(Died("was killed by SIGKILL", ""))] == [WriteLog]
    life.runs(ONE)
    assert life.sees(Loaded())[0] == Start(a_call(ONE), 0)


# The router


def test_ready_names_the_slots_and_the_held_calls() -> None:
    life = Life(linked=True, loaded=False)
    assert life.sees(Loaded(1, "enforced")) == [ready(2)]
    assert life.sees(Loaded(0, "enforced")) == []
    life.runs(ONE, TWO, peer=ROUTER)
    assert life.hears(Pong(number=0, epoch="e", known=False), peer=ROUTER) == [ready(0, ONE, TWO)]
    life.sees(Returned("application/json", b"3", 1))
    assert life.hears(Pong(number=0, epoch="f"), peer=ROUTER) == [ready(1, ONE, TWO)]


def test_a_call_that_waits_for_its_worker_isnt_held_yet() -> None:
    life = Life(1, linked=True)
    life.runs(ONE, peer=ROUTER)
    life.sees(Returned("application/json", b"3"))
    life.runs(TWO, peer=ROUTER)
    (said,) = life.hears(Pong(number=0, epoch="e", known=False), peer=ROUTER)
    assert (said.message.free, said.message.held) == (0, (ONE,))  # type: ignore[union-attr]


def test_a_call_of_the_router_is_no_reason_for_a_bye_and_a_direct_one_neither() -> None:
    life = Life(linked=True)
    assert life.hears(a_call(ONE), peer=ROUTER) == [Start(a_call(ONE), 0)]
    assert life.hears(a_call(TWO)) == [Start(a_call(TWO), 1), accept(TWO)]
    assert life.waits(ACCEPT_DELAY_S) == [accept(ONE, ROUTER)]


def test_the_output_of_a_call_follows_the_answer_while_the_next_call_waits() -> None:
    life = Life(1, linked=True)
    life.runs(ONE, peer=ROUTER)
    life.sees(Returned("application/json", b"3"))
    life.runs(TWO, peer=ROUTER)
    assert life.sees(Died("exited with status 0", "hello\n")) == [
        Send(ROUTER, Output(id=ONE, text="hello\n"))
    ]
    assert life.sees(Loaded()) == [Start(a_call(TWO), 0)]


# The end


def test_after_sigterm_running_calls_end_and_no_more_start() -> None:
    life = Life(linked=True)
    life.runs(ONE, peer=ROUTER)
    assert life.sees(Terminate()) == [bye(ONE)]
    assert life.hears(a_call(TWO), peer=ROUTER) == [busy(TWO, ROUTER)]
    life.hears(Ack(id=SESSION), peer=ROUTER)
    assert life.sees(Returned("application/json", b"3")) == [answer(ONE, ROUTER)]
    assert life.state is State.HOLDING
    assert life.hears(Ack(id=ONE), peer=ROUTER) == []
    assert life.sees(Died("exited with status 0", "")) == [Exit(0)]


def test_sigterm_lets_a_call_run_that_waits_for_its_worker() -> None:
    life = Life(1)
    life.runs(ONE)
    life.sees(Returned("application/json", b"3"))
    life.runs(TWO)
    life.sees(Terminate())
    assert life.sees(*ended()) == [Start(a_call(TWO), 0), accept(TWO)]
    life.hears(Ack(id=ONE))
    life.sees(Returned("application/json", b"3"))
    life.hears(Ack(id=TWO))
    assert life.sees(Died("exited with status 0", "")) == [Exit(0)]


def test_sigterm_ends_an_idle_replica_after_the_acknowledgement() -> None:
    life = Life(linked=True)
    assert life.sees(Terminate()) == [bye()]
    assert life.hears(Ack(id=SESSION), peer=ROUTER) == [Exit(0)]
    life = Life(linked=True)  # no peer gets this: the next router may
    life.sees(Terminate())
    assert Exit(0) not in life.waits(BYE_ACK_TIMEOUT_S)
    assert life.waits(ROUTER_WAIT_S)[-1] == Exit(0)
    assert Life().sees(Terminate()) == [Exit(0)]


def test_without_a_zygote_the_replica_finishes_its_calls_and_exits_with_1() -> None:
    life = Life(1, linked=True)
    life.runs(ONE, peer=ROUTER)
    life.sees(Returned("application/json", b"3"))
    life.runs(TWO, peer=ROUTER)
    assert life.sees(PoolDied("was killed by SIGKILL", "")) == [bye(ONE, TWO), busy(TWO, ROUTER)]
    life.hears(Ack(id=SESSION), peer=ROUTER)
    life.hears(Ack(id=ONE), peer=ROUTER)
    assert life.sees(Died("was killed by SIGKILL", "")) == [Exit(1)]


def test_if_the_zygote_dies_running_calls_have_crashed() -> None:
    life = Life(1)
    life.runs(ONE)
    life.sees(PoolDied("was killed by SIGKILL", ""))
    assert life.sees(Died("was killed by SIGKILL", "")) == [
        error(ONE, "function_crashed", BEFORE_IT_ANSWERED)
    ]
    assert life.hears(Ack(id=ONE)) == [Exit(1)]


def test_if_the_zygote_dies_while_loading_the_handler_cant_be_loaded() -> None:
    life = Life(loaded=False)
    assert life.sees(PoolDied("exited with status 3", "bye")) == []
    assert life.state is State.FAILED
    assert life.replica.failure == {
        "killed": False,
        "message": "the function's process exited with status 3 before any call",
        "traceback": "bye",
    }
    assert life.sees(PoolDied("exited with status 3", "bye")) == []
    life = Life(loaded=False)
    life.sees(LoadFailed("ImportError: no", "Traceback"), PoolDied("exited with status 1", ""))
    assert life.replica.failure["message"] == "ImportError: no"


def test_a_worker_that_dies_before_it_has_loaded_is_replaced() -> None:
    life = Life(1, loaded=False)
    assert life.sees(Died("was killed by SIGKILL", "")) == []
    assert life.state is State.BOOT
    life.sees(Loaded())
    assert life.state is State.IDLE


def test_signs_of_life_go_to_each_direct_caller() -> None:
    life = Life()
    life.runs(ONE)
    life.runs(TWO, peer=BOB)
    life.now += HEARTBEAT_INTERVAL_S
    said = [action for action in life.sees(Tick()) if isinstance(action, Send)]
    assert {action.peer for action in said} == {ANN, BOB}
    assert {action.message.state for action in said} == {"busy"}  # type: ignore[attr-defined]


def test_a_replica_never_denies_a_call_that_has_run() -> None:
    """One router acknowledged the outcome, and another asks for the call."""
    life = Life(slots=1)
    life.runs(ONE)
    life.sees(Returned("application/json", b"3"), Died("exited with status 0", ""), Loaded())
    life.hears(Ack(id=ONE))
    assert life.hears(a_call(ONE, resend=True, body=None), peer=BOB) == [lost(ONE, BOB)]
    assert life.hears(a_call(ONE), peer=BOB) == [lost(ONE, BOB)]


def test_a_replica_remembers_the_last_calls() -> None:
    life = Life(slots=1)
    ids = [f"{number:032x}" for number in range(MAX_REMEMBERED_CALLS + 1)]
    for id in ids:
        life.runs(id)
        life.sees(Returned("application/json", b"3"), Died("exited with status 0", ""), Loaded())
        life.hears(Ack(id=id))
    answers = [life.hears(a_call(id, resend=True, body=None)) for id in (ids[0], ids[1])]
    ((denied,), (given_up,)) = answers
    assert isinstance(denied, Send)
    assert isinstance(given_up, Send)
    assert (type(denied.message), type(given_up.message)) == (Busy, Error)


# What comes in parts


def streaming(**fields: Any) -> Life:
    """The call has streamed three bytes, with room for ten."""
    life = Life()
    life.hears(a_call(ONE, stream=10, **fields))
    assert life.sees(ResultStreamStarted("text/plain")) == [ExtendWindow(10)]
    first = Part(id=ONE, content_type="text/plain", replica="add.1", body=b"abc")
    assert life.sees(ResultChunk(b"abc")) == [Send(ANN, first)]
    return life


def test_a_streamed_answer_ends_with_its_length() -> None:
    life = streaming()
    assert life.sees(ResultChunk(b"d")) == [Send(ANN, Part(id=ONE, at=3, body=b"d"))]
    result = Result(id=ONE, replica="add.1", times={"run": 0}, end=4, body=b"")
    told = life.sees(Returned("application/json", b""))
    assert told == [CloseStreams(), Send(ANN, result)]


def test_more_is_admitted_as_the_caller_takes_it() -> None:
    life = streaming()
    assert life.hears(More(id=ONE, seen=3, room=20)) == [ExtendWindow(20)]
    assert life.hears(More(id=ONE, seen=3, room=20)) == []
    assert life.hears(More(id=TWO, room=20)) == [], "of a call that isn't here"


def test_a_repeated_call_gets_all_messages_again_and_starts_nothing() -> None:
    life = streaming()
    life.sees(ResultChunk(b"d"))
    life.hears(More(id=ONE, seen=3, room=10))
    again = a_call(ONE, resend=True, stream=10, seen=3)
    assert life.hears(again, peer=BOB) == [
        accept(ONE, BOB),
        Send(BOB, Part(id=ONE, at=3, body=b"d")),
    ]
    life.sees(Returned("application/json", b""))
    part, result = life.hears(More(id=ONE, seen=3, room=10, again=True), peer=BOB)
    assert part == Send(BOB, Part(id=ONE, at=3, body=b"d"))
    assert isinstance(result, Send)
    assert isinstance(result.message, Result)


def test_the_time_out_is_for_the_next_part_and_the_deadline_for_the_first() -> None:
    life = streaming(deadline_ms=30_000)
    for _ in range(5):
        assert life.waits(59) == []
        life.sees(ResultChunk(b"x"))
    assert life.waits(59) == []
    assert life.waits(1) == [Kill(0)]
    (_, told) = life.sees(Died("was killed by SIGKILL", ""))
    assert isinstance(told, Send)
    assert isinstance(told.message, Error)
    assert told.message.code == "function_timeout"


def test_a_whole_answer_may_take_any_time() -> None:
    life = streaming()
    while life.now < 1000 + 2 * DEFAULT_STREAM_IDLE_TIMEOUT_S:
        assert life.waits(59) == []
        life.sees(ResultChunk(b""))


def test_a_caller_that_reads_nothing_is_given_up_after_the_holding_time() -> None:
    life = Life()
    life.hears(a_call(ONE, stream=3, timeout_ms=1000))
    life.sees(ResultStreamStarted("text/plain"), ResultChunk(b"abc"))
    assert life.waits(OUTCOME_RETENTION_S - 1) == []
    assert life.waits(1) == [Kill(0)]
    told = life.sees(Died("was killed by SIGKILL", ""))[-1]
    assert isinstance(told, Send)
    assert isinstance(told.message, Error)
    assert told.message.code == "cancelled"


def test_a_large_body_is_asked_for_and_given_to_the_worker() -> None:
    life = Life()
    call = a_call(ONE, upload=True)
    assert life.hears(call) == [
        Start(call, 0),
        accept(ONE),
        Send(ANN, More(id=ONE, room=WINDOW_BYTES)),
    ]
    assert life.hears(Part(id=ONE, body=b"abc")) == [FeedBody(b"abc", last=False)]
    assert life.hears(Part(id=ONE, body=b"abc")) == [], "it is here"
    lost = life.hears(Part(id=ONE, at=4, body=b"e"))
    assert lost == [Send(ANN, More(id=ONE, seen=3, room=WINDOW_BYTES, again=True))]
    assert life.hears(Part(id=ONE, at=3, last=True, body=b"d")) == [FeedBody(b"d", last=True)]
    assert life.sees(BodyConsumed(4)) == [], "there is room enough"
    (more,) = life.sees(BodyConsumed(WINDOW_BYTES))
    assert more == Send(ANN, More(id=ONE, seen=4, room=2 * WINDOW_BYTES))


def test_a_worker_is_killed_for_streaming_without_a_request() -> None:
    life = Life()
    life.hears(a_call(ONE))
    assert life.sees(ResultStreamStarted("text/plain")) == [Kill(0)]
