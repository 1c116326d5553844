"""The state machine for the calls of a built-in function: messages in, actions out. Pure.

A built-in function acts as a replica with many slots in one process, and receives all calls through
the router. It gives the same guarantees as a replica (internals/protocol.md):

- A call starts at most once. If the router resends it, the reply is ACCEPT or the outcome.
- An outcome is kept until it is acknowledged, across reconnects and router failovers.
- A resent call whose outcome was discarded fails with `replica_lost`. BUSY would wrongly imply that
  it never ran.
"""

from __future__ import annotations

import itertools
from typing import NamedTuple

from funker.protocol.call_ledger import OUTCOME_RETENTION_S, CallLedger, Identity, Verdict
from funker.protocol.heartbeat import ACCEPT_DELAY_S, BYE_ACK_TIMEOUT_S, NEVER, RouterHeartbeat
from funker.protocol.messages import Ack, Call, Cancel, Error, Message, Ping, Pong, Result

#: Call ids remembered after their outcome is discarded. Equals the capacity of the dispatch log.
MAX_REMEMBERED_CALLS = 65_536


class StartHandler(NamedTuple):
    """Run the handler, and report its outcome to `on_handler_done`."""

    call: Call


class CancelHandler(NamedTuple):
    """Cancel the handler. Its outcome must still be reported to `on_handler_done`."""

    id: str


class Redial(NamedTuple):
    """Resolve the router's name again and reconnect, because the router isn't responding."""


Action = Message | StartHandler | CancelHandler | Redial


class BuiltinFunctionSession:
    """Tracks all calls of one built-in function. Times are seconds on a monotonic clock."""

    def __init__(
        self, function: str, *, replica: str, session: str, slots: int, max_body: int
    ) -> None:
        """`session` is unique to each start of the process. `slots` limits concurrent calls."""
        self._slots = slots
        self._max_body = max_body
        self._identity = Identity(function, (function,), replica, session)
        self._ledger = CallLedger(
            self._identity, max_body=max_body, history_size=MAX_REMEMBERED_CALLS
        )
        self._router = RouterHeartbeat(is_aligned=True)
        self._calls: dict[str, _Call] = {}
        self._running = 0
        # When to send ACCEPT for a call that is still running, by call id, earliest first.
        self._accept_deadlines: dict[str, float] = {}
        # When an unacknowledged outcome expires, by call id, earliest first.
        self._outcome_deadlines: dict[str, float] = {}
        # Whether `close` was called.
        self._closed = False
        # When to stop waiting for the ACK of the BYE.
        self._bye_deadline = NEVER

    # The connection

    def connected(self, now: float) -> list[Action]:
        """Register the function with the router on a new connection."""
        self._router.connected(now)
        return [*self._register(), self._router.ping(now)]

    def disconnected(self) -> None:
        """Record a failed send. Everything is sent again on the next connection."""
        self._router.disconnected()

    def timed_out(self) -> None:
        """Record that another session has dropped the shared connection to a silent router."""
        self._router.timed_out()

    def on_message(self, message: Message, now: float) -> list[Action]:
        self._router.record_activity(now)
        match message:
            case Call():
                return [] if (action := self._on_call(message, now)) is None else [action]
            case Ack(id=id) if id == self._identity.session:
                self._bye_deadline = NEVER
            case Ack(id=id, ids=ids):
                for call_id in (id, *ids):
                    if call_id in self._outcome_deadlines:
                        self._forget(call_id)
            case Cancel(id=id) if id in self._calls and id not in self._outcome_deadlines:
                return [CancelHandler(id)]
            case Ping(number=number):
                return [self._identity.pong(number, "idle" if self._free_slots() else "busy")]
            case Pong() if self._router.record_pong(message, now):
                return self._register()
            case _:
                pass
        return []

    def _on_call(self, call: Call, now: float) -> Action | None:
        if (existing := self._calls.get(call.id)) is not None:
            return existing.outcome or self._identity.accept(call.id)
        verdict = self._ledger.check_admission(
            call, link=self._router.link, is_free=self._free_slots() > 0, is_closed=self._closed
        )
        if not isinstance(verdict, Verdict):
            return verdict
        if verdict is Verdict.IGNORE:
            return None
        self._calls[call.id] = _Call(call.replace(body=None))
        self._running += 1
        self._accept_deadlines[call.id] = now + ACCEPT_DELAY_S
        return StartHandler(call)

    # The handler

    def on_handler_done(self, id: str, outcome: Result | Error, now: float) -> list[Action]:
        """Send a call's outcome to the router, and keep it until it is acknowledged."""
        if isinstance(outcome, Error):
            outcome = self._ledger.with_identity(outcome)
        elif error := self._ledger.check_result_size(
            self._calls[id].call, len(outcome.body or b"")
        ):
            outcome = error
        else:
            outcome = outcome.replace(replica=self._identity.replica)
        self._calls[id] = self._calls[id]._replace(outcome=outcome)
        self._running -= 1
        self._accept_deadlines.pop(id, None)
        self._outcome_deadlines[id] = now + OUTCOME_RETENTION_S
        return [outcome]

    # Shutdown

    def close(self, now: float) -> list[Action]:
        """Stop accepting calls. Running calls continue, and their outcomes are still delivered."""
        self._closed = True
        self._bye_deadline = now + BYE_ACK_TIMEOUT_S
        return [self._identity.bye(self._calls)]

    @property
    def is_done(self) -> bool:
        """Whether the process may exit after `close`."""
        return self._closed and not self._calls and self._bye_deadline == NEVER

    # Timers

    def due(self) -> float:
        """Return the latest time at which `on_time` must be called."""
        next_accept = next(iter(self._accept_deadlines.values()), NEVER)
        next_expiry = next(iter(self._outcome_deadlines.values()), NEVER)
        return min(next_accept, next_expiry, self._bye_deadline, self._router.due())

    def on_time(self, now: float) -> list[Action]:
        actions: list[Action] = []
        for id in _overdue(self._accept_deadlines, now):
            del self._accept_deadlines[id]
            actions.append(self._identity.accept(id))
        for id in _overdue(self._outcome_deadlines, now):
            self._forget(id)
        if now >= self._bye_deadline:
            self._bye_deadline = NEVER
        if self._router.is_silent(now):
            self._router.timed_out()
            actions.append(Redial())
        elif self._router.is_ping_due(now):
            actions.append(self._router.ping(now))
        return actions

    # Helpers

    def _free_slots(self) -> int:
        # Unacknowledged outcomes use memory, so their number is limited too.
        capacity = 2 * self._slots - len(self._calls)
        return 0 if self._closed else max(0, min(self._slots - self._running, capacity))

    def _forget(self, id: str) -> None:
        del self._outcome_deadlines[id]
        self._ledger.mark_finished(self._calls.pop(id).call)

    def _register(self) -> list[Action]:
        if not self._router.is_up or (self._closed and not self._calls):
            return []
        ready = self._identity.ready(
            link=self._router.link,
            slots=self._slots,
            free=self._free_slots(),
            max_body=self._max_body,
            held=tuple(self._calls),
        )
        self._accept_deadlines.clear()  # READY lists the running calls, so they need no ACCEPT
        return [ready, self._identity.bye(self._calls)] if self._closed else [ready]


class _Call(NamedTuple):
    #: The call without its body.
    call: Call
    #: None while the call is running.
    outcome: Result | Error | None = None


def _overdue(times: dict[str, float], now: float) -> list[str]:
    """Return the keys whose time has passed. `times` must be ordered by time."""
    return list(itertools.takewhile(lambda key: times[key] <= now, times))
