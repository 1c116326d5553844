"""The calls of a platform function, as a pure state machine: messages in, messages out.

A platform function is a replica with many slots in one process. All its calls come through the
router. It keeps a replica's promises (docs/internals/protocol.md):

- A call starts once. If the router sends it again, the answer is ACCEPT or the outcome.
- An outcome is kept until it is acknowledged, across reconnects and new routers.
- A call whose outcome is forgotten ends as `replica_lost`. BUSY would claim that it never ran.
"""

from __future__ import annotations

import itertools
from typing import NamedTuple

from funker.protocol.call_ledger import HOLD_S, CallLedger, Identity, Verdict
from funker.protocol.heartbeat import ACCEPT_S, BYE_S, NEVER, RouterPresence
from funker.protocol.messages import Ack, Call, Cancel, Error, Message, Ping, Pong, Result

#: How many calls are remembered after their outcome is forgotten: as many as a router's notes hold.
REMEMBERED = 65_536


class StartHandler(NamedTuple):
    """Run the handler, and report its outcome with `ended`."""

    call: Call


class CancelHandler(NamedTuple):
    """Cancel the handler. Its end is also reported with `ended`."""

    id: str


class Redial(NamedTuple):
    """Look the router's name up again and connect, because the router is silent."""


Action = Message | StartHandler | CancelHandler | Redial


class PlatformFunctionSession:
    """All calls of one platform function. Times are seconds on a monotonic clock."""

    def __init__(
        self, function: str, *, replica: str, session: str, slots: int, max_body: int
    ) -> None:
        """`session` is new with each start of the process, `slots` limits concurrent calls."""
        self._slots = slots
        self._max_body = max_body
        self._identity = Identity(function, (function,), replica, session)
        self._ledger = CallLedger(self._identity, max_body=max_body, remembered=REMEMBERED)
        self._router = RouterPresence()
        self._calls: dict[str, _Call] = {}
        self._running = 0
        # When to send an ACCEPT for a running call, and until when to keep an outcome. Both in
        # order of time.
        self._unsaid: dict[str, float] = {}
        self._held: dict[str, float] = {}
        # Whether `close` was called, and until when to wait for the ACK of the BYE.
        self._closed = False
        self._bye_until = NEVER

    # The connection

    def connected(self, now: float) -> list[Action]:
        """Introduce the function to a router, on a new connection."""
        self._router.connected(now)
        return [*self._announce(), self._router.ping(now)]

    def disconnected(self) -> None:
        """Note a failed send. The next connection repeats everything."""
        self._router.disconnected()

    def heard(self, message: Message, now: float) -> list[Action]:
        self._router.note_heard(now)
        match message:
            case Call():
                return [] if (action := self._on_call(message, now)) is None else [action]
            case Ack(id=id) if id == self._identity.session:
                self._bye_until = NEVER
            case Ack(id=id, ids=ids):
                for each in (id, *ids):
                    if each in self._held:
                        self._forget(each)
            case Cancel(id=id) if id in self._calls and id not in self._held:
                return [CancelHandler(id)]
            case Ping(number=number):
                return [self._identity.pong(number, "idle" if self._free() else "busy")]
            case Pong() if self._router.note_pong(message, now):
                return self._announce()
            case _:
                pass
        return []

    def _on_call(self, call: Call, now: float) -> Action | None:
        if (known := self._calls.get(call.id)) is not None:
            return known.outcome or self._identity.accept(call.id)
        verdict = self._ledger.judge(
            call, link=self._router.link, is_free=self._free() > 0, is_closed=self._closed
        )
        if not isinstance(verdict, Verdict):
            return verdict
        if verdict is Verdict.SAY_NOTHING:
            return None
        self._calls[call.id] = _Call(call.replace(body=None))
        self._running += 1
        self._unsaid[call.id] = now + ACCEPT_S
        return StartHandler(call)

    # The handler

    def ended(self, id: str, outcome: Result | Error, now: float) -> list[Action]:
        """Keep a call's outcome, and send the outcome to the router."""
        if isinstance(outcome, Error):
            outcome = self._ledger.signed(outcome)
        elif error := self._ledger.too_large(self._calls[id].call, len(outcome.body or b"")):
            outcome = error
        else:
            outcome = outcome.replace(replica=self._identity.replica)
        self._calls[id] = self._calls[id]._replace(outcome=outcome)
        self._running -= 1
        self._unsaid.pop(id, None)
        self._held[id] = now + HOLD_S
        return [outcome]

    # The end

    def close(self, now: float) -> list[Action]:
        """Take no more calls. Running calls go on, and outcomes are still delivered."""
        self._closed = True
        self._bye_until = now + BYE_S
        return [self._identity.bye(self._calls)]

    @property
    def is_done(self) -> bool:
        """Whether the process may exit after `close`."""
        return self._closed and not self._calls and self._bye_until == NEVER

    # Time

    def due(self) -> float:
        """When to call `on_time` at the latest."""
        unsaid, held = (next(iter(t.values()), NEVER) for t in (self._unsaid, self._held))
        return min(unsaid, held, self._bye_until, self._router.due())

    def on_time(self, now: float) -> list[Action]:
        actions: list[Action] = []
        for id in _overdue(self._unsaid, now):
            del self._unsaid[id]
            actions.append(self._identity.accept(id))
        for id in _overdue(self._held, now):
            self._forget(id)
        if now >= self._bye_until:
            self._bye_until = NEVER
        if self._router.is_silent(now):
            self._router.gave_up()
            actions.append(Redial())
        elif self._router.is_to_be_asked(now):
            actions.append(self._router.ping(now))
        return actions

    # Inside

    def _free(self) -> int:
        # Abandoned outcomes take memory, so their number is limited too.
        room = 2 * self._slots - len(self._calls)
        return 0 if self._closed else max(0, min(self._slots - self._running, room))

    def _forget(self, id: str) -> None:
        del self._held[id]
        self._ledger.is_over(self._calls.pop(id).call)

    def _announce(self) -> list[Action]:
        if not self._router.is_up or (self._closed and not self._calls):
            return []
        ready = self._identity.ready(
            link=self._router.link,
            slots=self._slots,
            free=self._free(),
            max_body=self._max_body,
            held=tuple(self._calls),
        )
        self._unsaid.clear()  # READY has the running calls
        return [ready, self._identity.bye(self._calls)] if self._closed else [ready]


class _Call(NamedTuple):
    #: Without the body.
    call: Call
    #: None: the call is running.
    outcome: Result | Error | None = None


def _overdue(times: dict[str, float], now: float) -> list[str]:
    """Return the keys whose time has come. The mapping is in order of time."""
    return list(itertools.takewhile(lambda each: times[each] <= now, times))
