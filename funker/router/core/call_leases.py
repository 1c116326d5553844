"""Leases, which let a gateway send quick calls straight to a function's replicas. Pure.

    gateway ──QUERY lease──► router ──LEASE──► replica
       ▲◄────────── connects, with TLS ───────────┘

Unlike the lease of a web app (`leases`), this one isn't a call. It takes no slot, never waits, and
expires by itself, so a successor has nothing to recover. The router remembers it only to recall it.

A lease skips the queue, so it is refused or recalled whenever the router has to decide about single
calls. A leased call that fails, streams or takes long is handed over by its replica and resent by
its gateway. `call_state` then tracks it like a call of a previous router.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from hashlib import blake2b
from typing import NamedTuple

from funker.names.canaries import canary_of
from funker.protocol.bypass.limits import BYPASS_TTL_S
from funker.protocol.call_record import CallRecord, outcome_of_status
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import Cancel, Error, Lease, Query, Reply, is_id
from funker.router.core.events import Action, LogCall, Send
from funker.router.core.functions.access import Access
from funker.router.core.functions.bypasses import Bypasses
from funker.router.core.functions.function_lookup import FunctionLookup
from funker.router.core.scheduling.prefetch import MIN_SLOT_TIME_S
from funker.router.core.state.replicas import FunctionPool, Replica, Replicas
from funker.router.core.stats.records import RawPayloadSample
from funker.telemetry.leased_calls import LeasedCall, LeaseReport, LeaseTerms
from funker.util import fast_json

#: A replica must be able to finish a call this often, in seconds. For slower ones the router costs
#: little, and its single queue gives shorter waits.
MAX_CALL_INTERVAL_S = 0.005
#: A gateway sends a replica only as many calls at a time as it should finish within this time.
MAX_BACKLOG_S = 0.02
#: The upper bound of that number, unless the replica has more slots.
MAX_CONCURRENCY = 64
#: A call may wait this long in one replica although another one is idle.
MAX_BATCH_S = 0.004
#: Maximum number of replicas per lease. A gateway process can't keep more of them busy.
MAX_REPLICAS_PER_LEASE = 8


class _Granted(NamedTuple):
    gateway: bytes
    query: Query
    #: The name of the client's key.
    caller: str
    pool: FunctionPool
    replicas: list[Replica]
    expires_at: float


class CallLeases:
    """`max_body` is the largest result that this router can forward, in bytes."""

    def __init__(
        self,
        *,
        replicas: Replicas,
        lookup: FunctionLookup,
        access: Access,
        bypasses: Bypasses,
        max_body: int,
    ) -> None:
        self._replicas = replicas
        self._lookup = lookup
        self._access = access
        self._bypasses = bypasses
        self._max_body = max_body
        self._granted: dict[str, _Granted] = {}

    def on_request(self, peer: bytes, query: Query, now: float) -> list[Action]:
        """Grant or refuse a lease. Raises `ProtocolError`."""
        if not is_id(query.id):
            raise ProtocolError("QUERY: the id of a lease has 32 hexadecimal digits")
        pool = self._permitted_pool(peer, query, now)
        replicas = [] if pool is None else _select_replicas(pool, query.id, now)
        if pool is None or not replicas or not (concurrency := _concurrency(pool)):
            return [Send(peer, Reply(number=query.number, body=b"null"))]
        caller = self._access.caller(peer, query.credential)
        self._granted[query.id] = _Granted(peer, query, caller, pool, replicas, now + BYPASS_TTL_S)
        self._bypasses.record(caller, now)
        for replica in replicas:  # it gets calls until the lease expires, even if its key is gone
            self._bypasses.record(self._access.caller(replica.peer, ""), now)
        images = {replica.ready.replica: replica.ready.image for replica in replicas}
        batch_size = max(1, int(MAX_BATCH_S / _service_s(pool)))
        record = pool.policy.record
        terms = LeaseTerms(pool.function, caller, record, concurrency, batch_size, images)
        lease = Lease(
            id=query.id, endpoint=query.endpoint, caller=caller, max_answer=self._max_body
        )
        return [
            Send(peer, Reply(number=query.number, body=fast_json.dumps(terms._asdict()))),
            *(Send(replica.peer, lease) for replica in replicas),
        ]

    def recall_invalid(self, now: float) -> Iterator[Action]:
        """Recall the leases that would be refused now, and forget the expired ones."""
        for id, granted in [*self._granted.items()]:
            if now >= granted.expires_at:
                del self._granted[id]
            elif not self._is_valid(granted, now):
                del self._granted[id]
                yield from (Send(replica.peer, Cancel(id=id)) for replica in granted.replicas)

    def on_served(self, report: LeaseReport, now: float) -> Iterator[Action]:
        """Count the reported calls as load, and yield the actions that log them."""
        if report.calls and report.function in self._replicas.pools:
            _add_load(self._replicas.pool(report.function), report.calls, now)
        may_record = self._replicas.policy(report.function).record
        for call in report.calls:
            sample = _payload_sample(call) if may_record and call.sample else None
            yield LogCall(_record(report, call), sample=sample, age_s=call.age_ms / 1000)

    def _is_valid(self, granted: _Granted, now: float) -> bool:
        access = self._access
        return (
            self._permitted_pool(granted.gateway, granted.query, now) is granted.pool
            # A public function accepts a removed token, but no longer under its key's name.
            and access.caller(granted.gateway, granted.query.credential) == granted.caller
            and all(
                access.may_serve(replica.peer, replica.function) for replica in granted.replicas
            )
        )

    def _permitted_pool(self, peer: bytes, query: Query, now: float) -> FunctionPool | None:
        """Return the function's pool if the client's calls may bypass the router."""
        if not self._access.acts_as_gateway(peer) or self._lookup.is_stale(query.access_tag):
            return None
        function = self._lookup.resolve(query.function, peer, query.credential, "", now)
        if isinstance(function, Error) or (pool := self._replicas.pools.get(function)) is None:
            return None
        if not self._lookup.is_admitted(function, peer, query.access_tag):
            return None
        has_canary = self._replicas.policy(canary_of(function)).share > 0
        if has_canary or pool.spare_concurrency < math.inf or pool.deadlock is not None:
            return None
        # A retry avoids a replica that was queried for the outcome, so it could wait for seconds.
        return None if pool.policy.retries else pool


def _select_replicas(pool: FunctionPool, id: str, now: float) -> list[Replica]:
    """Return the replicas for a lease. If there are too many, each lease gets other ones."""
    usable = [
        replica
        for replica in pool.replicas.values()
        if replica.ready.call_leases
        and replica.accepted
        and not (replica.draining or replica.is_ejected or replica.is_suspect(now))
    ]
    usable.sort(key=lambda replica: blake2b(replica.peer + id.encode()).digest())
    return usable[:MAX_REPLICAS_PER_LEASE]


def _service_s(pool: FunctionPool) -> float:
    """Return how long a call occupies a slot, or infinity if that isn't known yet."""
    service_s = pool.demand.uncontended.value
    return math.inf if service_s is None else max(service_s, MIN_SLOT_TIME_S)


def _concurrency(pool: FunctionPool) -> int:
    """Return how many calls a gateway may send each replica at a time. 0 if they are too slow."""
    if _service_s(pool) > pool.slots * MAX_CALL_INTERVAL_S:
        return 0
    backlog = int(pool.slots * MAX_BACKLOG_S / _service_s(pool))
    return min(backlog, max(pool.slots, MAX_CONCURRENCY))


def _add_load(pool: FunctionPool, calls: list[LeasedCall], now: float) -> None:
    count = len(calls)
    service_s = max(sum(call.run_ms for call in calls) / count / 1000, MIN_SLOT_TIME_S)
    mean_usage = {
        name: sum(call.process.get(name, 0) for call in calls) // count for name in calls[0].process
    }
    pool.leased_calls += count
    pool.demand.arrived(now, count)
    pool.demand.served(service_s, mean_usage, now, count)


def _record(report: LeaseReport, call: LeasedCall) -> CallRecord:
    outcome, message = outcome_of_status(call.status)
    return CallRecord(
        call.id,
        report.function,
        outcome,
        replica=report.replica,
        queue_ms=call.queue_ms,
        start_ms=0,
        run_ms=call.run_ms,
        attempt=1,
        message=message,
        output=call.output,
        caller=report.caller,
        source="http",
        image=report.image,
        body_size=call.body_size,
        answer_size=call.result_size,
        cpu_us=call.process.get("cpu_us"),
        memory=call.process.get("memory"),
        method=call.method,
        path=call.path,
        status=call.status,
    )


def _payload_sample(call: LeasedCall) -> RawPayloadSample:
    query, body, body_type, result, result_type = call.sample
    return RawPayloadSample(
        query,
        body.encode("latin-1", "replace"),
        body_type,
        result.encode("latin-1", "replace"),
        result_type=result_type,
    )
