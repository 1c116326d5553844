"""A test harness for `funker.router.core`: a router with a fake clock."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from funker.protocol.call_record import CallRecord
from funker.protocol.messages import (
    Accept,
    Ack,
    Bye,
    Call,
    Error,
    Failed,
    Message,
    Ping,
    Pong,
    Ready,
    Result,
    decode,
    encode,
)
from funker.protocol.status import FunctionStatus
from funker.router.core.events import (
    Action,
    Event,
    LogCall,
    LogDispatch,
    LogOutput,
    Send,
    Tick,
    read_event,
)
from funker.router.core.router import Router
from funker.router.core.state.dispatch_log import NOT_DISPATCHED, Dispatch
from funker.router.core.state.queue import Limits

ID, OTHER_ID, THIRD_ID = "1d" * 16, "0d" * 16, "3d" * 16
#: Callers, and replicas with their sessions.
CALLER, OTHER_CALLER = b"ann", b"bob"
REPLICA_1, REPLICA_2, REPLICA_3 = b"one", b"two", b"three"
SESSIONS = {REPLICA_1: "aa" * 16, REPLICA_2: "bb" * 16, REPLICA_3: "cc" * 16}
DEADLINE_S = 60.0
#: The earlier routers of a resent call.
EARLIER_ROUTERS = {"before": 1}
EPSILON_S = 1e-6


class RouterHarness:
    """Drives a router's state machine. Methods return what it sends, as (recipient, message)."""

    def __init__(self, *, limits: Limits | None = None, is_established: bool = True) -> None:
        """With `is_established`, the router has run for long enough to have ended its recovery."""
        self.now = 1000.0
        #: The entries of earlier routers' dispatch logs, by call id. None: the log is lost.
        self.dispatch_log: dict[str, Dispatch | None] = {}
        self.core = Router(epoch="one", now=self.now, limits=limits or Limits(), dispatch_log=self)
        #: The last lookup accepted only a copy of the log that was made after this time.
        self.log_read_after = 0.0
        self.records: list[CallRecord] = []
        self.logged_calls: list[LogCall] = []
        self.logged_output: list[LogOutput] = []
        #: What this router has written to its own dispatch log.
        self.dispatches: list[LogDispatch] = []
        # Peers that got a PING.
        self.pinged: list[bytes] = []
        if is_established:
            self.now += 100

    def find(self, routers: Mapping[str, int], id: str, after: float) -> Dispatch | None:
        """Implement `DispatchLog`."""
        self.log_read_after = after
        return self.dispatch_log.get(id, NOT_DISPATCHED) if routers else NOT_DISPATCHED

    def is_completed(self, id: str) -> bool:
        return (self.dispatch_log.get(id) or NOT_DISPATCHED).completed

    def feed(self, event: Event) -> list[tuple[bytes, Message]]:
        return self._sent_messages(self.core.on(event, self.now))

    def receive(self, peer: bytes, message: Message) -> list[tuple[bytes, Message]]:
        return self.feed(read_event(peer, encode(message)))

    def advance(self, seconds: float) -> list[tuple[bytes, Message]]:
        """Let time pass, with a tick whenever the router wants one. Return the sent messages."""
        end, sent, ticks = self.now + seconds, [], 0
        while (due := self.core.wakeup()) <= end:
            self.now = max(due, self.now)
            sent += self.feed(Tick())
            ticks += 1
        assert ticks <= 10 + 20 * seconds, "the timer busy-loops"
        self.now = end
        return sent + self.feed(Tick())

    def advance_with_pings(
        self, seconds: float, *callers: bytes, replicas: Sequence[bytes] = ()
    ) -> list[tuple[bytes, Message]]:
        """Let time pass while these callers and replicas stay alive. All others are silent."""
        end, sent = self.now + seconds, []
        while self.now < end:
            sent += self.advance(min(0.25, end - self.now))
            for peer in callers:
                sent += self.attach_caller(peer)
            for peer in replicas:
                self.receive(peer, Ping(number=0))
        return sent

    def attach_caller(self, caller: bytes = CALLER) -> list[tuple[bytes, Message]]:
        """Attach a caller: from now on its calls may be dispatched."""
        ((_, pong),) = self.receive(caller, Ping(number=1))
        assert isinstance(pong, Pong)
        sent = self.receive(caller, Ping(number=2, echo=pong.stamp))
        return [(peer, message) for peer, message in sent if not isinstance(message, Pong)]

    def join_replica(self, replica: bytes = REPLICA_1, **fields) -> list[tuple[bytes, Message]]:
        return self.receive(replica, a_ready(replica, **fields))

    def submit_call(self, caller: bytes = CALLER, id: str = ID, **fields):
        return self.receive(caller, a_call(id, **fields))

    def status(self, function: str = "add") -> FunctionStatus:
        return self.core.status(self.now).get(function) or FunctionStatus()

    def phase(self, id: str = ID) -> str | None:
        record = self.core.record(id)
        return record and record.outcome

    @property
    def last_record(self) -> CallRecord:
        """The last logged call."""
        return self.records[-1]

    def _sent_messages(self, actions: list[Action]) -> list[tuple[bytes, Message]]:
        sent = []
        for action in actions:
            match action:
                case Send(peer, Ping()):
                    self.pinged.append(peer)
                case Send(peer, Message() as message):
                    sent.append((peer, message))
                case Send(peer, frames):
                    sent.append((peer, decode(frames)))  # type: ignore[arg-type]
                case LogCall(record):
                    self.records.append(record)
                    self.logged_calls.append(action)
                case LogDispatch():
                    self.dispatches.append(action)
                case LogOutput():
                    self.logged_output.append(action)
        return sent


def a_call(id: str = ID, **fields) -> Call:
    deadline_ms = round(DEADLINE_S * 1000)
    return Call(**{"id": id, "function": "add", "deadline_ms": deadline_ms, "body": b"{}"} | fields)


def a_ready(replica: bytes = REPLICA_1, **fields) -> Ready:
    name = f"add.{replica.decode()}"
    return Ready(**{"function": "add", "replica": name, "session": SESSIONS[replica]} | fields)


def bye(replica: bytes = REPLICA_1, *held: str) -> Bye:
    return Bye(replica=f"add.{replica.decode()}", session=SESSIONS[replica], held=held)


def load_failed(replica: bytes = REPLICA_1, *, killed: bool = False) -> Failed:
    return Failed(
        function="add",
        replica=f"add.{replica.decode()}",
        session=SESSIONS[replica],
        message="ImportError: no numpy",
        traceback="Traceback",
        killed=killed,
    )


def dispatched(sent: list[tuple[bytes, Message]]) -> list[tuple[bytes, str]]:
    """Return the dispatched calls, as (replica, call id)."""
    return [(p, m.id) for p, m in sent if isinstance(m, Call) and not m.resend]


def queried(sent: list[tuple[bytes, Message]]) -> list[tuple[bytes, str]]:
    """Return the router's queries for the state of a call, as (replica, call id)."""
    queries = [(p, m) for p, m in sent if isinstance(m, Call) and m.resend]
    assert all(m.body is None for _, m in queries), "a query with a body could start the call"
    return [(p, m.id) for p, m in queries]


def errors(sent: list[tuple[bytes, Message]]) -> list[tuple[bytes, str, bool]]:
    """Return the errors, as (recipient, code, retry_safe)."""
    return [(p, m.code, m.retry_safe) for p, m in sent if isinstance(m, Error)]


def error(sent: list[tuple[bytes, Message]]) -> Error:
    (only_error,) = [message for _, message in sent if isinstance(message, Error)]
    return only_error


# Routers with the call `ID` of `CALLER` in each phase. Its replica is `REPLICA_1`.


def with_queued_call(**fields) -> RouterHarness:
    router = RouterHarness()
    router.attach_caller()
    assert router.submit_call(**fields) == []
    assert router.phase() == "queued"
    return router


def with_sent_call(*others: bytes, **fields) -> RouterHarness:
    router = with_queued_call(**fields)
    assert dispatched(router.join_replica()) == [(REPLICA_1, ID)]
    assert router.phase() == "sent"
    for other in others:
        router.join_replica(other)
    return router


def with_running_call(*others: bytes, **fields) -> RouterHarness:
    """The replica has accepted the call and sent BYE, as a one-shot replica does."""
    router = with_sent_call(*others, **fields)
    accept = Accept(id=ID, replica="add.one")
    assert router.receive(REPLICA_1, accept) == [(CALLER, accept)]
    assert router.receive(REPLICA_1, bye(REPLICA_1, ID)) == [
        (REPLICA_1, Ack(id=SESSIONS[REPLICA_1]))
    ]
    assert router.phase() == "running"
    return router


def with_answered_call(outcome: Result | Error | None = None, **fields) -> RouterHarness:
    """The outcome has been forwarded, but the caller has not acknowledged it."""
    router = with_running_call(**fields)
    outcome = outcome or Result(id=ID, replica="add.one", body=b"3")
    assert router.receive(REPLICA_1, outcome) == [(CALLER, outcome)]
    assert router.phase() == "answered"
    return router


def with_acknowledged_call() -> RouterHarness:
    router = with_answered_call()
    assert router.receive(CALLER, Ack(id=ID)) == [(REPLICA_1, Ack(id=ID))]
    assert router.phase() is None
    return router


def with_recovering_call(**fields) -> RouterHarness:
    """Return a new router with a resent call from an earlier router whose dispatch log is lost."""
    router = RouterHarness(is_established=False)
    router.dispatch_log[ID] = None
    router.attach_caller()
    assert router.submit_call(resend=True, routers=EARLIER_ROUTERS, **fields) == []
    assert router.phase() == "recovering"
    return router
