"""Property tests: the replica state machine keeps its invariants for any event order."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from funker.protocol.call_ledger import Identity
from funker.protocol.heartbeat import OUTCOME_RETENTION_S
from funker.protocol.messages import (
    Accept,
    Ack,
    Busy,
    Bye,
    Call,
    Cancel,
    Error,
    Message,
    Ping,
    Pong,
    Result,
)
from funker_runtime.events import (
    Action,
    Died,
    Event,
    Exit,
    Kill,
    Loaded,
    LoadFailed,
    PeerDisconnected,
    PoolDied,
    Raised,
    Received,
    Returned,
    Send,
    Start,
    Terminate,
    Tick,
)
from funker_runtime.idle_peers import BYE_ACK_TIMEOUT_S, IDLE_PEER_TTL_S
from funker_runtime.replica import LOAD_FAILURE_DELAY_S, Replica, State
from funker_runtime.settings import Settings
from funker_runtime.slot import REFILL_TIMEOUT_S, WORKER_EXIT_TIMEOUT_S

SESSION = "5e55" * 8
TIMEOUT_S = 60.0

IDS = st.sampled_from(["1d" * 16, "2d" * 16, "3d" * 16])
CALLS = st.builds(
    Call,
    id=IDS,
    function=st.sampled_from(["add", "add", "add", "mul"]),
    session=st.sampled_from([SESSION, SESSION, SESSION, "", "01d5" * 8]),
    timeout_ms=st.none() | st.integers(0, 5000),
    deadline_ms=st.none() | st.integers(0, 5000),
    resend=st.booleans(),
    body=st.sampled_from([None, b"", b"{}", b"x" * 101]),
)
MESSAGES: st.SearchStrategy[Message] = st.one_of(
    CALLS,
    CALLS,
    st.builds(Ping, number=st.integers(0, 9)),
    st.builds(Ack, id=IDS | st.just(SESSION)),
    st.builds(Cancel, id=IDS),
    st.builds(Pong, number=st.just(0)),
    st.builds(Error, id=st.none() | IDS, code=st.just("protocol_error"), message=st.just("no")),
    st.builds(Bye, replica=st.just("add.2"), session=st.just("01d5" * 8)),
)
PEERS = st.sampled_from([b"ann", b"bob", b"eve"])
EVENTS: st.SearchStrategy[Event] = st.one_of(
    st.builds(Received, PEERS, MESSAGES),
    st.builds(Received, PEERS, MESSAGES),
    st.builds(Received, PEERS, MESSAGES),
    st.just(Loaded()),
    st.just(LoadFailed("ImportError: no", "Traceback")),
    st.builds(PeerDisconnected, PEERS),
    st.builds(Returned, st.just("text/plain"), st.sampled_from([b"", b"3", b"x" * 101])),
    st.just(Raised("ValueError: no", "ValueError", "Traceback")),
    st.just(Died("exited with status 0", "tail")),
    st.just(Terminate()),
    st.just(Tick()),
)
PINGS = [Received(peer, Ping(number=1)) for peer in (b"ann", b"bob", b"eve")]
RUN = Received(b"ann", Call(id="1d" * 16, function="add", session=SESSION))
#: Events before the random events.
SETUP_EVENTS: list[list[Event]] = [
    [],
    [Loaded()],
    [Loaded(), *PINGS],
    [Loaded(), *PINGS[:2], RUN],
    [Loaded(), *PINGS[1:], RUN, Returned("text/plain", b"3")],
    [LoadFailed("ImportError: no", "Traceback")],
]
STEPS = st.tuples(
    st.sampled_from(SETUP_EVENTS).map(lambda events: [(0.0, event) for event in events]),
    st.lists(
        st.tuples(st.sampled_from([0.0, 0.0, 0.001, 0.2, 0.5, 1.0, 5.0, 31.0]), EVENTS),
        max_size=25,
    ),
).map(lambda halves: halves[0] + halves[1])


class InvariantChecker:
    """Drives a replica, and fails the test at the first violated invariant."""

    def __init__(self) -> None:
        self.now = 0.0
        identity = Identity("add", ("add",), "add.1", SESSION)
        self.replica = Replica(identity, Settings(timeout=TIMEOUT_S, max_body=100), now=0.0)
        self.started: list[str] = []
        self.accepted: set[str] = set()
        self.outcomes: dict[str, Result | Error] = {}
        self.idle_pong_sent_at: dict[bytes, float] = {}
        self.terminated = False
        self.exited = False

    def wait(self, seconds: float) -> None:
        """Let time pass, with each tick that the replica asks for."""
        end = self.now + seconds
        while not self.exited and (due := self.replica.wakeup()) <= end:
            self.now = max(self.now, due)
            self.feed(Tick())
            assert self.exited or self.replica.wakeup() > self.now, "the timer busy-loops"
        self.now = end

    def feed(self, event: Event) -> list[Action]:
        assert not self.exited
        before = self.replica.state
        match event:
            case Terminate():
                self.terminated = True
            case PeerDisconnected(peer) | Received(
                peer, Ack(id="5e555e555e555e555e555e555e555e55")
            ):
                self.idle_pong_sent_at.pop(peer, None)
            case _:
                pass
        actions = self.replica.on(event, self.now)
        for action in actions:
            self.check(event, action)
        if before is State.IDLE is not self.replica.state:
            late = [
                p for p, at in self.idle_pong_sent_at.items() if self.now - at <= IDLE_PEER_TTL_S
            ]
            assert not late, "a peer got an idle PONG, but no BYE"
        return actions

    def check(self, event: Event, action: Action) -> None:
        match action:
            case Start(call):
                assert not self.started, "it started twice"
                assert not self.terminated, "it started a call after SIGTERM"
                assert call.session == SESSION
                assert call.function == "add"
                self.started.append(call.id)
            case Send(peer, Accept(id=id)):
                self.accepted.add(id)
                self.idle_pong_sent_at.pop(peer, None)
                assert len(self.accepted) == 1, "it accepted two calls"
            case Send(peer, Busy(id=id)):
                assert id not in self.accepted, "it sent BUSY for a call that it had accepted"
            case Send(peer, Result(id=id) | Error(id=id) as outcome):
                assert id is not None
                assert not (isinstance(event, Received) and isinstance(event.message, Error)), (
                    "it replied to an ERROR"
                )
                if id in self.accepted:
                    assert self.outcomes.setdefault(id, outcome) == outcome, "two outcomes"
                else:
                    assert isinstance(outcome, Error)
                    assert outcome.retry_safe
            case Send(peer, Pong(state="idle")):
                self.idle_pong_sent_at[peer] = self.now
            case Send(peer, Bye()):
                del self.idle_pong_sent_at[peer]  # KeyError: the peer never got an idle PONG
            case Exit():
                self.exited = True
            case _:
                pass


@given(STEPS)
@settings(max_examples=300)
def test_a_one_shot_replica_starts_one_call_and_gives_each_one_outcome_for_any_events(
    steps,
) -> None:
    checker = InvariantChecker()
    for seconds, event in steps:
        checker.wait(seconds)
        if checker.exited:
            return
        checker.feed(event)
        if checker.exited:
            return


@given(STEPS, st.booleans())
@settings(max_examples=200)
def test_a_replica_exits_in_time_after_sigterm_even_if_its_worker_never_dies(
    steps, killable: bool
) -> None:
    checker = InvariantChecker()
    for seconds, event in [*steps, (0.0, Terminate())]:
        checker.wait(seconds)
        if checker.exited:
            return
        killed = Kill() in checker.feed(event)
        if killable and killed and not checker.exited:
            checker.feed(Died("was killed by SIGKILL", ""))
        if checker.exited:
            return
    checker.wait(
        max(
            TIMEOUT_S + 2 * WORKER_EXIT_TIMEOUT_S + OUTCOME_RETENTION_S + BYE_ACK_TIMEOUT_S,
            LOAD_FAILURE_DELAY_S,
        )
        + 0.001
    )
    assert checker.exited


SLOT = st.integers(0, 2)
IN_SLOTS: st.SearchStrategy[Event] = st.one_of(
    EVENTS,
    st.builds(Received, PEERS, CALLS),
    st.builds(Received, PEERS, CALLS),
    st.builds(Loaded, SLOT),
    st.builds(Loaded, SLOT),
    st.builds(Returned, st.just("text/plain"), st.just(b"3"), SLOT),
    st.builds(Died, st.just("exited with status 0"), st.just("tail"), SLOT),
    st.just(PoolDied("was killed by SIGKILL", "")),
)


class SlotInvariantChecker(InvariantChecker):
    """Watches a replica with three slots and a new worker for each call."""

    def __init__(self) -> None:
        super().__init__()
        identity = Identity("add", ("add",), "add.1", SESSION)
        self.replica = Replica(
            identity,
            Settings(timeout=TIMEOUT_S, max_body=100, isolation="process", slots=3),
            now=0.0,
        )
        self.waiting: set[int] = set()
        self.running: set[str] = set()

    def feed(self, event: Event) -> list[Action]:
        match event:
            case Loaded(slot):
                self.waiting.add(slot)
            case Died(slot=slot):
                self.waiting.discard(slot)
            case PeerDisconnected(peer) | Received(
                peer, Ack(id="5e555e555e555e555e555e555e555e55")
            ):
                self.idle_pong_sent_at.pop(peer, None)
            case _:
                pass
        actions = self.replica.on(event, self.now)
        for action in actions:
            match action:
                case Start(call, slot):
                    assert slot in self.waiting, "the slot has no idle worker"
                    self.waiting.remove(slot)
                    assert call.id not in self.running, "it runs already"
                    self.running.add(call.id)
                case Send(_, Result(id=str(id)) | Error(id=str(id))):
                    self.running.discard(id)
                case Send(peer, Pong(state="idle")):
                    self.idle_pong_sent_at[peer] = self.now
                case Send(peer, Bye()):
                    self.idle_pong_sent_at.pop(peer, None)
                case Exit():
                    late = [
                        p
                        for p, at in self.idle_pong_sent_at.items()
                        if self.now - at <= IDLE_PEER_TTL_S
                    ]
                    booted = self.replica.state is State.DRAINING
                    assert not (booted and late), "a peer got an idle PONG, but no BYE"
                    self.exited = True
        return actions


@given(
    st.lists(
        st.tuples(st.sampled_from([0.0, 0.0, 0.001, 0.2, 0.5, 1.0, 2.0, 5.0, 41.0]), IN_SLOTS),
        max_size=40,
    ),
)
@settings(max_examples=300)
def test_a_replica_with_slots_gives_each_worker_one_call_and_exits_in_time_after_sigterm(
    steps: list[tuple[float, Event]],
) -> None:
    checker = SlotInvariantChecker()
    for seconds, event in [*[(0.0, Loaded(slot)) for slot in range(3)], *steps, (0.0, Terminate())]:
        checker.wait(seconds)
        if checker.exited:
            return
        checker.feed(event)
        if checker.exited:
            return
    checker.wait(
        max(
            TIMEOUT_S + 2 * WORKER_EXIT_TIMEOUT_S + OUTCOME_RETENTION_S + BYE_ACK_TIMEOUT_S,
            LOAD_FAILURE_DELAY_S,
        )
        + REFILL_TIMEOUT_S
        + 0.001
    )
    assert checker.exited
