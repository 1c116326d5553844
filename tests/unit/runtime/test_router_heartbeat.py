"""A replica's messages to the router, and its behaviour during router outages."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.call_ledger import Identity
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.heartbeat import (
    ACCEPT_DELAY_S,
    BYE_ACK_TIMEOUT_S,
    OUTCOME_RETENTION_S,
    RESEND_WINDOW_S,
    SILENCE_TIMEOUT_S,
)
from funker.protocol.messages import (
    Accept,
    Ack,
    Busy,
    Bye,
    Call,
    Cancel,
    Crashed,
    Error,
    Failed,
    Message,
    More,
    Output,
    Ping,
    Pong,
    Ready,
    Result,
)
from funker_runtime.events import (
    ROUTER,
    Action,
    Died,
    Event,
    Exit,
    Kill,
    Loaded,
    LoadFailed,
    PeerDisconnected,
    Received,
    Reconnect,
    Release,
    Returned,
    RouterConnected,
    Send,
    Start,
    Terminate,
    Tick,
)
from funker_runtime.replica import (
    LOAD_FAILURE_DELAY_S,
    LONG_ACCEPT_DELAY_S,
    ROUTER_WAIT_S,
    Replica,
    State,
)
from funker_runtime.settings import Settings
from funker_runtime.slot import HEARTBEAT_INTERVAL_S, RELEASE_DELAY_S

SESSION = "5e55" * 8
ID, OTHER_ID = "1d" * 16, "0d" * 16
ANN = b"ann"
JUST = 1e-6


class Life:
    """A replica connected to its router, and its clock."""

    def __init__(self, state: State = State.IDLE, **settings: Any) -> None:
        self.now = 1000.0
        identity = Identity("add", ("add",), "add.1", SESSION, "n1", "v1")
        self.replica = Replica(identity, Settings(max_body=100, **settings), now=self.now)
        self.sees(RouterConnected())
        if state is State.FAILED:
            self.sees(LoadFailed("ImportError: no numpy", "Traceback"))
        elif state is not State.BOOT:
            self.sees(Loaded())
        if state in (State.RUNNING, State.HOLDING):
            self.hears(a_call())
            self.waits(ACCEPT_DELAY_S)
            self.hears(Ack(id=SESSION))
        if state is State.HOLDING:
            self.sees(Returned("application/json", b"3"))
        assert self.replica.state is state

    def sees(self, event: Event) -> list[Action]:
        return self.replica.on(event, self.now)

    def hears(self, message: Message, *, peer: bytes = ROUTER) -> list[Action]:
        return self.sees(Received(peer, message))

    def waits(self, seconds: float) -> list[Action]:
        """Let time pass, with each due tick. Return the actions."""
        end, actions = self.now + seconds, []
        while (due := self.replica.wakeup()) <= end:
            assert due > self.now or not actions, "it doesn't get on"
            self.now = max(due, self.now)
            step = self.sees(Tick())
            actions += step
            if any(isinstance(action, Exit) for action in step):
                return actions
        self.now = end
        return actions + self.sees(Tick())

    def lives(self, seconds: float) -> list[Action]:
        """Let time pass, with a PONG for each PING. Return the other actions."""
        actions: list[Action] = []
        end = self.now + seconds
        while self.now < end:
            actions += self.waits(min(HEARTBEAT_INTERVAL_S, end - self.now))
            actions += self.hears(Pong(number=0, epoch="one", stamp=1))
        return [a for a in actions if not isinstance(a, Send) or not isinstance(a.message, Ping)]


def a_call(id: str = ID, **fields: Any) -> Call:
    return Call(**{"id": id, "function": "add", "session": SESSION, "body": b"{}"} | fields)


def ready(*held: str, link: int = 1) -> Send:
    """The READY of a free replica, or of one with a call."""
    return Send(
        ROUTER,
        Ready(
            function="add",
            replica="add.1",
            node="n1",
            version="v1",
            session=SESSION,
            link=link,
            free=0 if held else 1,
            max_body=100,
            held=held,
            once=True,
            many_acks=True,
            parts=True,
        ),
    )


def bye(*held: str, peer: bytes = ROUTER) -> Send:
    return Send(peer, Bye(replica="add.1", session=SESSION, held=held))


def ping(echo: int = 0) -> Send:
    return Send(ROUTER, Ping(number=0, echo=echo))


FAILED = Send(
    ROUTER,
    Failed(
        function="add",
        replica="add.1",
        version="v1",
        session=SESSION,
        message="ImportError: no numpy",
        traceback="Traceback",
    ),
)
ANSWER = Send(ROUTER, Result(id=ID, replica="add.1", times={"run": 2}, body=b"3"))


# Joining


def test_a_replica_sends_ready_when_it_has_loaded_and_is_connected() -> None:
    assert Life(State.BOOT).sees(Loaded()) == [ready()]


def test_a_connected_replica_sends_ready_after_loading() -> None:
    life = Life(State.BOOT)
    life.sees(PeerDisconnected(ROUTER))
    assert life.sees(Loaded()) == []
    assert life.sees(RouterConnected()) == [ready(link=2), ping()]


def test_a_replica_that_loads_says_nothing_but_ping() -> None:
    life = Life(State.BOOT)
    assert life.sees(RouterConnected()) == [ping()]
    assert life.hears(Pong(number=0, epoch="one", known=False)) == []


@pytest.mark.parametrize("state", [State.RUNNING, State.HOLDING])
def test_a_replica_with_a_call_reports_the_call_and_no_free_slot(state: State) -> None:
    life = Life(state)
    life.sees(PeerDisconnected(ROUTER))
    assert life.sees(RouterConnected()) == [ready(ID, link=2), bye(ID), ping()]


@pytest.mark.parametrize("state", [State.RUNNING, State.HOLDING])
def test_the_router_learns_about_a_call_that_it_doesn_t_know(state: State) -> None:
    life = Life(state)
    assert life.hears(Pong(number=0, epoch="one", known=False)) == [ready(ID), bye(ID)]


def test_a_replica_sends_ready_again_to_a_new_or_forgetful_router() -> None:
    life = Life()
    assert life.hears(Pong(number=0, epoch="one")) == []
    assert life.hears(Pong(number=0, epoch="one")) == []
    assert life.hears(Pong(number=0, epoch="one", known=False)) == [ready()]
    assert life.hears(Pong(number=0, epoch="two")) == [ready()]
    assert life.hears(Pong(number=0, epoch="two")) == []


def test_a_replica_with_a_direct_call_doesnt_join_the_router() -> None:
    life = Life()
    life.hears(a_call(), peer=ANN)
    life.sees(PeerDisconnected(ROUTER))
    assert life.sees(RouterConnected()) == [ping()]
    assert life.hears(Pong(number=0, epoch="two", known=False)) == []


# Liveness


def test_the_router_is_pinged_and_its_stamp_echoed() -> None:
    life = Life()
    assert life.waits(HEARTBEAT_INTERVAL_S) == [ping()]
    life.hears(Pong(number=0, epoch="one", stamp=7))
    assert life.waits(HEARTBEAT_INTERVAL_S) == [ping(echo=7)]


def test_a_silent_router_is_dialled_anew_once() -> None:
    life = Life()
    assert Reconnect() not in life.waits(SILENCE_TIMEOUT_S - JUST)
    assert life.waits(JUST) == [Reconnect()]
    life.sees(PeerDisconnected(ROUTER))
    assert life.waits(60) == []
    assert life.sees(RouterConnected()) == [ready(link=2), ping()]


def test_a_router_on_a_busy_machine_gets_to_answer() -> None:
    life = Life()
    life.waits(SILENCE_TIMEOUT_S)
    life.sees(RouterConnected())
    assert Reconnect() not in life.waits(2 * SILENCE_TIMEOUT_S - JUST)
    life.hears(Pong(number=0, epoch="one", stamp=7))
    assert Reconnect() not in life.waits(SILENCE_TIMEOUT_S)


def test_a_call_from_an_earlier_connection_gets_no_reply() -> None:
    """The router, or another since then, has been told that the call isn't here."""
    life = Life()
    life.sees(PeerDisconnected(ROUTER))
    life.sees(RouterConnected())
    assert life.hears(a_call(link=1)) == []
    assert life.hears(a_call(link=1, resend=True, body=None)) == []
    busy = Busy(id=ID, session=SESSION)
    assert life.hears(a_call(link=2, resend=True, body=None)) == [Send(ROUTER, busy)]
    assert Start(a_call(link=2)) in life.hears(a_call(link=2))
    assert life.hears(a_call(OTHER_ID, link=1)) == [Send(ROUTER, busy.replace(id=OTHER_ID))], (
        "it takes nothing more, and no READY would say so"
    )


def test_without_a_link_nothing_is_said() -> None:
    life = Life()
    life.sees(PeerDisconnected(ROUTER))
    assert life.waits(60) == []
    assert life.replica.wakeup() == float("inf")


# Calls


def test_a_call_starts_and_the_router_hears_so_after_a_moment() -> None:
    life = Life()
    assert life.hears(a_call()) == [Start(a_call())]
    assert life.waits(ACCEPT_DELAY_S - JUST) == []
    assert life.waits(JUST) == [Send(ROUTER, Accept(id=ID, replica="add.1"))]
    assert life.waits(HEARTBEAT_INTERVAL_S / 2) == []


def test_of_a_short_call_the_router_hears_the_outcome_alone() -> None:
    life = Life()
    life.hears(a_call())
    life.waits(ACCEPT_DELAY_S - JUST)
    answer = Result(id=ID, replica="add.1", times={"run": 2}, body=b"3")
    assert life.sees(Returned("application/json", b"3")) == [Send(ROUTER, answer)]
    assert life.waits(RELEASE_DELAY_S) == [Release()]


@pytest.mark.parametrize(
    ("isolation", "previous_s", "is_delayed"),
    [("none", 0.02, True), ("none", 0.2, False), ("process", 0.02, False)],
)
def test_accept_is_delayed_further_after_a_quick_call_in_a_shared_process(
    isolation: str, previous_s: float, is_delayed: bool
) -> None:
    life = Life(isolation=isolation, slots=1)
    life.hears(a_call().replace(id=OTHER_ID))
    life.waits(previous_s)
    life.sees(Returned("application/json", b"3"))
    life.sees(Loaded())
    life.hears(a_call())

    def accepts(seconds: float) -> list[Message]:
        sent = [action.message for action in life.waits(seconds) if isinstance(action, Send)]
        return [message for message in sent if isinstance(message, Accept)]

    accept = Accept(id=ID, replica="add.1")
    expected = ([], [accept.replace(delay_ms=100)]) if is_delayed else ([accept], [])
    assert (accepts(LONG_ACCEPT_DELAY_S - JUST), accepts(2 * JUST)) == expected


def test_a_repeated_call_gets_accept_early() -> None:
    life = Life()
    life.hears(a_call())
    question = a_call(resend=True, body=None)
    assert life.hears(question) == [Send(ROUTER, Accept(id=ID, replica="add.1"))]


def test_a_router_that_comes_back_hears_of_a_call_at_once() -> None:
    life = Life()
    life.hears(a_call())
    life.sees(PeerDisconnected(ROUTER))
    assert life.waits(ACCEPT_DELAY_S) == []
    assert life.sees(RouterConnected()) == [ready(ID, link=2), bye(ID), ping()]


def test_a_forgetful_router_learns_about_a_call_at_once() -> None:
    life = Life()
    life.hears(a_call())
    assert life.hears(Pong(number=0, epoch="one", known=False)) == [ready(ID), bye(ID)]
    assert life.waits(ACCEPT_DELAY_S) == []


def test_a_call_for_another_session_is_not_taken() -> None:
    life = Life()
    assert life.hears(a_call(session="0d" * 16)) == [Send(ROUTER, Busy(id=ID, session=SESSION))]
    assert life.replica.state is State.IDLE


def test_a_question_about_an_unknown_call_starts_nothing() -> None:
    life = Life()
    question = a_call(resend=True, body=None)
    assert life.hears(question) == [Send(ROUTER, Busy(id=ID, session=SESSION))]
    assert life.replica.state is State.IDLE


def test_a_question_is_answered_with_accept_and_then_with_the_outcome() -> None:
    life = Life(State.RUNNING)
    question = a_call(resend=True, body=None)
    assert life.hears(question) == [Send(ROUTER, Accept(id=ID, replica="add.1"))]
    life.sees(Returned("application/json", b"3"))
    assert life.hears(question) == [ANSWER]


def test_another_call_is_not_taken_while_one_runs_or_is_held() -> None:
    for state in (State.RUNNING, State.HOLDING):
        busy = Send(ROUTER, Busy(id=OTHER_ID, session=SESSION))
        assert Life(state).hears(a_call(OTHER_ID)) == [busy]


def test_a_router_that_is_gone_doesnt_stop_the_call() -> None:
    life = Life(State.RUNNING)
    life.sees(PeerDisconnected(ROUTER))
    assert Kill() not in life.waits(30)
    assert life.replica.state is State.RUNNING
    assert life.sees(Returned("application/json", b"3"))[0] == Send(
        ROUTER, Result(id=ID, replica="add.1", times={"run": 30_002}, body=b"3")
    )
    life.sees(PeerDisconnected(ROUTER))
    assert life.sees(RouterConnected())[0] == ready(ID, link=2)
    assert life.hears(Ack(id=ID)) == [Release()]
    assert life.replica.state is State.DRAINING


def test_the_router_hears_no_signs_of_life_but_pings() -> None:
    life = Life(State.RUNNING)
    assert life.waits(HEARTBEAT_INTERVAL_S) == [ping()]


def test_a_cancelled_call_ends_with_its_error() -> None:
    life = Life(State.RUNNING)
    assert life.hears(Cancel(id=ID)) == [Kill()]
    outcome = life.sees(Died("was killed by SIGKILL", "said"))
    assert outcome == [
        Send(
            ROUTER,
            Error(
                id=ID,
                code="cancelled",
                message="the caller cancelled it",
                function="add",
                replica="add.1",
                output_tail="said",
            ),
        )
    ]


def test_an_acknowledged_answer_lets_it_leave_when_its_worker_is_dead() -> None:
    life = Life(State.HOLDING)
    assert life.hears(Ack(id=ID)) == [Release()]
    assert life.sees(Died("exited with status 0", "")) == [Exit(0)]


def test_an_answer_that_nobody_acknowledges_is_held_for_a_while() -> None:
    life = Life(State.HOLDING)
    life.sees(Died("exited with status 0", ""))
    assert life.lives(OUTCOME_RETENTION_S - 2 * JUST) == []
    assert Exit(0) in life.waits(3 * JUST)


@pytest.mark.parametrize(("output", "told"), [("hello\n", True), ("", False)])
def test_the_output_of_a_call_follows_the_answer(output: str, told: bool) -> None:
    said = Life(State.HOLDING).sees(Died("exited with status 0", output))
    assert said == ([Send(ROUTER, Output(id=ID, text=output))] if told else [])


def test_a_direct_callers_output_is_not_for_the_router() -> None:
    life = Life()
    life.hears(a_call(), peer=ANN)
    life.sees(Returned("application/json", b"3"))
    assert life.sees(Died("exited with status 0", "hello\n")) == []


def test_a_direct_call_sends_the_router_a_bye() -> None:
    life = Life()
    assert bye(ID) in life.hears(a_call(), peer=ANN)
    assert life.hears(a_call(OTHER_ID)) == [Send(ROUTER, Busy(id=OTHER_ID, session=SESSION))]


def test_a_call_from_the_router_sends_a_bye_to_peers_with_an_idle() -> None:
    life = Life()
    life.hears(Ping(number=1), peer=ANN)
    assert life.hears(a_call()) == [Start(a_call()), bye(ID, peer=ANN)]


# Leaving


def test_sigterm_says_bye_and_leaves_when_it_is_acknowledged() -> None:
    life = Life()
    assert life.sees(Terminate()) == [bye(), Kill()]
    assert life.hears(a_call()) == [Send(ROUTER, Busy(id=ID, session=SESSION))]
    assert life.sees(Died("was killed by SIGKILL", "")) == []
    assert life.hears(Ack(id=SESSION)) == [Exit(0)]


def test_the_replica_waits_briefly_for_other_callers_to_acknowledge_the_bye() -> None:
    life = Life()
    life.hears(Ping(number=1), peer=ANN)
    life.sees(Terminate())
    life.hears(Ack(id=SESSION))
    life.sees(Died("was killed by SIGKILL", ""))
    assert life.waits(BYE_ACK_TIMEOUT_S - JUST) == []
    assert life.waits(2 * JUST) == [Exit(0)]


def test_after_sigterm_a_replica_without_a_router_waits_for_the_next_one() -> None:
    """The next router may know of a call that never arrived here. Only this replica knows that the
    call hasn't run."""
    life = Life()
    life.sees(PeerDisconnected(ROUTER))
    assert life.sees(Terminate()) == [Kill()]
    assert life.sees(Died("was killed by SIGKILL", "")) == []
    life.waits(5)
    leaving = ready(link=2).message.replace(free=0)
    assert life.sees(RouterConnected()) == [Send(ROUTER, leaving), bye(), ping()]
    assert life.hears(a_call(resend=True, body=None)) == [
        Send(ROUTER, Busy(id=ID, session=SESSION))
    ]
    assert life.hears(Ack(id=SESSION)) == [Exit(0)]


def test_new_routers_learn_which_calls_a_leaving_replica_doesnt_have() -> None:
    life = Life()
    life.hears(Pong(number=0, epoch="zero", stamp=1))
    life.sees(PeerDisconnected(ROUTER))
    life.sees(Terminate(orphaned=True))
    life.sees(Died("was killed by SIGKILL", ""))
    life.sees(RouterConnected())
    assert Exit(0) not in life.hears(Ack(id=SESSION))
    life.hears(Pong(number=0, epoch="one", stamp=1))
    assert Exit(0) not in life.hears(Ack(id=SESSION))
    assert life.hears(Pong(number=0, epoch="one", stamp=2, known=False)) == [], "it has said BYE"
    assert life.lives(RESEND_WINDOW_S / 2) == []
    life.sees(PeerDisconnected(ROUTER))
    assert Exit(0) not in life.waits(2 * RESEND_WINDOW_S), "that router has died too soon"
    life.sees(RouterConnected())
    leaving = ready(link=3).message.replace(free=0)
    assert Send(ROUTER, leaving) in life.hears(Pong(number=0, epoch="two", stamp=1))


def test_a_new_router_keeps_a_replica_from_leaving_for_a_few_seconds() -> None:
    life = Life()
    life.hears(Pong(number=0, epoch="zero", stamp=1))
    life.sees(RouterConnected())
    life.hears(Pong(number=0, epoch="one", stamp=1))
    life.sees(Terminate())
    life.sees(Died("was killed by SIGKILL", ""))
    assert Exit(0) not in life.hears(Ack(id=SESSION))
    assert life.lives(RESEND_WINDOW_S) == [Exit(0)]


@pytest.mark.parametrize(
    ("end", "seconds"),
    [(Terminate(), ROUTER_WAIT_S), (Terminate(orphaned=True), OUTCOME_RETENTION_S)],
)
def test_the_next_router_is_awaited_for_some_seconds(end: Terminate, seconds: float) -> None:
    life = Life()
    life.sees(end)  # which the silent router doesn't acknowledge
    life.sees(Died("was killed by SIGKILL", ""))
    assert Exit(0) not in life.waits(seconds - JUST)
    assert Exit(0) in life.waits(2 * JUST)


def test_leaving_doesnt_wait_for_a_router_after_a_long_outage() -> None:
    life = Life()
    life.sees(PeerDisconnected(ROUTER))
    life.waits(OUTCOME_RETENTION_S)
    assert life.sees(Terminate()) == [Kill()]
    assert life.sees(Died("was killed by SIGKILL", "")) == [Exit(0)]


def test_sigterm_during_a_call_sends_nothing_to_the_caller() -> None:
    life = Life(State.RUNNING)
    assert life.sees(Terminate()) == []
    assert life.sees(Returned("application/json", b"3")) == [ANSWER]


def test_a_replica_that_leaves_doesnt_join_again() -> None:
    life = Life()
    life.sees(Terminate())
    life.hears(Ack(id=SESSION))
    assert life.hears(Pong(number=0, epoch="two", known=False)) == []


# Failing


def test_a_failed_replica_reports_to_the_router() -> None:
    life = Life(State.BOOT)
    assert life.sees(LoadFailed("ImportError: no numpy", "Traceback")) == [FAILED]
    assert life.sees(RouterConnected()) == [FAILED, ping()]


def test_a_replica_killed_while_loading_reports_the_kill_and_exits_when_the_router_says() -> None:
    life = Life(State.BOOT)
    (told,) = life.sees(Died("was killed by SIGKILL", "", killed=True))
    assert isinstance(told, Send)
    assert isinstance(told.message, Failed)
    assert told.message.killed
    life.hears(Ack(id=SESSION, wait_ms=0))
    assert life.sees(Tick()) == [Exit(1)]


def test_a_loaded_replica_reports_the_crash_and_says_bye_after_a_kill() -> None:
    _, *told = Life().sees(Died("was killed by SIGKILL", "", killed=True))
    crashed = Crashed(function="add", replica="add.1", how="was killed by SIGKILL")
    assert told == [Send(ROUTER, crashed), bye()]


def test_the_error_of_a_router_that_does_not_know_crashes_is_ignored() -> None:
    life = Life()
    assert life.hears(Error(code="protocol_error", message="unknown kind b'CRASHED'")) == []
    assert life.replica.state is State.IDLE


def test_a_failed_replica_waits_as_long_as_the_router_says() -> None:
    life = Life(State.FAILED)
    life.hears(Ack(id=SESSION, wait_ms=20_000))
    assert Exit(1) not in life.waits(20 - JUST)
    assert Exit(1) in life.waits(2 * JUST)


def test_without_a_router_a_failed_replica_waits_its_own_time() -> None:
    life = Life(State.FAILED)
    life.sees(PeerDisconnected(ROUTER))
    assert life.waits(LOAD_FAILURE_DELAY_S - JUST) == []
    assert life.waits(2 * JUST) == [Exit(1)]


def test_an_idle_worker_that_dies_takes_the_readiness_back_first() -> None:
    actions = Life().sees(Died("exited with status 3", "bye"))
    assert [type(a.message) for a in actions if isinstance(a, Send)] == [Crashed, Bye, Failed]


def visited() -> Life:
    life = Life(isolation="none")
    life.hears(a_call(visit=True, upload=True, stream=WINDOW_BYTES))
    return life


def test_a_visit_keeps_asking_for_its_end() -> None:
    again = Send(ROUTER, More(id=ID, seen=0, room=WINDOW_BYTES, again=True))
    assert visited().lives(2 * OUTCOME_RETENTION_S + 3 * HEARTBEAT_INTERVAL_S) == [again, again]


def test_a_dismissed_replica_ends_a_visit_that_no_router_can_end() -> None:
    life = visited()
    life.sees(Terminate())
    life.sees(PeerDisconnected(ROUTER))
    assert Kill() not in life.waits(OUTCOME_RETENTION_S - JUST)
    assert Kill() in life.waits(HEARTBEAT_INTERVAL_S)
    life.sees(Died("was killed", ""))
    assert Exit(0) in life.waits(2 * HEARTBEAT_INTERVAL_S + BYE_ACK_TIMEOUT_S)


def test_a_visit_outlasts_any_outage_of_the_router_and_a_sigterm_with_a_router() -> None:
    life = visited()
    life.sees(PeerDisconnected(ROUTER))
    assert Kill() not in life.waits(3 * OUTCOME_RETENTION_S)
    life.sees(RouterConnected())
    life.sees(Terminate())
    assert Kill() not in life.lives(3 * OUTCOME_RETENTION_S)
