"""Property tests: a built-in function's session keeps its invariants for any event order."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from funker.protocol.messages import (
    Ack,
    Busy,
    Call,
    Cancel,
    Error,
    Message,
    Ping,
    Pong,
    Ready,
    Result,
)
from funker.service.builtin_session import (
    Action,
    BuiltinFunctionSession,
    CancelHandler,
    StartHandler,
)

SESSION = "5e55" * 8
SLOTS = 2

IDS = st.sampled_from(["1d" * 16, "2d" * 16, "3d" * 16])
MESSAGES: st.SearchStrategy[Message] = st.one_of(
    st.builds(
        Call,
        id=IDS,
        function=st.sampled_from(["funker.test", "funker.test", "add"]),
        session=st.sampled_from([SESSION, SESSION, SESSION, "01d5" * 8]),
        link=st.integers(0, 3),
        attempt=st.sampled_from([1, 1, 2]),
        deadline_ms=st.sampled_from([None, 0, 5000]),
        resend=st.booleans(),
        body=st.sampled_from([None, b"{}", b"x" * 101]),
    ),
    st.builds(Ack, id=IDS | st.just(SESSION)),
    st.builds(Cancel, id=IDS),
    st.builds(Ping, number=st.integers(0, 9)),
    st.builds(
        Pong, number=st.just(0), epoch=st.sampled_from(["one", "one", "two"]), known=st.booleans()
    ),
)
ID = "1d" * 16
RUN = Call(id=ID, function="funker.test", session=SESSION)
#: Events before the random events.
SETUP_EVENTS: list[list[Message | str]] = [[], [RUN], [RUN, ID], [RUN, ID, Ack(id=ID)]]
#: Pairs of a pause in seconds and an event: a message, the end of a call, or another event's name.
STEPS = st.lists(
    st.tuples(
        st.sampled_from([0.0, 0.001, 0.5, 41.0]),
        MESSAGES | MESSAGES | IDS | st.sampled_from(["connected", "disconnected", "close"]),
    ),
    max_size=40,
)


class InvariantChecker:
    """Drives a built-in function's session, and fails the test at the first violated invariant."""

    def __init__(self) -> None:
        self.now = 0.0
        self.session = BuiltinFunctionSession(
            "funker.test", replica="here", session=SESSION, slots=SLOTS, max_body=100
        )
        #: The last attempt of each started call, the running calls, and the outcomes.
        self.started: dict[str, int] = {}
        self.running: set[str] = set()
        self.outcomes: dict[tuple[str, int], Result | Error] = {}
        self.closed = False

    def wait(self, seconds: float) -> None:
        end = self.now + seconds
        while (due := self.session.due()) <= end:
            self.now = max(self.now, due)
            self.check(self.session.on_time(self.now))
            assert self.session.due() > self.now, "the timer busy-loops"
        self.now = end

    def feed(self, step: Message | str) -> None:
        match step:
            case Message():
                received_call = step if isinstance(step, Call) else None
                self.check(self.session.on_message(step, self.now), received_call)
            case "connected":
                self.check(self.session.connected(self.now))
            case "disconnected":
                self.session.disconnected()
            case "close":
                self.closed = True
                self.check(self.session.close(self.now))
            case id if id in self.running:
                self.running.remove(id)
                actions = self.session.on_handler_done(id, Result(id=id, body=b"3"), self.now)
                (self.outcomes[id, self.started[id]],) = actions  # type: ignore[assignment]

    def check(self, actions: list[Action], received_call: Call | None = None) -> None:
        for action in actions:
            match action:
                case StartHandler(call):
                    assert call.attempt > self.started.get(call.id, 0), "it started twice"
                    assert call.id not in self.running
                    assert not self.closed, "it started a call after it was closed"
                    self.started[call.id] = call.attempt
                    self.running.add(call.id)
                    assert len(self.running) <= SLOTS
                case CancelHandler(id):
                    assert id in self.running
                case Ready(free=free, held=held):
                    assert self.running <= set(held), "READY omits a running call"
                    assert free <= SLOTS - len(self.running)
                case Busy(id=id) if received_call is not None:
                    assert received_call.attempt > self.started.get(id, 0), (
                        "BUSY for a started attempt"
                    )
                case Error(id=str(id), retry_safe=True) if received_call is not None:
                    assert received_call.attempt > self.started.get(id, 0), (
                        "a started attempt is retry-safe"
                    )
                case Result(id=id):
                    assert self.outcomes[id, self.started[id]] == action, "two outcomes"


@settings(max_examples=300)
@given(st.sampled_from(SETUP_EVENTS), STEPS)
def test_a_builtin_function_runs_each_attempt_once_within_its_slots_for_any_events(
    before: list[Message | str], steps: list[tuple[float, Message | str]]
) -> None:
    checker = InvariantChecker()
    for step in ["connected", *before]:
        checker.feed(step)
    for seconds, step in steps:
        checker.wait(seconds)
        checker.feed(step)
