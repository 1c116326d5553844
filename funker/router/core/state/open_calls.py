"""What the router knows of each open call, and of calls that ended lately. Pure.

Only `call_state` changes these rows.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from funker.client.transport.direct_call import patience
from funker.protocol.messages import Call, Error
from funker.router.core.state.dispatch_log import NOT_HANDED_OUT, Handout
from funker.router.core.state.liveness import DISPATCH_S, KEEP_MAX_S, PONGS, Peer

#: Seconds after a deadline or a CANCEL in which the replica may still report the outcome.
GRACE_S = 0.4
#: How many ended calls the router remembers, and for how many seconds.
REMEMBERED, REMEMBER_S = 100_000, 60.0
#: Marks an ended call that was stopped because of its silent caller, and may run again.
STOPPED = Error(code="cancelled", message="its caller was silent for too long")


class Phase(Enum):
    """How far a call has come. The docstring of `call_state` explains each phase."""

    RECOVERING = "recovering"
    QUEUED = "queued"
    RETRYING = "retrying"
    SENT = "sent"
    ASKED = "asked"
    RUNNING = "running"
    ANSWERED = "answered"

    __hash__ = object.__hash__  # Enum's own hash is slow Python code


_NO_PEERS: frozenset[bytes] = frozenset()
_NO_OTHERS: Mapping[str, int] = {}
_NO_QUESTIONS: Mapping[bytes, tuple[int, float]] = {}


class OpenCall:
    __slots__ = (
        "asked_elsewhere", "attempt", "awaited_since", "beginning", "body_size", "caller",
        "caller_name", "cancelled", "deadline", "error", "failed_by", "failure", "function",
        "give_up_at", "handout", "has_message", "id", "may_have_started", "message", "missing_s",
        "others", "parent", "phase",
        "questions", "queued_at", "replica", "resent_at", "sent_at", "served_before", "size",
        "started_at",
    )  # fmt: skip

    def __init__(self, message: Call, caller: Caller, size: int, now: float) -> None:
        self.id = message.id
        #: The caller's latest message, without the body once the router doesn't need the body any
        #: more.
        self.message = message
        self.has_message = True
        self.function = message.function
        self.caller = caller
        #: The name of the caller's key, as told to the replica; None: no replica was told.
        self.caller_name: str | None = None
        #: Bytes of header and body, and of the body alone.
        self.size = size
        self.body_size = 0 if message.body is None else len(message.body)
        #: The beginning of a body that was dropped from the message, if the call is recorded.
        self.beginning = b""
        #: Milliseconds in calls of other functions, by name.
        self.others = _NO_OTHERS
        #: The call that waits for this call in a slot, by id. None: no such call.
        self.parent = None if message.keep_ms else message.parent
        self.phase = Phase.QUEUED
        #: The replica that may have the call: see `Phase`.
        self.replica: bytes | None = None
        self.attempt = message.attempt
        self.deadline = now + patience(message)
        self.queued_at = now
        #: How many calls of the function had left the queue when this call joined.
        self.served_before = 0
        #: When this router sent the call to the replica; None: another router did.
        self.sent_at: float | None = None
        #: When the replica accepted the call; None: not yet, or a short call without ACCEPT.
        self.started_at: float | None = None
        #: Whether the call may have started in an earlier attempt, or under an earlier router.
        self.may_have_started = message.resend or message.attempt != 1
        #: The error of the last attempt, and the replicas with errors that led to another attempt.
        self.failure: Error | None = None
        self.failed_by = _NO_PEERS
        #: By replica: how many questions about this call are unanswered, and when the last one was
        #: sent.
        self.questions: Mapping[bytes, tuple[int, float]] = _NO_QUESTIONS
        #: The message of a caller that came back from another router while a replica seemed to have
        #: the call. That router may have handed the call to a different replica.
        self.asked_elsewhere: Call | None = None
        self.cancelled = False
        #: When the call ends, whatever the replica says.
        self.give_up_at = self.deadline + GRACE_S
        #: For recovery: since when the router waits for the call's replica, when the caller last
        #: resent the call, and the replica noted by an earlier router (None: not known yet).
        self.awaited_since = self.resent_at = now
        #: Seconds for which earlier routers had waited for the replica.
        self.missing_s = 0.0
        self.handout: Handout | None = NOT_HANDED_OUT
        self.error: Error | None = None

    @property
    def is_patient(self) -> bool:
        """Whether the call goes on without its caller, like a job."""
        return self.message.keep_ms > 0


class EndedCall(NamedTuple):
    at: float
    #: The answer for a caller that asks again; None: the caller has the outcome.
    error: Error | None
    #: None: not known.
    caller: bytes | None


class EndedCalls:
    """Remembers ended calls, so that late duplicates start nothing."""

    def __init__(self) -> None:
        self._calls: OrderedDict[str, EndedCall] = OrderedDict()

    def __contains__(self, id: str) -> bool:
        return id in self._calls

    def get(self, id: str) -> EndedCall | None:
        return self._calls.get(id)

    def add(self, id: str, error: Error | None, now: float, caller: bytes | None = None) -> None:
        self._calls[id] = EndedCall(now, error, caller)
        if len(self._calls) > REMEMBERED:
            self._calls.popitem(last=False)

    def forget(self, id: str) -> None:
        """Let the call start again."""
        del self._calls[id]

    def forget_old(self, now: float) -> None:
        while self._calls and next(iter(self._calls.values())).at < now - REMEMBER_S:
            self._calls.popitem(last=False)


class Caller(Peer):
    """A peer with calls. The router hands out calls only while their caller is attached.

    A caller is attached while it echoes this router's PONGs: until `DISPATCH_S` after the router
    sent the last echoed PONG. The router sends a call within `LATE_S` of handing it out, or not at
    all. The caller turns to another router later than that. So no call runs on two routers, and the
    next router finds complete notes.
    """

    __slots__ = ("_attached_until", "_keep_s", "_pongs", "calls", "stalled", "would_serve")

    def __init__(self, peer: bytes, now: float) -> None:
        super().__init__(peer, now)
        self.calls: dict[str, OpenCall] = {}
        # Seconds for which the calls go on without their caller.
        self._keep_s = 0.0
        #: Calls that could have been handed out while the caller was silent. They go first
        #: afterwards.
        self.stalled: dict[str, OpenCall] = {}
        #: The function of a replica that was refused because of its key.
        self.would_serve = ""
        # When each PONG without an echo was sent, by stamp.
        self._pongs: OrderedDict[int, float] = OrderedDict()
        self._attached_until = float("-inf")

    def take(self, call: OpenCall) -> None:
        self.calls[call.id] = call
        self._keep_s = max(self._keep_s, min(call.message.keep_ms / 1000, KEEP_MAX_S))

    def is_away(self, now: float) -> bool:
        """Return whether the calls go on without their caller, if they may."""
        return super().is_lost(now)

    def is_lost(self, now: float) -> bool:
        return super().is_lost(now - self._keep_s)

    def is_attached(self, now: float) -> bool:
        return self._attached_until > now and self.gone_at is None

    def note_pong(self, stamp: int, now: float) -> None:
        self._pongs[stamp] = now
        if len(self._pongs) > PONGS:
            self._pongs.popitem(last=False)

    def note_echo(self, stamp: int) -> bool:
        """Accept the echo of a PONG. Return False if the caller wasn't sent this PONG lately."""
        sent_at = self._pongs.get(stamp)
        if sent_at is None:
            return False
        self._attached_until = max(self._attached_until, sent_at + DISPATCH_S)
        return True


class Callers(dict[bytes, Caller]):
    def meet(self, peer: bytes, now: float) -> Caller:
        if peer not in self:
            self[peer] = Caller(peer, now)
        return self[peer]
