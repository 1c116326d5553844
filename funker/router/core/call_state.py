"""The state machine of a call, from CALL to ACK. Pure.

Only this module changes a call's phase. The phase also determines which replica may hold the call:

    RECOVERING  the replica that a previous router dispatched to, if any
    QUEUED      none; the call is waiting for a free replica
    RETRYING    none; the call is waiting for its next attempt
    SENT        the replica that this router dispatched to; BUSY means that the call has not run
    QUERIED     the replica that was queried for the outcome; BUSY means the call never arrived
    RUNNING     the replica on which the handler may have started
    COMPLETED   the replica, which retains the outcome until the caller acknowledges it

In any phase but COMPLETED, the call can also end with a router error, an ACK from the caller, or
the loss of the caller. COMPLETED ends when the caller acknowledges the outcome.

    from        to          when
    RECOVERING  QUEUED      no replica has the call, or the call may run twice
    RECOVERING  QUERIED     a dispatch log names a replica, and that replica is connected
    RECOVERING  RUNNING     a replica reports the call as held, or as possibly run
    RECOVERING  RETRYING    as from QUEUED
    QUEUED      SENT        a replica is free, or will be in a moment (see `scheduling.prefetch`)
    QUEUED      RETRYING    the handler currently fails to load, no free replica is eligible for the
                            call, or the router can't check the key's permissions yet
    QUEUED      RECOVERING  the caller returns from another router, which may have dispatched the
                            call
    QUEUED      RUNNING     a replica reports the call as held
    RETRYING    QUEUED      the retry delay has elapsed
    RETRYING    RECOVERING  as from QUEUED
    RETRYING    RUNNING     as from QUEUED
    SENT        RUNNING     ACCEPT
    SENT        COMPLETED   RESULT, or a final ERROR
    SENT        QUEUED      BUSY, or the call could not be sent
    SENT        RETRYING    an ERROR or the loss of the replica, and the call has attempts left
    SENT        QUERIED     the replica reconnects without the call
    SENT        RECOVERING  BUSY, and the caller has meanwhile returned from another router, which
                            may have dispatched the call; as from QUERIED
    QUERIED     RUNNING     ACCEPT
    QUERIED     COMPLETED   as from SENT
    QUERIED     QUEUED      BUSY
    QUERIED     RETRYING    as from SENT
    QUERIED     RECOVERING  the replica named in the dispatch log reconnects without the call
    RUNNING     COMPLETED   as from SENT
    RUNNING     RETRYING    as from SENT

Invariants:

- At most one replica holds a call. The call moves to another replica only if the first is known not
  to have accepted or started it, or if the call may run twice.
- The caller receives exactly one outcome per call, and the replica exactly one ACK.
- An outcome that leads to a retry is counted once, however often the replica repeats it.
- An error that the router generates is sent, logged and remembered once.
- Once a chunk of the body or the result has been forwarded, the call is pinned to its replica and
  fails with it, and the router no longer enforces the original deadline.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from itertools import chain

from funker.names.canaries import function_of_canary
from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.defaults import MAX_STREAM_DURATION_S
from funker.protocol.key_permissions import CONTROL, JOBS
from funker.protocol.messages import Ack, Busy, Call, Cancel, Error, Result, decode, encode
from funker.router.core.events import Action, LogCall, LogDispatch, Send
from funker.router.core.fast_codec import encode_call_header, read_stats
from funker.router.core.functions.access import UNDECIDED, Access
from funker.router.core.functions.bypasses import Bypasses
from funker.router.core.functions.function_lookup import FunctionLookup
from funker.router.core.recovery import RECHECK_INTERVAL_S, Location, Lost, NextStep, Recovery
from funker.router.core.reservations import Reservations, reservations_unsupported
from funker.router.core.scheduling.deadlocks import DeadlockDetector
from funker.router.core.scheduling.load_shedding import calls_to_shed, queue_full_error
from funker.router.core.scheduling.prefetch import may_prefetch, prefetch_count, slot_time_s
from funker.router.core.scheduling.scheduler import Scheduler, asleep_error
from funker.router.core.state.deadlines import Deadlines
from funker.router.core.state.dispatch_log import ABANDONED, NOT_DISPATCHED
from funker.router.core.state.liveness import SWEEP_INTERVAL_S
from funker.router.core.state.open_calls import (
    OUTCOME_GRACE_S,
    STOPPED,
    Caller,
    Callers,
    EndedCalls,
    OpenCall,
    Phase,
)
from funker.router.core.state.queue import Limits
from funker.router.core.state.replicas import Due, FunctionPool, Orphan, Replica, Replicas
from funker.router.core.stats.call_log import build_record
from funker.router.core.stats.records import RawPayloadSample
from funker.telemetry.payload_samples import MAX_SAMPLE_BYTES
from funker.telemetry.proxy_stats import STALE_ACCESS

log = logging.getLogger(__name__)

#: Once a call is running, the router frees a message larger than this, unless the call may run
#: again.
MAX_RETAINED_MESSAGE_BYTES = 4096

#: The allowed transitions, as in the module docstring.
TRANSITIONS: Mapping[Phase, frozenset[Phase]] = {
    Phase.RECOVERING: frozenset({Phase.QUEUED, Phase.QUERIED, Phase.RUNNING, Phase.RETRYING}),
    Phase.QUEUED: frozenset({Phase.SENT, Phase.RETRYING, Phase.RECOVERING, Phase.RUNNING}),
    Phase.RETRYING: frozenset({Phase.QUEUED, Phase.RECOVERING, Phase.RUNNING}),
    Phase.SENT: frozenset(
        {
            Phase.RUNNING,
            Phase.COMPLETED,
            Phase.QUEUED,
            Phase.RETRYING,
            Phase.QUERIED,
            Phase.RECOVERING,
        }
    ),
    Phase.QUERIED: frozenset(
        {Phase.RUNNING, Phase.COMPLETED, Phase.QUEUED, Phase.RETRYING, Phase.RECOVERING}
    ),
    Phase.RUNNING: frozenset({Phase.COMPLETED, Phase.RETRYING}),
    Phase.COMPLETED: frozenset(),
}


def enter(call: OpenCall, phase: Phase) -> None:
    """Change the call's phase. All transitions go through this function."""
    assert phase in TRANSITIONS[call.phase], f"{call.id}: {call.phase.name} → {phase.name}"
    _log_step(call, phase)
    call.phase = phase


def _log_step(call: OpenCall, target: Phase | Error | None) -> None:
    """Log the call's next phase or its error. `target` is None if the call has finished."""
    if log.isEnabledFor(logging.DEBUG):
        if isinstance(target, Error):
            step = f"{target.code}: {target.message}"
        else:
            step = f"{call.phase.name} → {target.name if target else 'over'}"
        extra = {"function": call.function, "call": call.id}
        log.debug("call %s of %s: %s", call.id, call.function, step, extra=extra)


class CallStates:
    """Handles call-related messages and timeouts, and collects the resulting `actions`."""

    def __init__(
        self,
        *,
        calls: dict[str, OpenCall],
        reservations: Reservations,
        deadlines: Deadlines[Due],
        lookup: FunctionLookup,
        scheduler: Scheduler,
        recovery: Recovery,
        callers: Callers,
        replicas: Replicas,
        access: Access,
        bypasses: Bypasses,
        limits: Limits,
        epoch: str,
    ) -> None:
        self.actions: list[Action] = []
        self.ended = EndedCalls()
        #: Whether the router is shutting down, and returns queued calls to their callers.
        self.is_closed = False
        self._open = calls
        self._reservations = reservations
        self._deadlines = deadlines
        self._lookup = lookup
        self._scheduler = scheduler
        self._recovery = recovery
        self._deadlocks = DeadlockDetector(calls=calls, replicas=replicas)
        self._callers = callers
        self._replicas = replicas
        self._access = access
        self._bypasses = bypasses
        self._limits = limits
        self._epoch = epoch

    # Messages from the caller

    def on_call(self, peer: bytes, message: Call, frames: Sequence[bytes], now: float) -> None:
        existing = self._open.get(message.id)
        ended = self.ended.get(message.id)
        owner = existing.caller.peer if existing is not None else ended and ended.caller
        if owner is not None and not self._access.is_same_owner(peer, owner):
            self._access.refused += 1
            reason = "another caller has a call with this id"
            self.actions.append(Send(peer, Error(code="unauthorized", message=reason)))
            return
        if existing is not None:
            self._on_resend(existing, peer, message, now)
            return
        if ended is not None and ended.error is not STOPPED:
            if ended.error is not None:
                self.actions.append(Send(peer, ended.error))
            return
        if ended is not None:
            self.ended.forget(message.id)
        if message.source not in ("", "mcp") and not self._access.may_serve(peer, JOBS):
            message = message.replace(source="")  # prevents a caller from posing as a job
        caller = self._callers.get_or_create(peer, now)
        call = OpenCall(message, caller, sum(map(len, frames[1:])), now)
        holder = self._replicas.orphan_holder(call.id) if message.resend else None
        if len(caller.calls) >= self._limits.caller:
            problem = f"this caller has {len(caller.calls)} calls in progress, which is the limit"
            hint = "wait for some of them to finish before making more"
            self.actions.append(Send(peer, queue_full_error(call, problem, hint)))
        elif not message.resend:
            self._admit(call, now)
        elif holder is not None and self._may_hold(call, holder):
            self._add(call)
            self._claim(call, holder)
            self._query_outcome(call, now)
        else:
            self._locate(call, message, now)

    def _on_resend(self, call: OpenCall, peer: bytes, resend: Call, now: float) -> None:
        """Handle a resend of an open call. If a replica holds the call, it repeats its response."""
        if call.caller.peer != peer:
            call.caller.calls.pop(call.id, None)
            stalled = call.caller.stalled.pop(call.id, None)
            call.caller = self._callers.get_or_create(peer, now)
            call.caller.add_call(call)
            if stalled is not None:
                call.caller.stalled[call.id] = call
        if resend.seen:  # the caller has received chunks of the result through another router
            self._mark_streaming(call, now)
        if call.phase is Phase.COMPLETED and call.error is not None:
            self.actions.append(Send(peer, call.error))
        elif call.phase is Phase.COMPLETED and call.replica is None:
            self.actions.append(Send(peer, _replica_lost(call, "the result is lost")))
        elif call.replica is not None:
            if resend.routers.keys() - {self._epoch}:
                call.deferred_resend = resend
            self._query_outcome(call, now)
        elif resend.resend:
            # Another router may have dispatched the call in the meantime.
            self._locate(call, resend, now)

    def on_cancel(self, peer: bytes, id: str, now: float) -> None:
        call = self._open.get(id)
        if call is None:
            # The caller cancelled the call during a failover, and won't resend it.
            holder = self._replicas.orphan_holder(id)
            if holder is not None and self._access.may_see(peer, "", holder.function):
                self.actions.append(Send(holder.peer, Cancel(id=id)))
            return
        if call.cancelled:
            return
        if not self._access.is_same_owner(peer, call.caller.peer):
            self._access.refused += 1
            return
        call.cancelled = True
        if call.phase is Phase.COMPLETED:
            return
        if call.replica is None:
            self._fail_cancelled(call, now)
        else:
            self._send_cancel(call)
            call.hard_deadline = min(call.hard_deadline, now + OUTCOME_GRACE_S)
            self._deadlines.set(call.id, call.hard_deadline)

    def on_withdraw(self, peer: bytes, id: str, now: float) -> None:
        call = self._open.get(id)
        if call is not None and call.phase is Phase.QUEUED and not call.may_have_started:
            self.on_cancel(peer, id, now)

    def on_faulted(self, peer: bytes, id: str) -> None:
        call = self._open.get(id)
        if call is not None and self._access.is_same_owner(peer, call.caller.peer):
            call.has_failed_step = True

    def on_ack(self, peer: bytes, id: str, frames: Sequence[bytes], now: float) -> None:
        """Finish a call whose outcome the caller has received, possibly by another route."""
        replica = self._on_ack(peer, id, now)
        if replica is not None and not self._defer_ack(replica, id):
            self.actions.append(Send(replica, frames))

    def on_acks(self, peer: bytes, ids: Sequence[str], now: float) -> None:
        """Handle a batched ACK. Each replica that supports batching receives a single ACK."""
        acks: dict[bytes, list[str]] = {}
        for id in ids:
            replica = self._on_ack(peer, id, now)
            if replica is not None and not self._defer_ack(replica, id):
                acks.setdefault(replica, []).append(id)
        for replica, call_ids in acks.items():
            target = self._replicas.get(replica)
            if target is not None and target.ready.many_acks:
                self.actions.append(Send(replica, Ack(id=call_ids[0], ids=tuple(call_ids[1:]))))
            else:
                self.actions += [Send(replica, Ack(id=id)) for id in call_ids]

    def _defer_ack(self, peer: bytes, id: str) -> bool:
        """Keep the ACK for the next CALL if the only slot is busy, which saves a wake-up."""
        replica = self._replicas.get(peer)
        if replica is None or replica.draining or self.is_closed:
            return False
        ready = replica.ready
        is_deferred = ready.prefetch > 0 and ready.many_acks and len(replica.running) == 1
        if is_deferred:
            replica.deferred_acks.append(id)
        return is_deferred

    def send_deferred_acks(self, replica: Replica) -> None:
        if ids := replica.deferred_acks:
            replica.deferred_acks = []
            self.actions.append(Send(replica.peer, Ack(id=ids[0], ids=tuple(ids[1:]))))

    def _on_ack(self, peer: bytes, id: str, now: float) -> bytes | None:
        """Return the replica that holds the outcome and needs the ACK, if any."""
        call = self._open.get(id)
        if call is None:
            if (holder := self._replicas.orphan_holder(id)) is not None:
                if not self._access.may_see(peer, "", holder.function):
                    return None
                self._replicas.release_orphan(id)
            if id not in self.ended:
                self.ended.add(id, None, now)
            return None if holder is None else holder.peer
        caller = call.caller.peer
        if peer != caller and not (call.is_background and self._access.is_same_owner(peer, caller)):
            return None
        if call.replica is not None and call.phase is not Phase.COMPLETED:
            self._send_cancel(call)  # the outcome came from another replica or router
        self._close(call, now)
        return call.replica

    def abandon(self, call: OpenCall, now: float) -> None:
        """Drop, cancel or acknowledge a call on behalf of a lost caller.

        If the replica is silent as well, this router may be partitioned from both. It then only
        forgets the call, because the caller and the replica may come back.
        """
        is_completed = call.phase is Phase.COMPLETED
        if not is_completed:
            gone = Error(code="cancelled", message="its caller is gone")
            self._log(call, gone, now)
        replica = self._replicas.get(call.replica) if call.replica is not None else None
        if replica.is_suspect(now) if replica is not None else not is_completed:
            self._forget(call)
            return
        if call.replica is not None:
            message = Ack(id=call.id) if is_completed else Cancel(id=call.id)
            self.actions.append(Send(call.replica, message))
        self.actions.append(LogDispatch(call.id, ABANDONED.peer))
        reason = "the caller was unreachable for too long, so the router abandoned the call"
        error = Error(id=call.id, code="replica_lost", message=reason)
        may_run_again = self._replicas.may_run_twice(call.message, call.function)
        self._close(call, now, STOPPED if may_run_again else error)

    # Queueing and dispatch

    def _add(self, call: OpenCall) -> None:
        self._open[call.id] = call
        call.caller.add_call(call)
        if call.parent is not None:
            self._deadlocks.add(call, call.parent)
        self._deadlines.set(call.id, call.deadline)

    def _admit(self, call: OpenCall, now: float) -> None:
        """Queue a new call, or send the caller an error."""
        pool = self._scheduler.admit(call, now)
        self._renew_deadline(call, now)
        if pool is UNDECIDED:
            call.function = call.message.function
            self._add(call)
            self._wait_for_keys(call, now)
        elif isinstance(pool, Error):
            self.actions.append(Send(call.caller.peer, pool))
        else:
            self._add(call)
            self._on_queued(pool, now)

    def _renew_deadline(self, call: OpenCall, now: float) -> None:
        call.renew_deadline(self._replicas.policy(call.function).timeout_s, now)

    def _wait_for_keys(self, call: OpenCall, now: float) -> None:
        """Schedule another check of whether the caller's key permits the call."""
        if call.phase is not Phase.RETRYING:
            enter(call, Phase.RETRYING)
        self._deadlines.set(call.id, min(call.deadline, now + RECHECK_INTERVAL_S))

    def _on_queued(self, pool: FunctionPool, now: float) -> None:
        if pool.load_failures.last is not None or (not pool.free and pool.refused_replica()):
            self.fail_unloadable(pool, now)
        self.dispatch(pool, now)
        if not pool.free and pool.queue:
            self._scheduler.record_demand(pool)

    def dispatch(self, pool: FunctionPool, now: float) -> None:
        if self.is_closed:
            self._return_queued(pool)
        while pool.queue and (selected := self._scheduler.next(pool, now)) is not None:
            call, replica = selected
            if replica is None:
                enter(call, Phase.RETRYING)
                self._deadlines.set(call.id, min(call.deadline, now + SWEEP_INTERVAL_S))
                continue
            if call.access_generation != self._lookup.access_generation and (
                refusal := self._lookup.recheck_access(call, now)
            ):
                self._fail(call, refusal, now)
                continue
            if now >= call.deadline and call.is_background:  # its timer fires after this event
                self._fail(call, self._scheduler.expired_error(call, now), now)
                continue
            if call.body_size > replica.max_body:
                self._fail(call, _too_large(call, replica), now)
                continue
            if call.message.upload and not replica.ready.parts:
                self._fail(call, _cannot_stream(call), now)
                continue
            if call.message.visit and not replica.ready.visits:
                self._fail(call, reservations_unsupported(call), now)
                continue
            self._replicas.take_slot(replica, call.id)
            self._send_call(call, replica, now)
        if pool.may_have_probes and pool.refuses_probes:
            for probe in pool.queued_probes():
                pool.queue.remove(probe.id)
                self._fail(probe, asleep_error(probe, pool.function), now)
        if pool.supports_reservations and pool.queue:
            self.actions += self._reservations.recall_for_waiters(pool)

    def _prefetch(self, replica: Replica, now: float) -> None:
        """Send a busy replica the calls at the head of its queue."""
        queue = replica.pool.queue
        if replica.pool.job_with_turn(now) is not None:
            return  # the slot must become free for the job
        for _ in range(prefetch_count(replica)):
            call = queue.first()
            if call is None or not may_prefetch(call, replica, now):
                return
            if call.access_generation != self._lookup.access_generation:
                return  # `dispatch` checks its access first
            queue.pop()
            self._replicas.add_running(replica, call.id)
            self._send_call(call, replica, now)

    def _send_call(self, call: OpenCall, replica: Replica, now: float) -> None:
        replica.calls[call.id] = call
        enter(call, Phase.SENT)
        call.replica = replica.peer
        call.sent_at = now
        call.started_at = None
        if call.failed_by:
            call.failed_by -= {replica.peer}  # its next outcome belongs to this attempt
        caller_name = self._access.caller(
            call.caller.peer, call.message.credential, call.message.caller
        )
        if call.message.probe and self._is_url_check(call):
            caller_name = ""
        call.caller_name = caller_name
        is_operator = self._access.has_operator_token(call.caller.peer, call.message.credential)
        forwarded = _dispatch_frames(
            call, replica, caller_name, self._limits.body, now, is_operator=is_operator
        )
        self.actions += [LogDispatch(call.id, replica.peer), Send(replica.peer, forwarded, call.id)]
        self.send_deferred_acks(replica)

    def _is_url_check(self, probe: OpenCall) -> bool:
        """Whether a probe is a deploy's URL check, which is anonymous and isn't logged."""
        peer = probe.caller.peer
        is_operator = self._access.caller(peer, "") in ("", CONTROL)
        return is_operator and not self._access.acts_as_gateway(peer)

    def close(self, now: float) -> None:
        """Return all queued calls with BUSY, which proves to the next router that none has run."""
        self.is_closed = True
        for replica in self._replicas:
            self.send_deferred_acks(replica)
        for pool in self._replicas.pools.values():
            self.dispatch(pool, now)

    def _return_queued(self, pool: FunctionPool) -> None:
        while (call := pool.queue.pop()) is not None:
            busy = Busy(id=call.id, session=self._epoch)
            self.actions.append(Send(call.caller.peer, busy))
            self._forget(call)

    def _requeue(self, call: OpenCall, now: float, *, at_head: bool = True) -> None:
        """Requeue a call that no replica holds, keeping its deadline.

        If another router may have dispatched the call in the meantime, start recovery instead.
        """
        self.actions.append(LogDispatch(call.id, NOT_DISPATCHED.peer))
        resend = call.deferred_resend
        call.deferred_resend = None
        if (
            resend is not None
            and self._recovery.find_dispatch(call.id, resend, now) != NOT_DISPATCHED
        ):
            self._locate(call, resend, now)
            return
        enter(call, Phase.QUEUED)
        call.replica = None
        if call.cancelled:
            self._fail_cancelled(call, now)
        elif now >= call.deadline:
            self._fail(call, self._scheduler.expired_error(call, now), now)
        else:
            self._on_queued(self._scheduler.requeue(call, at_head=at_head), now)

    def _resume(self, call: OpenCall, now: float) -> None:
        is_retried = call.phase is Phase.RETRYING
        function = self._lookup.function_of(call, now)
        if function is UNDECIDED:
            self._wait_for_keys(call, now)
            return
        if isinstance(function, Error):
            safe = is_retried and not call.may_have_started
            self._fail(call, function.replace(retry_safe=safe), now)
            return
        call.function = function = self._scheduler.required_canary(function, call) or function
        if is_retried and call.failure is not None:
            call.queued_at = now
            if not call.message.probe:
                self._replicas.pool(function).demand.arrived(now)
        self._deadlines.set(call.id, call.deadline)
        self._requeue(call, now, at_head=False)

    def on_attached(self, caller: Caller, now: float) -> None:
        """Dispatch the stalled calls of a caller that is echoing PONGs again."""
        for pool in self._scheduler.unstall(caller, now):
            self.dispatch(pool, now)

    def fail_unloadable(self, pool: FunctionPool, now: float) -> None:
        """Fail or retry queued calls if the handler can't be loaded, rather than let them wait."""
        error = self._scheduler.loading_error(pool, now)
        while error is not None and (call := pool.queue.pop()) is not None:
            # This attempt has not started, but earlier attempts may have.
            if not self._schedule_retry(call, error.replace(retry_safe=True), now):
                final_error = error.replace(retry_safe=not call.may_have_started)
                self._fail(call, _final_error(call, final_error), now)

    def fail_unserved(self, now: float) -> None:
        """Fail the calls of functions whose replicas can't start, or can't join this router."""
        for function in self._lookup.unserved:
            pool = self._replicas.pools.get(function)
            error = self._lookup.unserved_error(function, now)
            while pool and error and (call := pool.queue.pop()) is not None:
                # A call that was to be repeated has lost its replica together with the volume.
                is_lost = call.may_have_started and function in self._lookup.without_volume
                code = "replica_lost" if is_lost else error.code
                self._fail(
                    call, error.replace(code=code, retry_safe=not call.may_have_started), now
                )

    def reresolve(self, waiting: FunctionPool, now: float) -> None:
        """Resolve the function names of queued calls again after the catalogue has changed."""
        while (call := waiting.queue.pop()) is not None:
            function = self._lookup.function_of(call, now)
            if function is UNDECIDED:
                self._wait_for_keys(call, now)
                continue
            if isinstance(function, Error):
                self._fail(call, function.replace(retry_safe=not call.may_have_started), now)
                continue
            call.function = function
            pool = self._replicas.pool(function)
            pool.on_enqueue(call)
            pool.queue.push_back(call.id, call, call.size, background=call.is_background)
            self.dispatch(pool, now)

    # Messages from the replica

    def on_accept(
        self, peer: bytes, id: str, frames: Sequence[bytes], now: float, *, delay_s: float = 0.0
    ) -> None:
        call = self._open.get(id)
        replica = self._replicas.get(peer)
        if call is None:
            if replica is not None and id not in self.ended:
                self._keep_orphan(id, replica, now)
            return
        if replica is not None:
            self._claim_from_other_router(call, replica)
        if call.replica != peer:
            self._count_unauthorized(peer, call)
            return
        if call.phase in (Phase.SENT, Phase.QUERIED):
            enter(call, Phase.RUNNING)
            call.started_at = now - delay_s
        if call.size > MAX_RETAINED_MESSAGE_BYTES and not self._replicas.may_run_twice(
            call.message, call.function
        ):
            if self._replicas.policy(call.function).record:
                call.body_prefix = bytes((call.message.body or b"")[: MAX_SAMPLE_BYTES + 1])
            call.message = call.message.replace(body=None)
            call.has_body = False
        self.actions.append(Send(call.caller.peer, frames))

    # Streams

    def on_stream(self, peer: bytes, id: str, frames: Sequence[bytes], now: float) -> None:
        """Forward a PART or MORE between the caller and the replica."""
        call = self._open.get(id)
        if call is not None and peer == call.caller.peer:
            if call.replica is not None:  # otherwise drop the message; the caller retransmits it
                self.actions.append(Send(call.replica, frames))
            return
        # The replica is streaming the result or reading an upload. Both imply ACCEPT.
        replica = self._replicas.get(peer)
        if call is not None and replica is not None:
            self._claim_from_other_router(call, replica)
        if call is not None and call.replica == peer:
            self._mark_streaming(call, now)
            if call.streaming_since is None and frames[0] == b"PART":
                call.streaming_since = now
        self.on_accept(peer, id, frames, now)
        if call is not None and replica is not None and _grants_reservation(call, peer, frames):
            self._reservations.record_grant(call)
            self._bypasses.record(call.caller_name or "", now)
            self.dispatch(replica.pool, now)

    def _mark_streaming(self, call: OpenCall, now: float) -> None:
        """Mark the call as streaming: it can't be restarted, and its deadline is lifted."""
        if call.message.seen:
            return
        if call.message.visit:
            self._reservations.record_start(call)
        call.message = call.message.replace(seen=1)
        if not (call.cancelled or call.message.firm) and call.phase is not Phase.COMPLETED:
            call.deadline = now + MAX_STREAM_DURATION_S
            call.hard_deadline = call.deadline + OUTCOME_GRACE_S
            self._deadlines.set(call.id, call.deadline)

    def on_busy(self, peer: bytes, id: str, now: float) -> None:
        call = self._open.get(id)
        replica = self._replicas.get(peer)
        # A replica responds to the dispatch before it responds to any query about the call.
        is_refused = call is not None and call.replica == peer and call.phase is Phase.SENT
        if call is not None and peer in call.pending_queries and not is_refused:
            pending, queried_at = call.pending_queries[peer]
            call.pending_queries = {**call.pending_queries, peer: (pending - 1, queried_at)}
        if call is None or call.replica != peer:
            if replica is not None:
                # The router has already finished the call and freed the slot.
                self._replicas.on_slot_taken(replica, now)
            return
        if replica is not None:
            replica.calls.pop(call.id, None)
            self._replicas.remove_running(replica, id)
            if is_refused:
                self._replicas.on_slot_taken(replica, now)
            else:
                self._replicas.free_slot(replica)
        self.on_not_taken(call, now)
        if replica is not None:
            self.dispatch(replica.pool, now)

    def on_outcome(
        self, peer: bytes, id: str, frames: Sequence[bytes], now: float, error: Error | None = None
    ) -> None:
        """Handle a RESULT from a replica, or an ERROR if `error` is given."""
        call = self._open.get(id)
        replica = self._replicas.get(peer)
        # A refused call never reached a worker, so the replica doesn't hold it. A worker that has
        # failed before the handler began is used up all the same, and so is a one-shot replica.
        refused = error is not None and error.retry_safe and error.code != "init_failed"
        if call is not None and replica is not None and not refused:
            self._claim_from_other_router(call, replica)
        if call is not None and call.replica == peer:
            self._on_own_outcome(call, error, frames, now, refused=refused)
            return
        if call is not None:  # the outcome is late
            self._count_unauthorized(peer, call)
            if replica is None and _may_come_from_other_router(call, peer):
                return  # or early, in which case the replica repeats it after READY
            self.actions.append(Send(peer, Ack(id=id)))
        elif id in self.ended:
            self._acknowledge_for_caller(id, peer)
        elif replica is None or refused:
            return
        else:
            self._keep_orphan(id, replica, now)  # the caller may still resend the call
        if replica is not None:
            self._after_outcome(replica, now, refused=refused)

    def _on_own_outcome(
        self,
        call: OpenCall,
        error: Error | None,
        frames: Sequence[bytes],
        now: float,
        *,
        refused: bool,
    ) -> None:
        """Handle an outcome from the replica that holds the call. It may be a duplicate."""
        if call.phase is Phase.COMPLETED:
            outcome = call.error or self._with_checked_ticket(call, frames, now)
            self.actions.append(Send(call.caller.peer, outcome))
            return
        assert call.replica is not None
        replica = self._replicas.require(call.replica)
        self._replicas.remove_running(replica, call.id)
        if replica.ready.prefetch and not refused:
            if call.sent_at is not None:  # until the previous outcome, the call was still waiting
                call.sent_at = max(call.sent_at, replica.last_outcome_at)
            replica.last_outcome_at = now
        if call.sent_at is not None and not (refused or call.message.visit or call.message.probe):
            service_s = now - call.sent_at
            if call.is_background:
                self._record_job_run(call, service_s, now)
            if replica.ready.prefetch and error is None:
                service_s = slot_time_s(frames[1], service_s)
            usage = read_stats("process", frames[1]) if error is None else error.process
            replica.pool.demand.served(service_s, usage, now)
        if error is not None and self._schedule_retry(call, error, now):
            # Acknowledge on the caller's behalf. The caller never sees this attempt's error.
            call.failed_by |= {replica.peer}
            replica.calls.pop(call.id, None)
            self.actions.append(Send(replica.peer, Ack(id=call.id)))
        else:
            self._complete(call, error, frames, replica, now)
        self._after_outcome(replica, now, refused=refused)
        if replica.ready.prefetch and replica.pool.queue and not refused:
            self._prefetch(replica, now)

    def _record_job_run(self, call: OpenCall, run_s: float, now: float) -> None:
        """Record a job's run time. That of a canary's job counts for its function."""
        pool = self._replicas.pools.get(function_of_canary(call.function) or call.function)
        if pool is not None:
            pool.jobs.record_run(run_s, now)

    def _count_unauthorized(self, peer: bytes, call: OpenCall) -> None:
        """Count a rejection if the peer may not serve the function. Other peers are merely late."""
        if not self._access.may_serve(peer, call.function):
            self._access.refused += 1

    def _complete(
        self,
        call: OpenCall,
        error: Error | None,
        frames: Sequence[bytes],
        replica: Replica,
        now: float,
    ) -> None:
        if error is not None and (call.attempt > 1 or error.retry_safe):
            error = _final_error(call, error)
            self.actions.append(Send(call.caller.peer, error))
        else:
            outcome = self._with_checked_ticket(call, frames, now)
            self.actions.append(Send(call.caller.peer, outcome))
        if replica.ready.once:
            self.actions.append(LogDispatch(call.id, replica.peer, completed=True))
        enter(call, Phase.COMPLETED)
        if call.message.visit:
            self._reservations.record_end(call)
        call.error = error
        if call.message.seen and not call.is_background:
            # The replica retains the outcome for this long.
            call.deadline = call.hard_deadline = now + OUTCOME_RETENTION_S
            self._deadlines.set(call.id, call.hard_deadline)
        self._log(call, error, now, replica, frames)

    def _with_checked_ticket(
        self, call: OpenCall, frames: Sequence[bytes], now: float
    ) -> Sequence[bytes]:
        """Record the ticket in an outcome, or remove it if the caller's key has been removed."""
        if call.function != JOBS or b'"ticket"' not in frames[1]:
            return frames
        peer, message = call.caller.peer, call.message
        if self._access.may_see(peer, message.credential, JOBS):
            self._bypasses.record(
                self._access.caller(peer, message.credential, message.caller), now
            )
            return frames
        outcome = decode(frames)
        return encode(outcome.replace(ticket="")) if isinstance(outcome, Result) else frames

    def _after_outcome(self, replica: Replica, now: float, *, refused: bool) -> None:
        """Free the replica's slot, or retire a one-shot replica after its call.

        `refused` means that the call did not reach a worker.
        """
        if refused or not replica.ready.once:
            self._replicas.free_slot(replica)
            self.dispatch(replica.pool, now)
        elif (
            not replica.draining
        ):  # one-shot replicas send no BYE, which could overtake the outcome
            self._replicas.drain(replica, (*replica.calls, *replica.orphans))
            replica.pool.demand.departed(replica.ready.replica, now)
        if replica.draining and not replica.calls and not replica.orphans:
            self._replicas.forget(replica.peer)

    # The replica doesn't hold the call, or is lost

    def on_unreachable(self, peer: bytes, id: str, now: float) -> None:
        call = self._open.get(id)
        replica = self._replicas.get(peer)
        if replica is None or not id:
            return
        if call is not None:
            if call.replica != peer or call.phase is not Phase.SENT:
                return
            del replica.calls[id]
            self._replicas.remove_running(replica, id)
        # Free the slot even if the call has finished, because the replica never received it.
        self._replicas.free_slot(replica)
        self._replicas.make_unavailable(replica)
        if call is not None:
            self._requeue(call, now)

    def on_not_taken(self, call: OpenCall, now: float) -> None:
        if call.phase in (Phase.SENT, Phase.QUERIED):
            self._requeue(call, now)
        else:
            self.on_replica_lost(call, now)

    def on_replica_lost(self, call: OpenCall, now: float) -> None:
        call.replica = None
        if call.phase is Phase.COMPLETED:
            self._report_stream_lost(call)
            return  # the outcome was already sent to the caller, which may still resend the call
        error = _replica_lost(call, "the call may have run")
        if not self._schedule_retry(call, error, now):
            self._fail(call, _final_error(call, error), now)

    def _report_stream_lost(self, call: OpenCall) -> None:
        """Notify a streaming caller that chunks may have been lost with the replica."""
        if call.message.seen and call.error is None:
            call.error = _replica_lost(call, "the streamed result may be incomplete")
            self.actions.append(Send(call.caller.peer, call.error))

    def _schedule_retry(self, call: OpenCall, error: Error, now: float) -> bool:
        """Schedule a retry. Return False if the error is final."""
        if not error.retry_safe:  # the time of the run doesn't count as waiting
            self._renew_deadline(call, now)
        retry_at = self._scheduler.retry_at(call, error, now)
        if retry_at is None:
            return False
        enter(call, Phase.RETRYING)
        call.replica = None
        call.failure = error
        call.may_have_started = call.may_have_started or not error.retry_safe
        call.attempt += 1
        self._deadlines.set(call.id, retry_at)
        return True

    # Recovery of calls from a previous router

    def _locate(self, call: OpenCall, resend: Call, now: float) -> None:
        """Locate a resent call that no known replica holds.

        `call` may be new to this router. `resend` is the caller's latest message.
        """
        is_new = call.id not in self._open
        dispatch = self._recovery.find_dispatch(call.id, resend, now)
        if dispatch == NOT_DISPATCHED and call.phase is not Phase.RECOVERING:
            if not is_new:
                return  # the call keeps waiting
            if not resend.accepted_by and resend.body is not None:
                self._admit(call, now)
                return
        call.message = resend
        call.resent_at = now
        if is_new:
            self._add(call)
        if call.phase is not Phase.RECOVERING:
            self._begin_recovery(call, now)
        self._continue_from(call, self._recovery.locate(call, dispatch, now), now)

    def _begin_recovery(self, call: OpenCall, now: float) -> None:
        if call.phase is Phase.QUEUED:
            self._scheduler.remove(call)
        enter(call, Phase.RECOVERING)
        call.replica = None
        self._renew_deadline(call, now)
        self._recovery.begin(call, now)
        self._deadlines.set(call.id, min(call.deadline, now + RECHECK_INTERVAL_S))

    def _continue_from(self, call: OpenCall, location: Location, now: float) -> None:
        if isinstance(location, Replica):
            self._track_existing(call, location, now)
        elif isinstance(location, Lost):
            self._fail(call, Error(code="replica_lost", message=location.message), now)
        elif location is NextStep.SAFE_TO_QUEUE:
            self._resume(call, now)
        else:
            self._deadlines.set(call.id, min(call.deadline, now + RECHECK_INTERVAL_S))

    def _track_existing(self, call: OpenCall, replica: Replica, now: float) -> None:
        """Treat the call as dispatched to this replica, and query its outcome."""
        enter(
            call, Phase.QUERIED if self._recovery.is_busy_conclusive(call, now) else Phase.RUNNING
        )
        self._assign(call, replica)
        self._replicas.run_in_slot(replica, call.id)
        self._query_outcome(call, now)

    def _claim_from_other_router(self, call: OpenCall, replica: Replica) -> None:
        """Assign the call to this replica if another router may have dispatched it there."""
        if _may_come_from_other_router(call, replica.peer) and self._may_hold(call, replica):
            self._claim(call, replica)

    def _may_hold(self, call: OpenCall, replica: Replica) -> bool:
        """Return whether the replica can legitimately hold the call.

        The replica must serve the function, and no other replica may have begun to stream.
        """
        streaming_replica = call.message.accepted_by if call.message.seen else ""
        is_pinned_elsewhere = streaming_replica not in ("", replica.ready.replica)
        return not is_pinned_elsewhere and self._lookup.may_refer_to(call, replica.function)

    def _claim(self, call: OpenCall, replica: Replica) -> None:
        """Assign the call to the replica holding it."""
        if call.phase is Phase.QUEUED:
            self._scheduler.remove(call)
        enter(call, Phase.RUNNING)
        self._replicas.release_orphan(call.id)
        self._assign(call, replica)
        self._replicas.run_in_slot(replica, call.id)

    def _assign(self, call: OpenCall, replica: Replica) -> None:
        replica.calls[call.id] = call
        call.function = replica.function
        call.replica = replica.peer
        call.sent_at = call.started_at = None
        self._deadlines.set(call.id, call.deadline)

    def _query_outcome(self, call: OpenCall, now: float) -> None:
        """Query the replica for the outcome. It responds with BUSY if it doesn't hold the call."""
        assert call.replica is not None
        replica = self._replicas.require(call.replica)
        pending, _ = call.pending_queries.get(call.replica, (0, now))
        call.pending_queries = {**call.pending_queries, call.replica: (pending + 1, now)}
        query = call.message.replace(
            function=replica.function,
            session=replica.ready.session,
            link=replica.ready.link,
            deadline_ms=_remaining_ms(call, now),
            attempt=call.attempt,
            credential="",
            resend=True,
            accepted_by="",
            body=None,
        )
        self.actions.append(Send(call.replica, query))

    def on_joined(self, replica: Replica, old: Replica | None, now: float) -> None:
        """Reconcile a replica's calls with the router's. `old` is its session's previous entry."""
        for id in replica.ready.held:
            self._on_held(id, replica, now)
        if old is not None:
            reconnected = replica.ready.link != old.ready.link
            for id, call in old.calls.items():
                if id not in replica.ready.held and call.replica == replica.peer:
                    self._on_not_held(call, replica, now, reconnected=reconnected)
        for id in self._recovery.pop_awaited(replica.peer):
            waiting = self._open.get(id)
            if waiting is not None and waiting.phase is Phase.RECOVERING:
                # The previous router may have made the replica discard the call, so read the
                # dispatch log again.
                waiting.resent_at = now
                dispatch = self._recovery.find_dispatch(id, waiting.message, now)
                self._continue_from(waiting, self._recovery.locate(waiting, dispatch, now), now)

    def _on_held(self, id: str, replica: Replica, now: float) -> None:
        """Handle a call that a replica reports as held when it joins or reconnects."""
        call = self._open.get(id)
        if call is None:
            if id in self.ended:
                # The caller is gone: cancel the call if it is running, or discard its outcome.
                self.actions.append(Send(replica.peer, Cancel(id=id)))
                self._acknowledge_for_caller(id, replica.peer)
            else:
                self._keep_orphan(id, replica, now)
        elif call.replica is None and self._may_hold(call, replica):
            if replica.peer in call.failed_by:
                self.actions.append(Send(replica.peer, Ack(id=id)))
                return
            if call.phase is Phase.COMPLETED:
                call.replica = replica.peer
                replica.calls[id] = call
            else:
                self._claim(call, replica)
            self._query_outcome(call, now)
        elif call.replica == replica.peer:
            replica.calls[id] = call
            if call.phase is not Phase.COMPLETED:
                self._replicas.add_running(replica, id)
            self._query_outcome(call, now)

    def _on_not_held(
        self, call: OpenCall, replica: Replica, now: float, *, reconnected: bool
    ) -> None:
        """Handle a call missing from a replica's READY. It never arrived, or crossed the READY.

        `reconnected` means that the connection is new, so earlier queries will get no response.
        """
        if call.phase is Phase.COMPLETED:
            call.replica = None
            self._report_stream_lost(call)
            return
        if call.phase is Phase.QUERIED and call.sent_at is None:
            # Another router dispatched the call, and may have made the replica discard it.
            # `on_joined` reads the dispatch log again.
            self._begin_recovery(call, now)
            self._recovery.wait_for(replica.peer, call.id)
            return
        if call.phase is Phase.SENT:
            enter(call, Phase.QUERIED)
        replica.calls[call.id] = call
        self._replicas.run_in_slot(replica, call.id)
        if reconnected:
            others = {
                peer: pending
                for peer, pending in call.pending_queries.items()
                if peer != replica.peer
            }
            call.pending_queries = others
        self._query_outcome(call, now)

    def _keep_orphan(self, id: str, replica: Replica, now: float) -> None:
        """Track a call that only the replica has reported, until its caller resends it."""
        self._replicas.add_orphan(id, replica, now + self._recovery.orphan_timeout_s(id, replica))

    def expire_orphan(self, orphan: Orphan, now: float) -> None:
        """Cancel an orphaned call whose caller hasn't resent it in time."""
        id, replica = orphan
        self._replicas.release_orphan(id)
        self.actions.append(Send(replica.peer, Cancel(id=id)))
        self._acknowledge_for_caller(id, replica.peer)
        message = "the caller did not ask for the outcome in time"
        self.ended.add(id, Error(id=id, code="replica_lost", message=message), now)

    # Timeouts

    def fail_blocked_calls(self, now: float) -> None:
        """Shed queued calls that can't start before their deadline, and break deadlocks."""
        late = calls_to_shed(self._replicas.active.values(), now)
        for call, error in chain(late, self._deadlocks.break_deadlocks(now)):
            self._fail(call, error, now)

    def on_due(self, id: str, now: float) -> None:
        """Handle a call's timer: either its deadline, or the time of its next step."""
        call = self._open[id]
        if call.phase in (Phase.SENT, Phase.QUERIED, Phase.RUNNING):
            self._renew_deadline(call, now)
        match call.phase:
            case Phase.RECOVERING if now < call.deadline:
                self._continue_from(call, self._recovery.recheck(call, now), now)
            case Phase.RETRYING if now < call.deadline:
                self._resume(call, now)
            case Phase.QUEUED | Phase.RETRYING | Phase.RECOVERING:
                self._fail(call, self._scheduler.expired_error(call, now), now)
            case _ if now < call.hard_deadline:
                self._deadlines.set(call.id, call.hard_deadline)
            case Phase.COMPLETED:
                # The caller didn't acknowledge the outcome in time.
                if call.replica is not None:
                    self.actions.append(Send(call.replica, Ack(id=call.id)))
                lost = _replica_lost(call, "the result has expired") if call.message.seen else None
                self._close(call, now, call.error or lost)
            case _:
                code = "deadline_exceeded" if now >= call.deadline else "cancelled"
                message = "the replica did not report an outcome in time"
                self._send_cancel(call)
                self._fail(call, Error(code=code, message=message), now)

    # Finishing a call

    def _fail_cancelled(self, call: OpenCall, now: float) -> None:
        message = "cancelled by the caller"
        safe = not call.may_have_started
        self._fail(call, Error(code="cancelled", message=message, retry_safe=safe), now)

    def _fail(self, call: OpenCall, error: Error, now: float) -> None:
        error = error.replace(id=call.id, function=call.function)
        _log_step(call, error)
        if error.code != STALE_ACCESS:  # the gateway repeats that request as a new call
            self._log(call, error, now)
        self.actions.append(Send(call.caller.peer, error))
        self._close(call, now, error)

    def _close(self, call: OpenCall, now: float, error: Error | None = None) -> None:
        """Remember the call as ended. `error` is the response if the caller resends it."""
        self.ended.add(call.id, error, now, call.caller.peer)
        self._forget(call)

    def _forget(self, call: OpenCall) -> None:
        """Remove all state of the call, except its entry in `ended`."""
        _log_step(call, None)
        if call.message.visit:
            self._reservations.record_end(call)
        if call.phase is Phase.QUEUED:
            self._scheduler.remove(call)
        if self._open.pop(call.id, None) is not None and call.parent is not None:
            self._deadlocks.remove(call, call.parent)
        self._deadlines.cancel(call.id)
        call.caller.calls.pop(call.id, None)
        if call.replica is not None and (replica := self._replicas.get(call.replica)) is not None:
            replica.calls.pop(call.id, None)
            if replica.running:
                self._replicas.remove_running(replica, call.id)
            if call.phase is Phase.QUERIED:
                self._replicas.free_slot(replica)  # the call may never have arrived
            if replica.draining and not replica.calls and not replica.orphans:
                self._replicas.forget(call.replica)

    def _acknowledge_for_caller(self, id: str, peer: bytes) -> None:
        """Acknowledge an outcome on the caller's behalf, and record that in the dispatch log.

        From then on, a BUSY from the replica no longer proves that the call hasn't run.
        """
        self.actions += [LogDispatch(id, ABANDONED.peer), Send(peer, Ack(id=id))]

    def _send_cancel(self, call: OpenCall) -> None:
        assert call.replica is not None
        self.actions.append(Send(call.replica, Cancel(id=call.id)))

    def _log(
        self,
        call: OpenCall,
        error: Error | None,
        now: float,
        replica: Replica | None = None,
        frames: Sequence[bytes] = (),
    ) -> None:
        """Log a finished call. `replica` and `frames` are the source of the outcome, if any."""
        message = call.message
        peer = call.caller.peer
        if call.caller_name is None:
            call.caller_name = self._access.caller(peer, message.credential, message.caller)
        if message.visit and message.seen:  # the gateway reports the requests of a reservation
            return
        if message.probe and self._is_url_check(call):
            return
        source = message.source or ("call" if message.http is None else "http")
        header = frames[1] if frames and error is None else b""
        ended = build_record(call, error, replica, now, source=source, frames=frames)
        if message.parent is not None and (parent := self._open.get(message.parent)) is not None:
            total_ms = round((now - call.queued_at) * 1000) + parent.downstream_ms.get(
                call.function, 0
            )
            parent.downstream_ms = {**parent.downstream_ms, call.function: total_ms}
        sample = None
        if self._replicas.policy(call.function).record:
            sample = _payload_sample(call, error, frames)
        self.actions.append(
            LogCall(ended, header, call.downstream_ms, sample, 0.0, call.has_failed_step)
        )


def _grants_reservation(call: OpenCall, peer: bytes, frames: Sequence[bytes]) -> bool:
    """Return whether the message carries the server's address for a reservation."""
    is_running = call.replica == peer and call.phase is Phase.RUNNING
    return call.message.visit and is_running and frames[0] == b"PART"


def _payload_sample(
    call: OpenCall, error: Error | None, frames: Sequence[bytes]
) -> RawPayloadSample:
    """Return the first bytes of the input and the result. `frames` are the outcome's, if any."""
    message = call.message
    body = call.body_prefix or bytes((message.body or b"")[: MAX_SAMPLE_BYTES + 1])
    query = message.http["query"] if message.http else ""
    if error is not None:
        return RawPayloadSample(query, body, message.content_type, traceback=error.traceback)
    result = (
        bytes(frames[2][: MAX_SAMPLE_BYTES + 1]) if len(frames) > 2 and not message.seen else b""
    )
    return RawPayloadSample(query, body, message.content_type, result)


_UNLIMITED_MS = round(MAX_STREAM_DURATION_S * 1000)


def _remaining_ms(call: OpenCall, now: float) -> int:
    """Return the milliseconds until the deadline, but at least 1."""
    if call.has_default_deadline:  # the replica applies its timeout
        return _UNLIMITED_MS
    return max(1, round((call.deadline - now) * 1000))


def _dispatch_frames(
    call: OpenCall, replica: Replica, caller: str, max_body: int, now: float, *, is_operator: bool
) -> list[bytes]:
    """Build the CALL frames for this replica. `caller` is the name of the caller's key.

    Caps the result size at `max_body` bytes, the most that the router can forward.
    """
    message = call.message
    remaining_ms = _remaining_ms(call, now)
    if replica.max_body > max_body and not 0 < message.max_answer <= max_body:
        message = message.replace(max_answer=max_body)
    frames = [
        b"CALL",
        encode_call_header(
            message,
            replica.address,
            deadline_ms=remaining_ms,
            attempt=call.attempt,
            caller=caller,
            is_operator=is_operator,
        ),
    ]
    if message.body is not None:
        frames.append(message.body)
    return frames


def _too_large(call: OpenCall, replica: Replica) -> Error:
    return Error(
        code="payload_too_large",
        message=f"the body has {call.body_size} bytes, the limit of {call.function} is "
        f"{replica.max_body}",
        hint="pass a reference to the data, or deploy the function with a larger `--max-body`",
        retry_safe=not call.may_have_started,
    )


def _cannot_stream(call: OpenCall) -> Error:
    return Error(
        code="payload_too_large",
        message=f"the body is too large for one message, and {call.function} runs an earlier "
        "release, which can't stream bodies",
        hint=f"run `funker rebuild {call.function}`",
        retry_safe=not call.may_have_started,
    )


def _may_come_from_other_router(call: OpenCall, peer: bytes) -> bool:
    """Return whether another router may have dispatched the call to this peer."""
    is_unassigned = call.replica is None and call.phase is not Phase.COMPLETED
    return is_unassigned and peer not in call.failed_by


def _final_error(call: OpenCall, error: Error) -> Error:
    """Return the final error, with the attempt number and with `retry_safe` for all attempts."""
    if error.retry_safe and call.may_have_started:
        error = error.replace(retry_safe=False)
    if call.attempt == 1:
        return error
    return error.replace(message=f"{error.message} (attempt {call.attempt})")


def _replica_lost(call: OpenCall, consequence: str) -> Error:
    return Error(
        id=call.id,
        code="replica_lost",
        message=f"the replica is gone; {consequence}",
        function=call.function,
    )
