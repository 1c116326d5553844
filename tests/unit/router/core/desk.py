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
from funker.router.core.events import Action, Event, LogCall, LogOutput, Send, Tick, read_event
from funker.router.core.router import Router
from funker.router.core.state.dispatch_log import NOT_DISPATCHED, Dispatch
from funker.router.core.state.queue import Limits

ID, OTHER_ID, THIRD_ID = "1d" * 16, "0d" * 16, "3d" * 16
#: Callers, and replicas with their sessions.
ANN, BOB = b"ann", b"bob"
ONE, TWO, THREE = b"one", b"two", b"three"
SESSIONS = {ONE: "aa" * 16, TWO: "bb" * 16, THREE: "cc" * 16}
DEADLINE_S = 60.0
#: The earlier routers of a resent call.
BEFORE = {"before": 1}
JUST = 1e-6


class Desk:
    """Feeds a router. `hears` and `waits` return the messages that the router sends meanwhile."""

    def __init__(self, *, limits: Limits | None = None, old: bool = True) -> None:
        self.now = 1000.0
        #: The notes of earlier routers on calls; None: unknown.
        self.given: dict[str, Dispatch | None] = {}
        self.dispatch = Router(
            epoch="one", now=self.now, limits=limits or Limits(), dispatch_log=self
        )
        #: The earliest time of notes that would have counted at the last look.
        self.asked_for_notes_after = 0.0
        self.records: list[CallRecord] = []
        self.printed: list[LogOutput] = []
        # Peers that got a PING.
        self.probed: list[bytes] = []
        if old:
            self.now += 100

    def find(self, routers: Mapping[str, int], id: str, after: float) -> Dispatch | None:
        """Implement `DispatchLog`."""
        self.asked_for_notes_after = after
        return self.given.get(id, NOT_DISPATCHED) if routers else NOT_DISPATCHED

    def is_completed(self, id: str) -> bool:
        return (self.given.get(id) or NOT_DISPATCHED).completed

    def sees(self, event: Event) -> list[tuple[bytes, Message]]:
        return self._said(self.dispatch.on(event, self.now))

    def hears(self, peer: bytes, message: Message) -> list[tuple[bytes, Message]]:
        return self.sees(read_event(peer, encode(message)))

    def waits(self, seconds: float) -> list[tuple[bytes, Message]]:
        """Let time pass, with a tick whenever the router wants one. Return the sent messages."""
        end, said, ticks = self.now + seconds, [], 0
        while (due := self.dispatch.wakeup()) <= end:
            self.now = max(due, self.now)
            said += self.sees(Tick())
            ticks += 1
        assert ticks <= 10 + 20 * seconds, "it would spin"
        self.now = end
        return said + self.sees(Tick())

    def lives(
        self, seconds: float, *peers: bytes, pings: Sequence[bytes] = ()
    ) -> list[tuple[bytes, Message]]:
        """Let time pass while callers (`peers`) echo their PONGs and replicas (`pings`) send
        PINGs.
        """
        end, said = self.now + seconds, []
        while self.now < end:
            said += self.waits(min(0.25, end - self.now))
            for peer in peers:
                said += self.attach(peer)
            for peer in pings:
                self.hears(peer, Ping(number=0))
        return said

    def attach(self, caller: bytes = ANN) -> list[tuple[bytes, Message]]:
        """Attach a caller: from now on its calls may be handed out."""
        ((_, pong),) = self.hears(caller, Ping(number=1))
        assert isinstance(pong, Pong)
        said = self.hears(caller, Ping(number=2, echo=pong.stamp))
        return [(peer, message) for peer, message in said if not isinstance(message, Pong)]

    def joins(self, replica: bytes = ONE, **fields) -> list[tuple[bytes, Message]]:
        return self.hears(replica, a_ready(replica, **fields))

    def called(self, caller: bytes = ANN, id: str = ID, **fields):
        return self.hears(caller, a_call(id, **fields))

    def state(self, function: str = "add") -> FunctionStatus:
        return self.dispatch.status(self.now).get(function) or FunctionStatus()

    def phase(self, id: str = ID) -> str | None:
        found = self.dispatch.record(id)
        return found and found.outcome

    @property
    def record(self) -> CallRecord:
        """The last logged call."""
        return self.records[-1]

    def _said(self, actions: list[Action]) -> list[tuple[bytes, Message]]:
        said = []
        for action in actions:
            match action:
                case Send(peer, Ping()):
                    self.probed.append(peer)
                case Send(peer, Message() as message):
                    said.append((peer, message))
                case Send(peer, frames):
                    said.append((peer, decode(frames)))  # type: ignore[arg-type]
                case LogCall(record):
                    self.records.append(record)
                case LogOutput():
                    self.printed.append(action)
        return said


def a_call(id: str = ID, **fields) -> Call:
    patience = round(DEADLINE_S * 1000)
    return Call(**{"id": id, "function": "add", "deadline_ms": patience, "body": b"{}"} | fields)


def a_ready(replica: bytes = ONE, **fields) -> Ready:
    name = f"add.{replica.decode()}"
    return Ready(**{"function": "add", "replica": name, "session": SESSIONS[replica]} | fields)


def bye(replica: bytes = ONE, *held: str) -> Bye:
    return Bye(replica=f"add.{replica.decode()}", session=SESSIONS[replica], held=held)


def failed(replica: bytes = ONE, *, killed: bool = False) -> Failed:
    return Failed(
        function="add",
        replica=f"add.{replica.decode()}",
        session=SESSIONS[replica],
        message="ImportError: no numpy",
        traceback="Traceback",
        killed=killed,
    )


def handed(said: list[tuple[bytes, Message]]) -> list[tuple[bytes, str]]:
    """Return the handed-out calls with their replicas."""
    return [(p, m.id) for p, m in said if isinstance(m, Call) and not m.resend]


def asked(said: list[tuple[bytes, Message]]) -> list[tuple[bytes, str]]:
    """Return the calls that replicas were asked about."""
    found = [(p, m) for p, m in said if isinstance(m, Call) and m.resend]
    assert all(m.body is None for _, m in found), "a question that could start something"
    return [(p, m.id) for p, m in found]


def errors(said: list[tuple[bytes, Message]]) -> list[tuple[bytes, str, bool]]:
    return [(p, m.code, m.retry_safe) for p, m in said if isinstance(m, Error)]


def error(said: list[tuple[bytes, Message]]) -> Error:
    (found,) = [message for _, message in said if isinstance(message, Error)]
    return found


# States to start from


def queued(**fields) -> Desk:
    desk = Desk()
    desk.attach()
    assert desk.called(**fields) == []
    assert desk.phase() == "queued"
    return desk


def sent(*others: bytes, **fields) -> Desk:
    desk = queued(**fields)
    assert handed(desk.joins()) == [(ONE, ID)]
    assert desk.phase() == "sent"
    for other in others:
        desk.joins(other)
    return desk


def running(*others: bytes, **fields) -> Desk:
    desk = sent(*others, **fields)
    accept = Accept(id=ID, replica="add.one")
    assert desk.hears(ONE, accept) == [(ANN, accept)]
    assert desk.hears(ONE, bye(ONE, ID)) == [(ONE, Ack(id=SESSIONS[ONE]))]
    assert desk.phase() == "running"
    return desk


def answered(outcome: Result | Error | None = None, **fields) -> Desk:
    desk = running(**fields)
    outcome = outcome or Result(id=ID, replica="add.one", body=b"3")
    assert desk.hears(ONE, outcome) == [(ANN, outcome)]
    assert desk.phase() == "answered"
    return desk


def done() -> Desk:
    desk = answered()
    assert desk.hears(ANN, Ack(id=ID)) == [(ONE, Ack(id=ID))]
    assert desk.phase() is None
    return desk


def recovering(**fields) -> Desk:
    """A new router with a resent call from an earlier router without notes."""
    desk = Desk(old=False)
    desk.given[ID] = None
    desk.attach()
    assert desk.called(resend=True, routers=BEFORE, **fields) == []
    assert desk.phase() == "recovering"
    return desk
