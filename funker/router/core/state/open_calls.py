"""The router's state for open calls, recently ended calls and callers. Pure.

Only `call_state` changes the phase of a call.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from funker.client.transport.deadlines import time_budget_s
from funker.protocol.defaults import default_wait_s
from funker.protocol.key_permissions import is_reserved
from funker.protocol.messages import Call, Error
from funker.router.core.state.dispatch_log import NOT_DISPATCHED, Dispatch
from funker.router.core.state.liveness import (
    ATTACHMENT_TTL_S,
    MAX_DETACHED_S,
    MAX_TRACKED_PONGS,
    Peer,
)

#: How long after a deadline or a CANCEL the replica may still report the outcome.
OUTCOME_GRACE_S = 0.4
#: The largest fraction of a call's total time that is reserved for running the handler.
MAX_RUN_TIME_FRACTION = 0.1
#: Maximum number of ended calls that are remembered for duplicate detection.
MAX_ENDED_CALLS = 100_000
#: How long an ended call is remembered.
ENDED_CALL_TTL_S = 60.0
#: Sentinel for a call that was cancelled because its caller was lost, and that may run again.
STOPPED = Error(code="cancelled", message="its caller was silent for too long")


class Phase(Enum):
    """The state of a call. See `call_state`. The values are public: they appear in call records."""

    RECOVERING = "recovering"
    QUEUED = "queued"
    RETRYING = "retrying"
    SENT = "sent"
    QUERIED = "asked"
    RUNNING = "running"
    COMPLETED = "answered"

    __hash__ = object.__hash__  # Enum's own hash is slow Python code


#: This and the next two are shared empty defaults, which avoid allocations for each call.
_NO_PEERS: frozenset[bytes] = frozenset()
_NO_DOWNSTREAM: Mapping[str, int] = {}
_NO_QUERIES: Mapping[bytes, tuple[int, float]] = {}


class OpenCall:
    __slots__ = (
        "access_generation",
        "attempt",
        "awaited_since",
        "body_prefix",
        "body_size",
        "caller",
        "caller_name",
        "cancelled",
        "deadline",
        "deferred_resend",
        "downstream_ms",
        "error",
        "failed_by",
        "failure",
        "function",
        "hard_deadline",
        "has_body",
        "has_failed_step",
        "id",
        "logged_dispatch",
        "may_have_started",
        "message",
        "missing_s",
        "parent",
        "pending_queries",
        "phase",
        "queued_at",
        "replica",
        "resent_at",
        "sent_at",
        "served_before",
        "size",
        "started_at",
        "streaming_since",
    )  # fmt: skip

    def __init__(self, message: Call, caller: Caller, size: int, now: float) -> None:
        self.id = message.id
        #: The caller's latest message. Its body is dropped once the router no longer needs it.
        self.message = message
        self.has_body = True
        self.function = message.function
        self.caller = caller
        #: The name of the caller's key, as sent to the replica. None before the first dispatch.
        self.caller_name: str | None = None
        #: Combined size of header and body, in bytes.
        self.size = size
        self.body_size = 0 if message.body is None else len(message.body)
        #: The first bytes of a dropped body, if the function records payload samples.
        self.body_prefix = b""
        #: Milliseconds spent calling other functions, by function name.
        self.downstream_ms = _NO_DOWNSTREAM
        #: The id of the call that occupies a slot while waiting for this one, if any.
        self.parent = None if message.keep_ms else message.parent
        #: The `FunctionLookup.access_generation` at which the call was admitted, if it was.
        self.access_generation = -1
        self.phase = Phase.QUEUED
        #: The replica that may hold the call, depending on the phase.
        self.replica: bytes | None = None
        self.attempt = message.attempt
        self.deadline = now + time_budget_s(message)
        self.queued_at = now
        #: The queue's `served` count when this call was queued, for estimating throughput.
        self.served_before = 0
        #: When this router dispatched the call. None if it hasn't, or if another router did.
        self.sent_at: float | None = None
        #: When the replica accepted the call. None until then. Short calls have no ACCEPT.
        self.started_at: float | None = None
        #: When the first chunk of a streamed result arrived, or the resend of a caller that has it.
        self.streaming_since = now if message.seen and not message.upload else None
        #: Whether the call may have started in an earlier attempt, or under a previous router.
        self.may_have_started = message.resend or message.attempt != 1
        #: The error of the previous attempt.
        self.failure: Error | None = None
        #: The replicas whose errors led to a retry.
        self.failed_by = _NO_PEERS
        #: By replica: the number of pending outcome queries, and when the last one was sent.
        self.pending_queries: Mapping[bytes, tuple[int, float]] = _NO_QUERIES
        #: The resend of a caller that returned from another router while a replica appeared to hold
        #: the call. That router may have dispatched the call to a different replica.
        self.deferred_resend: Call | None = None
        self.cancelled = False
        #: Whether the job service has reported that a step has failed in this call.
        self.has_failed_step = False
        #: When the router ends the call even if the replica hasn't reported an outcome.
        self.hard_deadline = self.deadline + OUTCOME_GRACE_S
        #: During recovery, when the router began waiting for the call's replica.
        self.awaited_since = now
        #: During recovery, when the caller last resent the call.
        self.resent_at = now
        #: How long previous routers had already waited for the replica.
        self.missing_s = 0.0
        #: During recovery, the entry in a previous router's dispatch log. None if not known yet.
        self.logged_dispatch: Dispatch | None = NOT_DISPATCHED
        self.error: Error | None = None

    @property
    def is_background(self) -> bool:
        """Whether the call continues without its caller, as a job does."""
        return self.message.keep_ms > 0

    @property
    def has_default_deadline(self) -> bool:
        """Whether the deadline limits only the wait for each attempt, and not the handler."""
        return self.message.deadline_ms is None and not is_reserved(self.function)

    def renew_deadline(self, timeout_s: float, now: float) -> None:
        """Let a call with the default deadline wait anew. `timeout_s` is that of its function."""
        if self.has_default_deadline and not self.cancelled:
            self.deadline = max(self.deadline, now + default_wait_s(timeout_s))
            self.hard_deadline = self.deadline + OUTCOME_GRACE_S

    @property
    def sheddable_at(self) -> float:
        """The earliest time at which the call can have used half of the time that it may wait."""
        return self.queued_at + (self.deadline - self.queued_at) * (1 - MAX_RUN_TIME_FRACTION) / 2


class EndedCall(NamedTuple):
    at: float
    #: The response if the caller resends the call. None if the caller has the outcome.
    error: Error | None
    #: The caller's peer id. None if unknown.
    caller: bytes | None


class EndedCalls:
    """Remembers ended calls, so that late duplicates don't run again."""

    def __init__(self) -> None:
        self._calls: OrderedDict[str, EndedCall] = OrderedDict()

    def __contains__(self, id: str) -> bool:
        return id in self._calls

    def get(self, id: str) -> EndedCall | None:
        return self._calls.get(id)

    def add(self, id: str, error: Error | None, now: float, caller: bytes | None = None) -> None:
        self._calls[id] = EndedCall(now, error, caller)
        if len(self._calls) > MAX_ENDED_CALLS:
            self._calls.popitem(last=False)

    def forget(self, id: str) -> None:
        """Allow the call to start again."""
        del self._calls[id]

    def prune(self, now: float) -> None:
        while self._calls and next(iter(self._calls.values())).at < now - ENDED_CALL_TTL_S:
            self._calls.popitem(last=False)


class Caller(Peer):
    """A peer that makes calls. Its calls are dispatched only while it is attached.

    A caller is attached until `ATTACHMENT_TTL_S` after the router sent the last PONG that the
    caller echoed. The router sends a call within `MAX_SEND_DELAY_S` of the dispatch decision, or
    not at all. The caller waits longer than both together before it switches routers. So two
    routers never dispatch the same call, and the next router finds a complete dispatch log.
    """

    __slots__ = (
        "_attached_until",
        "_keep_s",
        "_pongs",
        "calls",
        "is_known",
        "refused_function",
        "refused_node",
        "stalled",
    )

    def __init__(self, peer: bytes, now: float) -> None:
        super().__init__(peer, now)
        self.calls: dict[str, OpenCall] = {}
        #: The `known` of its next PONG. A CALL doesn't set it: the router may have abandoned the
        #: caller's earlier calls, which are resent only after a PONG without `known`.
        self.is_known = False
        # How long the calls continue without their caller.
        self._keep_s = 0.0
        #: Calls whose turn came while the caller wasn't attached. They go first once it is.
        self.stalled: dict[str, OpenCall] = {}
        #: If this peer is a rejected replica, the function that it tried to serve, and its node.
        self.refused_function = ""
        self.refused_node = ""
        # Send times of recent PONGs, by stamp.
        self._pongs: OrderedDict[int, float] = OrderedDict()
        self._attached_until = float("-inf")

    def add_call(self, call: OpenCall) -> None:
        self.calls[call.id] = call
        self._keep_s = max(self._keep_s, min(call.message.keep_ms / 1000, MAX_DETACHED_S))

    def is_away(self, now: float) -> bool:
        """Return whether the caller would be lost if its calls had no `keep_ms`."""
        return super().is_lost(now)

    def is_lost(self, now: float) -> bool:
        return super().is_lost(now - self._keep_s)

    def is_attached(self, now: float) -> bool:
        return self._attached_until > now and self.disconnected_at is None

    def record_pong(self, stamp: int, now: float) -> None:
        self._pongs[stamp] = now
        if len(self._pongs) > MAX_TRACKED_PONGS:
            self._pongs.popitem(last=False)

    def record_echo(self, stamp: int) -> bool:
        """Record the echo of a PONG. Return False if the stamp isn't one of the recent ones."""
        sent_at = self._pongs.get(stamp)
        if sent_at is None:
            return False
        self._attached_until = max(self._attached_until, sent_at + ATTACHMENT_TTL_S)
        return True


class Callers(dict[bytes, Caller]):
    def get_or_create(self, peer: bytes, now: float) -> Caller:
        if peer not in self:
            self[peer] = Caller(peer, now)
        return self[peer]
