"""Leases on replica slots, which let the gateway send requests directly to a web app.

A lease is a long-running call (`visit` on the wire), to which the router assigns a slot. The
gateway reuses the slot for one request after another. It returns the slot when the lease is idle,
when the replica drains, or after `MAX_LEASE_AGE_S`, so that load spreads over other gateways and
new replicas. A request that finds an idle lease bypasses the router. All others queue there like
calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections import deque
from typing import Protocol

from funker.client.call_encoding import request
from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.event_loop import LoopTransport, empty_until
from funker.gateway.proxy.upstream import UpstreamAddress, UpstreamConnection, connect
from funker.protocol.defaults import UPSTREAM_BLOCKED_AFTER_S
from funker.protocol.errors import (
    CallError,
    FunctionCrashed,
    ProtocolError,
    ReplicaLost,
    Unauthorized,
)
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.framing import ChunkReader
from funker.protocol.messages import Call, Error, Served
from funker.telemetry.proxy_stats import ProxyStats, RequestRecord

#: How long an idle lease is kept for the next request.
IDLE_TIMEOUT_S = 0.25
#: How long an idle lease is kept while no router is connected, so that no new lease can be granted.
ROUTERLESS_IDLE_TIMEOUT_S = 30.0
#: A lease older than this ends after its current request.
MAX_LEASE_AGE_S = 3.0
#: Maximum lease requests in flight per pool. Further HTTP requests queue in the gateway.
MAX_PENDING_LEASES = 256
#: Maximum request records per lease and report. Further requests are only counted.
MAX_RECORDS_PER_REPORT = 20
#: Minimum interval between closing keep-alive connections to unblock a single-threaded upstream.
UNBLOCK_INTERVAL_S = 0.05
#: A request that waits this long for a lease gets a record, so that the wait isn't attributed to
#: the app.
LONG_WAIT_MS = 250
#: Errors of a replica that exited while granting a lease. No request was sent, so a retry is safe.
REPLICA_LOST_CODES = (FunctionCrashed.code, ReplicaLost.code)
#: Delay before requesting another lease after one of `REPLICA_LOST_CODES`.
RETRY_DELAY_S = 0.05
#: How long the gateway waits on shutdown for replicas to confirm that its leases have ended.
CLOSE_TIMEOUT_S = 0.5


class LeaseWaiter(Protocol):
    """A request that waits for a lease."""

    is_waiting: bool

    def admit(self, lease: Lease) -> None: ...
    def reject(self, error: Error) -> None: ...


class UpstreamState:
    """Tracks this gateway's pending requests to one upstream."""

    def __init__(self) -> None:
        #: When each request that has no response headers yet was sent, by lease, oldest first.
        self.pending: dict[Lease, float] = {}
        self._next_unblock_at = 0.0

    def should_unblock(self, now: float) -> bool:
        """Return whether to close a keep-alive connection that may be blocking the upstream.

        A single-threaded server may wait on an idle connection while other requests are pending. A
        true result starts the next `UNBLOCK_INTERVAL_S`.
        """
        oldest = next(iter(self.pending.values()), now)
        if now < max(oldest + UPSTREAM_BLOCKED_AFTER_S, self._next_unblock_at):
            return False
        self._next_unblock_at = now + UNBLOCK_INTERVAL_S
        return True


class Lease:
    """A lease on one slot of a replica's web server."""

    def __init__(self, call: Call, pool: LeasePool) -> None:
        self.call = call
        self._pool = pool
        self.address = UpstreamAddress("", 0, b"")
        self.upstream = UpstreamState()
        #: Timeout for the response headers.
        self.response_timeout_s = 0.0
        #: Timeout between two chunks of the response body.
        self.read_timeout_s = 0.0
        #: The name of the key that authorizes the requests. Empty for anonymous clients.
        self.caller = b""
        #: The open connection to the upstream, if any.
        self.connection: UpstreamConnection | None = None
        #: When the lease was granted.
        self.granted_at = 0.0
        #: When its last request ended.
        self.idle_since = 0.0
        self.is_ended = False
        self.task: asyncio.Task[None] | None = None
        self._reader: AsyncStreamReader | None = None
        self._end = asyncio.Event()
        self._stats = ProxyStats()
        self._slowest_ms = 0

    @property
    def is_revoked(self) -> bool:
        return self._reader is not None and self._reader.is_recalled

    async def run(self, router: LoopTransport) -> None:
        """Request the lease, and return when it has ended. Raises `CallError`."""
        outcome = await router.begin_routed(self.call, body=empty_until(self._end))
        if isinstance(outcome, Error):
            raise outcome.exception()
        if not isinstance(outcome, AsyncStreamReader):
            raise ProtocolError("the replica didn't send the address of its web server")
        self._reader = outcome
        chunk_reader = ChunkReader()
        async for data in outcome:
            for grant in chunk_reader.chunks(data):
                self._on_granted(**json.loads(grant))

    def _on_granted(
        self,
        host: str,
        port: int,
        key: str,
        timeout: float,
        max_stream: float,
        **extra_fields: object,
    ) -> None:
        self.caller = str(extra_fields.get("caller") or "").encode()
        self.address = UpstreamAddress(host, port, key.encode())
        self.response_timeout_s = timeout
        self.read_timeout_s = max_stream
        self.granted_at = time.monotonic()
        self._pool.on_granted(self)

    def end(self) -> None:
        """Return the slot to the router."""
        self.is_ended = True
        self.drop_connection()
        self.report()
        self._end.set()

    def cancel(self) -> None:
        """Cancel the lease of an unresponsive upstream, which makes the replica check on it."""
        self.drop_connection(is_idle=False)
        self.end()
        if self._reader is not None:
            self._reader.close()

    async def abort_if_unreachable(self) -> None:
        """Abort the connection if the upstream has become unreachable.

        Called after the router has ended the lease. If only the replica's router was lost, the
        upstream can still serve the connection, such as a WebSocket. But a lost node never closes a
        connection.
        """
        if self.connection is None:
            return
        try:
            (await connect(self.address)).transport.close()
        except (OSError, TimeoutError):
            if self.connection is not None:
                self.connection.transport.abort()

    def drop_connection(self, *, is_idle: bool = True) -> None:
        """Close the upstream connection: gracefully if it is idle, otherwise by aborting it."""
        if self.connection is not None:
            self.connection.owner = None
            transport = self.connection.transport
            if is_idle:
                transport.close()
            else:
                transport.abort()
            self.connection = None

    def record_request(self, record: RequestRecord) -> None:
        """Count a request, or keep its record if it failed, waited, or is the slowest so far."""
        is_notable = record.code or record.status >= 500 or record.took_ms > self._slowest_ms
        if (is_notable or record.waited_ms >= LONG_WAIT_MS) and len(
            self._stats.records
        ) < MAX_RECORDS_PER_REPORT:
            self._slowest_ms = max(record.took_ms, self._slowest_ms)
            self._stats.records.append(record)
        else:
            self._stats.count(record.status, record.took_ms)

    def report(self) -> None:
        """Send the router the stats of the requests since the last report."""
        if self._stats:
            body = self._stats.to_json()
            self._stats = ProxyStats()
            self._pool.leases.router.report(Served(id=self.call.id, body=body))


class LeasePool:
    """The leases for one function and one credential, and the requests that wait for them."""

    def __init__(self, leases: Leases, name: str, credential: str) -> None:
        self.leases = leases
        self._name = name
        self._credential = credential
        self._idle: list[Lease] = []
        self._waiters: deque[LeaseWaiter] = deque()
        #: Leases that were requested but not yet granted, as an ordered set.
        self._pending: dict[Lease, None] = {}
        self.active: set[Lease] = set()
        self._key_check_task: asyncio.Task[None] | None = None

    def acquire(self, waiter: LeaseWaiter) -> Lease | None:
        """Return an idle lease, or queue `waiter` and return None.

        A queued waiter is later notified through `admit` or `reject`.
        """
        while self._idle:
            lease = self._idle.pop()
            if not (lease.is_ended or lease.is_revoked):
                return lease
            lease.end()
        self._waiters.append(waiter)
        self._request_leases()
        return None

    def prune_waiters(self) -> None:
        """Remove waiters that have stopped waiting, and cancel surplus lease requests."""
        self._waiters = deque(waiter for waiter in self._waiters if waiter.is_waiting)
        while len(self._pending) > len(self._waiters):
            lease, _ = self._pending.popitem()
            assert lease.task is not None
            lease.task.cancel()

    def release(self, lease: Lease, now: float) -> None:
        """Pass a lease on to the next request, or end it if it has expired or been revoked."""
        is_expired = now > lease.granted_at + MAX_LEASE_AGE_S and self.leases.router.is_attached
        if is_expired or lease.is_ended or lease.is_revoked:
            lease.end()
            self._request_leases()
        else:
            self._assign(lease, now)

    def on_granted(self, lease: Lease) -> None:
        self._pending.pop(lease, None)
        self.active.add(lease)
        lease.upstream = self.leases.upstream_state(lease.address)
        self._assign(lease, lease.granted_at)

    def _assign(self, lease: Lease, now: float) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if waiter.is_waiting:
                waiter.admit(lease)
                return
        lease.idle_since = now
        self._idle.append(lease)

    def _request_leases(self) -> None:
        while len(self._pending) < min(len(self._waiters), MAX_PENDING_LEASES):
            call = request(self._name, b"", deadline=self.leases.timeout_s)
            call = call.replace(
                visit=True, upload=True, stream=WINDOW_BYTES, credential=self._credential
            )
            lease = Lease(call, self)
            self._pending[lease] = None
            lease.task = asyncio.create_task(self._run(lease))

    async def _run(self, lease: Lease) -> None:
        error: CallError | None = None
        try:
            await lease.run(self.leases.router)
        except CallError as failure:
            error = failure
        except (ValueError, TypeError) as failure:
            error = ProtocolError(f"the replica's reply to a lease request is invalid: {failure!r}")
        finally:
            lease.is_ended = True
            self.active.discard(lease)
            was_granted = lease not in self._pending
            self._pending.pop(lease, None)
        if error is None:
            return
        if was_granted:
            await lease.abort_if_unreachable()
            return
        if error.code in REPLICA_LOST_CODES:
            await asyncio.sleep(RETRY_DELAY_S)
            self._request_leases()
        else:
            self._reject_oldest(Error(**error.fields()))

    def _reject_oldest(self, error: Error) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if waiter.is_waiting:
                waiter.reject(error)
                break
        self._request_leases()

    def on_tick(self, now: float) -> bool:
        """End idle leases that have timed out. Return whether the pool is still in use."""
        # Without a router no lease can be granted, so the existing ones must last through a
        # failover.
        idle_timeout_s = (
            IDLE_TIMEOUT_S if self.leases.router.is_attached else ROUTERLESS_IDLE_TIMEOUT_S
        )
        idle_leases = [lease for lease in self._idle if now < lease.idle_since + idle_timeout_s]
        for lease in self._idle:
            if now >= lease.idle_since + idle_timeout_s:
                lease.end()
        self._idle = idle_leases
        has_expired_lease = any([now > lease.granted_at + MAX_LEASE_AGE_S for lease in self.active])  # noqa: C419
        if (
            has_expired_lease
            and self._credential
            and (self._key_check_task is None or self._key_check_task.done())
        ):
            self._key_check_task = asyncio.create_task(self._check_key())
        return bool(idle_leases or self._waiters or self._pending or self.active)

    async def _check_key(self) -> None:
        """Abort long-running requests, such as WebSockets, if their key has been revoked."""
        with contextlib.suppress(CallError):
            router = self.leases.router
            reply = await router.query("function", function=self._name, credential=self._credential)
            if reply.get("code") == Unauthorized.code:
                for lease in [*self.active]:
                    if lease.connection is not None:
                        lease.connection.transport.abort()
        await asyncio.sleep(MAX_LEASE_AGE_S)


class Leases:
    """All lease pools of this process. `timeout_s` is how long a request waits for a lease."""

    def __init__(self, router: LoopTransport, *, timeout_s: float) -> None:
        self.router = router
        self.timeout_s = timeout_s
        self._pools: dict[tuple[str, str], LeasePool] = {}
        self._upstreams: dict[UpstreamAddress, UpstreamState] = {}
        self._is_ticking = False

    def pool_for(self, function: str, credential: str) -> LeasePool:
        """Return the pool for a function and credential.

        Unused pools are discarded, so keep the reference only for the duration of a request.
        """
        key = function, credential
        if (pool := self._pools.get(key)) is None:
            pool = self._pools[key] = LeasePool(self, function, credential)
            if not self._is_ticking:
                self._is_ticking = True
                asyncio.get_running_loop().call_later(IDLE_TIMEOUT_S, self._tick)
        return pool

    def upstream_state(self, address: UpstreamAddress) -> UpstreamState:
        return self._upstreams.setdefault(address._replace(key=b""), UpstreamState())

    def report(self) -> None:
        """Send the router the request stats of all active leases."""
        for lease in self._active_leases():
            lease.report()

    async def close(self) -> None:
        """Return all slots to the router."""
        for lease in self._active_leases():
            lease.end()
        if tasks := [lease.task for lease in self._active_leases() if lease.task is not None]:
            await asyncio.wait(tasks, timeout=CLOSE_TIMEOUT_S)

    def _active_leases(self) -> list[Lease]:
        return [lease for pool in self._pools.values() for lease in pool.active]

    def _tick(self) -> None:
        now = time.monotonic()
        self._pools = {key: pool for key, pool in self._pools.items() if pool.on_tick(now)}
        if self._pools:
            asyncio.get_running_loop().call_later(IDLE_TIMEOUT_S, self._tick)
        else:
            self._is_ticking = False
            self._upstreams.clear()
