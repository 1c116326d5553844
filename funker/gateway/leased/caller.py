"""Makes a gateway's calls: under a lease if one has room, and otherwise through the router.

Invariants:

- A call never waits for a lease, so the router has the only queue that starts replicas.
- A call is sent to one replica, once. It is then queued at the router only if that replica has
  stated that the call hasn't run.
- Only a complete result ends a call here. Every error and every stream comes from the router.
- Every call gets one record: from the router, or through a report.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import time
from collections.abc import Coroutine
from typing import Any

from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.leased import leases
from funker.gateway.leased.connection import ReplicaConnection
from funker.gateway.leased.leases import TICK_INTERVAL_S, CallLease, LeasePool
from funker.gateway.leased.reports import Reports, Response, SentCall
from funker.protocol.errors import CallError
from funker.protocol.messages import MAX_BODY, Accept, Call, Error, Output, Result
from funker.service.tls_listener import TlsListener
from funker.telemetry.leased_calls import LeaseTerms

log = logging.getLogger(__name__)


class LeasedCaller:
    """`router_address` is where `router` is connected. `max_body` limits results, in bytes."""

    def __init__(self, router: LoopTransport, *, router_address: str, max_body: int) -> None:
        self._router = router
        self._router_address = router_address
        self._max_answer = 0 if max_body == MAX_BODY else max_body
        self._loop = asyncio.get_running_loop()
        self._pools: dict[tuple[str, str, str], LeasePool[ReplicaConnection]] = {}
        self._leases: dict[str, CallLease[ReplicaConnection]] = {}
        self._connections: list[ReplicaConnection] = []
        #: Opened for the first lease.
        self._listener: TlsListener | None = None
        self._listener_lock = asyncio.Lock()
        self._reports = Reports()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._timer: asyncio.TimerHandle | None = None

    async def begin(self, call: Call) -> Result | Error | AsyncStreamReader:
        """Like `LoopTransport.begin_routed`, for a call that `may_use_lease`."""
        key = call.function, call.credential, call.access_tag
        now = time.monotonic()
        outcome: Result | Error | AsyncStreamReader
        if (pool := self._pools.get(key)) is None or (selected := pool.select(now)) is None:
            outcome = await self._router.begin_routed(call)
        else:
            sent = self._send(call, *selected, now)
            try:
                response = await sent.response
            except asyncio.CancelledError:
                if not sent.response.cancelled():
                    self._abandon(sent, sent.response.result())
                raise
            outcome = (
                response if isinstance(response, Result) else await self._reroute(sent, response)
            )
        self._count(key, outcome)
        return outcome

    def _send(
        self,
        call: Call,
        lease: CallLease[ReplicaConnection],
        connection: ReplicaConnection,
        now: float,
    ) -> SentCall:
        assert lease.terms is not None
        response = self._loop.create_future()
        sent = SentCall(call, lease.id, lease.terms, connection.replica, response, now)
        connection.send(leases.for_replica(call, lease, max_answer=self._max_answer), sent)
        return sent

    async def _reroute(
        self, sent: SentCall, response: Response
    ) -> Result | Error | AsyncStreamReader:
        accepted_by = sent.replica if isinstance(response, Accept) else ""
        spent_s = time.monotonic() - sent.sent_at
        call = leases.for_router(sent.call, spent_s=spent_s, accepted_by=accepted_by)
        return await self._router.begin_routed(call, waits=bool(accepted_by))

    def _abandon(self, sent: SentCall, response: Response) -> None:
        """Have the router cancel and record a running call whose client has disconnected."""
        if isinstance(response, Accept):
            self._loop.call_soon(self._start(self._reroute(sent, response)).cancel)

    # The replicas' connections

    def on_lease_accepted(self, accept: Accept, connection: ReplicaConnection) -> None:
        if (lease := self._leases.get(accept.id)) is None or not accept.replica:
            return
        if not connection.replica:
            connection.replica = accept.replica
            connection.admit()
            self._connections.append(connection)
        lease.add(connection)

    def on_response(self, sent: SentCall, response: Response) -> None:
        if isinstance(response, Result):
            self._reports.add(sent, response, time.monotonic())
        if sent.response.cancelled():
            self._abandon(sent, response)
        else:
            sent.response.set_result(response)

    def on_output(self, output: Output, replica: str) -> None:
        self._reports.add_output(output, replica)

    # Leases

    def _count(self, key: tuple[str, str, str], outcome: object) -> None:
        is_quick = leases.is_quick(outcome)
        if (pool := self._pools.get(key)) is None:
            if not is_quick:
                return
            pool = self._pools[key] = LeasePool()
            self._timer = self._timer or self._loop.call_later(TICK_INTERVAL_S, self._on_tick)
        if pool.on_outcome(time.monotonic(), is_quick=is_quick) and self._router.is_attached:
            self._start(self._request_lease(pool, *key))

    async def _request_lease(
        self, pool: LeasePool[ReplicaConnection], function: str, credential: str, access_tag: str
    ) -> None:
        if (listener := await self._listen()) is None:
            return
        lease = CallLease[ReplicaConnection](secrets.token_hex(16), time.monotonic())
        self._leases[lease.id] = lease
        with contextlib.suppress(CallError):  # calls stay routed, as with a refusal
            terms = await self._router.request_lease(
                lease.id,
                function,
                credential=credential,
                access_tag=access_tag,
                endpoint=str(listener.endpoint),
            )
            if terms is None:
                pool.leases = []
            else:
                lease.terms = LeaseTerms(*(terms[name] for name in LeaseTerms._fields))
                pool.leases = [lease, *pool.leases[:1]]

    async def _listen(self) -> TlsListener | None:
        async with self._listener_lock:
            try:
                self._listener = self._listener or await TlsListener.open(
                    self._router_address, lambda: ReplicaConnection(self)
                )
            except OSError as error:
                log.warning("all calls go through the router: can't listen for replicas: %s", error)
        return self._listener

    def _on_tick(self) -> None:
        now = time.monotonic()
        self._pools = {key: pool for key, pool in self._pools.items() if pool.on_tick(now)}
        self._leases = {id: lease for id, lease in self._leases.items() if now < lease.expires_at}
        self._connections = [link for link in self._connections if link.on_tick(now)]
        if self._router.is_attached:  # otherwise the calls wait, but no more than a lease's worth
            self._report(now)
        self._timer = None
        if self._pools or self._leases or self._connections or self._reports:
            self._timer = self._loop.call_later(TICK_INTERVAL_S, self._on_tick)

    def _report(self, now: float, *, is_last: bool = False) -> None:
        for served in self._reports.take(now, is_last=is_last):
            self._router.report(served)

    def _start(self, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def close(self) -> None:
        """Report the remaining calls, and close all connections."""
        self._report(time.monotonic(), is_last=True)
        for pending in (*self._tasks, self._timer):
            if pending is not None:
                pending.cancel()
        for connection in self._connections:
            connection.transport.close()
        if self._listener is not None:
            self._listener.close()
