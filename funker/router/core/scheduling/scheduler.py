"""Admits calls to the queues, and selects the next call and its replica. Pure.

The scheduler manages the queues and makes decisions. Only `call_state` changes a call's phase.

- Each function has its own FIFO queue. Background calls, such as jobs, come last, except for their
  turns (see `state.job_load`). Calls that a replica returned go to the head, and calls that were
  queued at a previous router come before new calls.
- Functions never block each other unless they call each other. After a deadlock, `deadlocks`
  selects their next calls.
- A waiting call is either in its function's queue, or in `Caller.stalled` if its caller was silent
  when its turn came. It is never in both.
- A call is dispatched only while its caller is attached (see `Caller`) and the function has fewer
  than `max_inflight` running calls. It goes to a replica that has a free slot and isn't suspect,
  preferably the one named by its `affinity`.
- If no replica can ever serve a call, it fails immediately. A call to an unknown name waits for the
  next catalogue.
"""

from __future__ import annotations

from collections.abc import Iterable
from zlib import crc32

from funker.names.canaries import canary_of
from funker.protocol.affinity import affinity_id
from funker.protocol.errors import QueueFull
from funker.protocol.key_permissions import is_reserved
from funker.protocol.messages import Error
from funker.router.core.functions.access import UNDECIDED
from funker.router.core.functions.catalogue import NameResolver
from funker.router.core.functions.function_lookup import FunctionLookup
from funker.router.core.scheduling.load_shedding import overload_error, queue_full_error
from funker.router.core.state.liveness import LOST_AFTER_S
from funker.router.core.state.open_calls import Caller, OpenCall
from funker.router.core.state.queue import Limits
from funker.router.core.state.replicas import FunctionPool, Replica, Replicas
from funker.telemetry.proxy_stats import ASLEEP


class Scheduler:
    """Determines the order in which queued calls are dispatched."""

    def __init__(
        self, *, replicas: Replicas, names: NameResolver, lookup: FunctionLookup, limits: Limits
    ) -> None:
        #: Functions with more queued calls than their starting replicas can take.
        self.needs_replicas: set[str] = set()
        self._replicas = replicas
        self._names = names
        self._lookup = lookup
        self._limits = limits

    def next(self, pool: FunctionPool, now: float) -> tuple[OpenCall, Replica | None] | None:
        """Dequeue the next call and select a replica. Return None if no call can be dispatched.

        The replica is None if none of the free replicas is eligible for the call.
        """
        free = pool.free
        queue = pool.queue
        while free and pool.spare_concurrency > 0:
            replica = next(iter(free.values()))
            if replica.is_suspect(now):
                self._replicas.make_unavailable(replica)  # until its next message
                continue
            if pool.deadlock is not None:
                call = pool.deadlock.pop(pool, now)
            elif (call := pool.job_with_turn(now)) is not None:
                queue.take(call.id)
                pool.jobs.take_turn(now)
            else:
                call = queue.pop()
            if call is None:
                return None
            if not call.caller.is_attached(now):
                call.caller.stalled[call.id] = call
                continue
            if call.pending_queries:
                return call, self._replica_without_pending_query(call, pool, now)
            if call.message.affinity:
                return call, _preferred_replica(call.message.affinity, free.values(), now)
            return call, replica
        return None

    @staticmethod
    def _replica_without_pending_query(
        call: OpenCall, pool: FunctionPool, now: float
    ) -> Replica | None:
        """Return a free replica with no pending outcome query for the call, or None.

        A late BUSY for such a query would be mistaken for a rejection of the call while it runs.
        """
        for replica in pool.free.values():
            pending, queried_at = call.pending_queries.get(replica.peer, (0, now))
            if not replica.is_suspect(now) and (pending <= 0 or now > queried_at + LOST_AFTER_S):
                return replica
        return None

    # Queues

    def admit(self, call: OpenCall, now: float) -> FunctionPool | Error:
        """Queue a new call and set its `function`, or return the error that rejects it."""
        if stale := self._lookup.stale_access_error(call):
            return stale.replace(id=call.id)
        function = self._lookup.function_of(call, now)
        if function is UNDECIDED:
            return UNDECIDED
        if isinstance(function, Error):
            is_unknown = function.code == "function_not_found"
            name = self._lookup.full_name(call)
            if not is_unknown or not self._names.may_appear(name, now):
                return function.replace(id=call.id, retry_safe=not call.may_have_started)
            function = name
        else:
            call.access_generation = self._lookup.access_generation
        function = self.required_canary(function, call) or self._stable_or_canary(function, call)
        pool = self._replicas.pools.get(function)
        if call.message.probe and (pool is None or pool.refuses_probes):
            error = asleep_error(call, function)
            if self._names.is_overdue(now):
                message = f"{function} is asleep, and no reconciler is there to wake it"
                return error.replace(code="router_unavailable", message=message)
            return error
        if pool is None:
            pool_count = len(self._replicas.pools)
            if pool_count >= self._limits.names and function not in self._names:
                message = f"calls are queued for {pool_count} unknown functions, which is the limit"
                hint = "the router has no list of functions: is the reconciler running?"
                return queue_full_error(call, message, hint)
        pool = self._replicas.pool(function)
        call.function = function
        is_resend = call.message.resend
        pool.on_enqueue(call)
        try:
            has_priority = is_resend or (
                pool.deadlock is not None and pool.deadlock.is_waiting_for(call)
            )
            pool.queue.push(
                call.id, call, call.size, returned=has_priority, background=call.is_background
            )
        except QueueFull as full:
            return queue_full_error(call, f"{function}: {full}", full.hint)
        if call.is_background:
            pool.queue.prioritize(call.id, call.message.priority)
        # A resent call isn't a new arrival, and may already be running.
        if not (is_resend or call.message.probe):
            pool.demand.arrived(now, 0 if call.message.visit else 1)
        return pool

    def required_canary(self, function: str, call: OpenCall) -> str:
        """Return the function's canary if the call is that of a job that has run there, or else "".

        The older version could misread the steps that the job has taken in the canary.
        """
        canary = canary_of(function)
        has_run_there = call.is_background and (call.message.in_canary or call.function == canary)
        return canary if has_run_there and self._replicas.policy(canary).share else ""

    def _stable_or_canary(self, function: str, call: OpenCall) -> str:
        """Choose between the function and its canary, by weight, if the canary can take the call.

        The choice is a hash of the call id, or of the job id for a job, so all routers agree. A
        sticky session stays with its replica, and other probes go to the function.
        """
        canary = canary_of(function)
        share = self._replicas.policy(canary).share
        if not share or not self._is_free_or_wakes(canary):
            return function
        if affinity := call.message.affinity:
            for pool in filter(None, map(self._replicas.pools.get, (canary, function))):
                if any(replica.affinity == affinity for replica in pool.free.values()):
                    return pool.function
        if call.message.probe:  # a monitor or a deploy asks about the current version
            return function
        id = call.message.source if ":" in call.message.source else call.id
        return canary if crc32(id.encode()) < share * 2**32 else function

    def _is_free_or_wakes(self, canary: str) -> bool:
        """Whether a canary has a free replica, or is asleep and a call would wake it.

        Only that one call waits for the start, so a canary that doesn't start delays few calls.
        """
        pool = self._replicas.pools.get(canary)
        if pool is not None and pool.free:
            return True
        is_asleep = not (self._replicas.desired_replicas.get(canary) or (pool and pool.queue))
        return is_asleep and self._replicas.policy(canary).wakes

    def requeue(self, call: OpenCall, *, at_head: bool) -> FunctionPool:
        """Queue a call again, before all new calls."""
        pool = self._replicas.pool(call.function)
        pool.on_enqueue(call)
        if at_head:
            pool.queue.push_front(call.id, call, call.size, background=call.is_background)
        else:
            pool.queue.push_back(
                call.id, call, call.size, returned=True, background=call.is_background
            )
            if call.is_background:
                pool.queue.prioritize(call.id, call.message.priority)
        return pool

    def remove(self, call: OpenCall) -> None:
        """Remove the call from the queue, or from the stalled calls."""
        call.caller.stalled.pop(call.id, None)
        if (pool := self._replicas.pools.get(call.function)) is not None:
            pool.queue.remove(call.id)

    def unstall(self, caller: Caller, now: float) -> set[FunctionPool]:
        """Move an attached caller's stalled calls to the head of their queues. Return the pools."""
        if not caller.stalled or not caller.is_attached(now):
            return set()
        stalled = caller.stalled
        caller.stalled = {}
        return {self.requeue(call, at_head=True) for call in reversed(stalled.values())}

    def record_demand(self, pool: FunctionPool) -> None:
        """Flag the function for scale-up if its starting replicas can't take all queued calls."""
        waiting = len(pool.queue) + pool.jobs.backlog
        is_short = waiting > pool.starting * pool.slots and not pool.free
        if is_short and pool.spare_concurrency > 0 and pool.function in self._names:
            self.needs_replicas.add(pool.function)

    # Errors and retries

    def loading_error(self, pool: FunctionPool, now: float) -> Error | None:
        """Return an error if no replica can load the function's handler, or else None."""
        if refused := pool.refused_replica():
            return Error(code="init_failed", message=refused.refusal, replica=refused.ready.replica)
        failure = pool.load_failures.current(now)
        if failure is None or pool.replicas:
            return None
        return Error(
            code="init_failed",
            message=failure.message,
            traceback=failure.traceback,
            replica=failure.replica,
        )

    def retry_at(self, call: OpenCall, error: Error, now: float) -> float | None:
        """Return when to retry a failed call, or None if the error is final.

        No attempt starts after the deadline.
        """
        if call.cancelled or not call.has_body or call.message.seen:
            return None
        if call.is_background and error.code == "init_failed":
            return None  # the job waits in the store, and uses up no retry
        has_rate = call.is_background and self._replicas.policy(call.message.function).job_rate
        if has_rate and not error.retry_safe:
            return None  # the job service retries it, because that is another start
        wait = self._replicas.policy(call.function).retry_delay(
            error, id=call.id, attempt=call.attempt, idempotent=call.message.idempotent
        )
        if wait is None or (wait and now + wait >= call.deadline):
            return None
        return now + wait

    def expired_error(self, call: OpenCall, now: float) -> Error:
        """Return the error for a call whose deadline passed while it was queued."""
        if self._lookup.function_of(call, now) is UNDECIDED:
            return UNDECIDED.replace(retry_safe=not call.may_have_started)
        pool = self._replicas.pools.get(call.function)
        served = pool.queue.served - call.served_before if pool and call.id in pool.queue else 0
        if pool and served and not call.is_background:
            return overload_error(call, pool, now)
        waited = now - call.queued_at
        replicas = len(pool.replicas) if pool else 0
        if not replicas and isinstance(missing := self._names.resolve(call.function, now), Error):
            # No catalogue arrived in time.
            return missing.replace(retry_safe=not call.may_have_started)
        message = f"waited {waited:.3g} s in the queue; {replicas} replicas"
        hint = "raise the deadline or the number of replicas"
        if pool and pool.starting and not replicas:
            message = f"waited {waited:.3g} s for {call.function} to start; 0 replicas are ready"
            hint = "try again in a moment, or raise the function's timeout or the call's deadline"
        if is_reserved(call.function):
            message = f"waited {waited:.3g} s for {call.function}, a controller component"
            hint = "`funker ls` shows what is wrong with the controller"
        if (failure := call.failure) is not None:
            message += f"; attempt {call.attempt - 1} failed: {failure.code}: {failure.message}"
        return Error(
            code="deadline_exceeded",
            message=message,
            hint=hint,
            retry_safe=not call.may_have_started,
        )


def asleep_error(call: OpenCall, function: str) -> Error:
    """Return the error for a probe that finds no replica."""
    message = f"{function} is asleep"
    return Error(id=call.id, code=ASLEEP, message=message, retry_safe=not call.may_have_started)


def _preferred_replica(affinity: str, free: Iterable[Replica], now: float) -> Replica:
    """Return the replica with this affinity id, or else a substitute. One must be usable.

    The substitute is chosen by rendezvous hashing, so that a client's concurrent requests agree.
    """

    def rank(replica: Replica) -> tuple[bool, str]:
        return replica.affinity == affinity, affinity_id(affinity + replica.affinity)

    return max((replica for replica in free if not replica.is_suspect(now)), key=rank)
