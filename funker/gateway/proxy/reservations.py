"""Reservations on replica slots, which let the gateway send requests directly to a web app.

A reservation is a long-running call (`visit` on the wire), to which the router assigns a slot. The
gateway reuses the slot for one request after another. It returns the slot when the reservation is
idle, when the router recalls it, or after `MAX_RESERVATION_AGE_S`, so that load spreads over other
gateways and new replicas. A request that finds an idle reservation bypasses the router. All others
queue there like calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections import deque
from typing import NamedTuple, Protocol

from funker.client.call_encoding import request
from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.event_loop import LoopTransport, empty_until
from funker.gateway.proxy.task_address import require_listed
from funker.gateway.proxy.upstream import UpstreamAddress, UpstreamConnection, connect
from funker.gateway.request.function_request import Request
from funker.protocol.call_record import MAX_PATH_CHARS
from funker.protocol.defaults import UPSTREAM_BLOCKED_AFTER_S
from funker.protocol.errors import (
    CallError,
    FunctionCrashed,
    FunctionTimeout,
    ProtocolError,
    ReplicaLost,
    Unauthorized,
)
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.framing import ChunkReader
from funker.protocol.http_tokens import PROXY_PORT_CREDENTIAL
from funker.protocol.messages import Call, Error, Probed, Served
from funker.telemetry.proxy_stats import ProxyStats, RequestRecord

#: How long an idle reservation is kept for the next request.
IDLE_TIMEOUT_S = 0.25
#: How long an idle reservation is kept while no router is connected, so that no new reservation can
#: be granted.
ROUTERLESS_IDLE_TIMEOUT_S = 30.0
#: A reservation older than this ends after its current request.
MAX_RESERVATION_AGE_S = 3.0
#: Maximum reservation requests in flight per pool. Further HTTP requests queue in the gateway.
MAX_PENDING_RESERVATIONS = 256
#: Maximum request records per reservation and report. Further requests are only counted.
MAX_RECORDS_PER_REPORT = 20
#: Each function gets records of ordinary requests from a token bucket of this size, so that all
#: requests of a quiet app are listed.
SAMPLE_BURST = 100
#: Tokens that each report adds to that bucket.
SAMPLES_PER_REPORT = 2
#: Minimum interval between closing keep-alive connections to unblock a single-threaded upstream.
UNBLOCK_INTERVAL_S = 0.05
#: A request that waits this long for a reservation gets a record, so that the wait isn't attributed
#: to the app.
LONG_WAIT_MS = 250
#: Errors of a replica that exited while granting a reservation. No request was sent, so a retry is
#: safe.
REPLICA_LOST_CODES = (FunctionCrashed.code, ReplicaLost.code)
#: Delay before requesting another reservation after one of `REPLICA_LOST_CODES`.
RETRY_DELAY_S = 0.05
#: How long the gateway waits on shutdown for replicas to confirm that its reservations have ended.
CLOSE_TIMEOUT_S = 0.5


class ReservationWaiter(Protocol):
    """A request that waits for a reservation."""

    is_waiting: bool
    request: Request

    def admit(self, reservation: Reservation) -> None: ...
    def reject(self, error: Error) -> None: ...


class PoolKey(NamedTuple):
    """Requests with the same key can share reservations. The fields are those of their `Call`."""

    function: str
    credential: str
    affinity: str = ""
    probe: bool = False
    access_tag: str = ""


class UpstreamState:
    """Tracks this gateway's pending requests to one upstream."""

    def __init__(self) -> None:
        #: When each request that has no response headers yet was sent, by reservation, oldest
        #: first.
        self.pending: dict[Reservation, float] = {}
        #: The duration of the slowest recorded request since the last report.
        self.slowest_ms = 0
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


class Reservation:
    """A reservation on one slot of a replica's web server."""

    def __init__(self, call: Call, pool: ReservationPool) -> None:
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
        # The task's ID if the upstream is an adopted service, and whether it may be gone by now.
        self._task_id = ""
        self._is_stale = False
        #: The open connection to the upstream, if any.
        self.connection: UpstreamConnection | None = None
        #: When the reservation was granted.
        self.granted_at = 0.0
        #: When its last request ended.
        self.idle_since = 0.0
        self.is_ended = False
        self.task: asyncio.Task[None] | None = None
        self._reader: AsyncStreamReader | None = None
        self._end = asyncio.Event()
        self.stats = ProxyStats()

    @property
    def is_revoked(self) -> bool:
        return self._reader is not None and self._reader.is_recalled

    @property
    def replica(self) -> str:
        """The name of the replica that has granted the reservation."""
        return "" if self._reader is None else self._reader.head.replica

    async def run(self, router: LoopTransport) -> None:
        """Request the reservation, and return when it has ended. Raises `CallError`."""
        outcome = await router.begin_routed(self.call, body=empty_until(self._end))
        if isinstance(outcome, Error):
            raise outcome.exception()
        if not isinstance(outcome, AsyncStreamReader):
            raise ProtocolError("the replica didn't send the address of its web server")
        self._reader = outcome
        outcome.on_recall = self._on_recall
        chunk_reader = ChunkReader()
        try:
            async for data in outcome:
                for terms in chunk_reader.chunks(data):
                    self._on_granted(**json.loads(terms))
        finally:
            outcome.on_recall = None  # a reference cycle

    def _on_granted(
        self,
        host: str,
        port: int,
        key: str,
        timeout: float,
        max_stream: float | None = None,
        server_port: int = 0,
        check_key: str = "",
        **extra_fields: object,
    ) -> None:
        self.caller = str(extra_fields.get("caller") or "").encode()
        self._task_id = str(extra_fields.get("task") or "")
        self._is_stale = bool(extra_fields.get("is_stale"))
        self.address = UpstreamAddress(host, port, key.encode(), server_port, check_key.encode())
        if self._pool.needs_forwarder and not self.address.is_behind_forwarder:
            self.cancel()
            raise ValueError("it lacks the key of a port forwarder")
        self.response_timeout_s = timeout
        self.read_timeout_s = timeout if max_stream is None else max_stream
        self.granted_at = time.monotonic()
        self._pool.on_granted(self)

    async def open_connection(self) -> None:
        """Set `connection`, or cancel the reservation if the upstream can't be reached."""
        try:
            if self._is_stale:
                await require_listed(self.call.function, self.address.host)
            self.connection = await connect(self.address)
        except OSError, TimeoutError:
            if self._task_id:  # nothing in its container could tell the router
                problem = f"the gateway can't connect to its port {self.address.port}"
                self._pool.reservations.router.report(Probed(task=self._task_id, problem=problem))
            self.cancel()

    def _on_recall(self) -> None:
        asyncio.get_running_loop().call_soon(self._pool.end_if_idle, self)

    def end(self) -> None:
        """Return the slot to the router."""
        self.is_ended = True
        self.drop_connection()
        self.report()
        self._end.set()

    def cancel(self) -> None:
        """Cancel the reservation of an unresponsive upstream, so that the replica checks on it."""
        self.drop_connection(is_idle=False)
        self.end()
        if self._reader is not None:
            self._reader.close()

    async def abort_if_unreachable(self) -> None:
        """Abort the connection if the upstream has become unreachable.

        Called after the router has ended the reservation. If only the replica's router was lost,
        the upstream can still serve the connection, such as a WebSocket. But a lost node never
        closes a connection.
        """
        if self.connection is None:
            return
        try:
            (await connect(self.address)).transport.close()
        except OSError, TimeoutError:
            self.abort_connection()

    def abort_connection(self) -> None:
        """Abort the connection, which fails the request that uses it."""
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

    def wants_record(self, *, has_failed: bool, took_ms: int, waited_ms: int) -> bool:
        """Whether a request gets a record: it failed, waited, is the slowest so far, or is sampled.

        The slowest is that of all reservations on the upstream since the last report, so that more
        reservations don't cause more records. Other requests are only counted in `stats`.
        """
        is_notable = has_failed or took_ms > self.upstream.slowest_ms or waited_ms >= LONG_WAIT_MS
        if is_notable and len(self.stats.records) < MAX_RECORDS_PER_REPORT:
            return True
        return self._pool.reservations.take_sample(self.call.function)

    def add_record(self, record: RequestRecord) -> None:
        self.upstream.slowest_ms = max(record.took_ms, self.upstream.slowest_ms)
        self.stats.records.append(record)

    def report(self) -> None:
        """Send the router the stats of the requests since the last report."""
        if self.stats:
            body = self.stats.to_json()
            self.stats = ProxyStats()
            self._pool.reservations.router.report(Served(id=self.call.id, body=body))


class ReservationPool:
    """The reservations for one `PoolKey`, and the requests that wait for them."""

    def __init__(self, reservations: Reservations, key: PoolKey) -> None:
        self.reservations = reservations
        self._key = key
        #: Whether the upstream has to confirm the reservation's key. A replica could otherwise name
        #: the address of a private app. The addresses of adopted services come from the router.
        self.needs_forwarder = reservations.is_on_swarm and key.credential != PROXY_PORT_CREDENTIAL
        self._idle: list[Reservation] = []
        self._waiters: deque[ReservationWaiter] = deque()
        #: Reservations that were requested but not yet granted, as an ordered set.
        self._pending: dict[Reservation, None] = {}
        self.active: set[Reservation] = set()
        self._key_check_task: asyncio.Task[None] | None = None

    def acquire(self, waiter: ReservationWaiter) -> Reservation | None:
        """Return an idle reservation, or queue `waiter` and return None.

        A queued waiter is later notified through `admit` or `reject`.
        """
        while self._idle:
            reservation = self._idle.pop()
            if not (reservation.is_ended or reservation.is_revoked):
                return reservation
            reservation.end()
        self._waiters.append(waiter)
        self._request_reservations()
        return None

    def prune_waiters(self) -> None:
        """Remove waiters that have stopped waiting, and cancel surplus reservation requests."""
        self._waiters = deque(waiter for waiter in self._waiters if waiter.is_waiting)
        while len(self._pending) > len(self._waiters):
            reservation, _ = self._pending.popitem()
            assert reservation.task is not None
            reservation.task.cancel()

    def release(self, reservation: Reservation, now: float) -> None:
        """Pass a reservation on to the next request, or end it if it is expired or revoked."""
        is_expired = (
            now > reservation.granted_at + MAX_RESERVATION_AGE_S
            and self.reservations.router.is_attached
        )
        if is_expired or reservation.is_ended or reservation.is_revoked:
            reservation.end()
            self._request_reservations()
        else:
            self._assign(reservation, now)

    def end_if_idle(self, reservation: Reservation) -> None:
        if reservation in self._idle:
            self._idle.remove(reservation)
            reservation.end()

    def on_granted(self, reservation: Reservation) -> None:
        self._pending.pop(reservation, None)
        self.active.add(reservation)
        reservation.upstream = self.reservations.upstream_state(reservation.address)
        self._assign(reservation, reservation.granted_at)

    def _assign(self, reservation: Reservation, now: float) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if waiter.is_waiting:
                waiter.admit(reservation)
                return
        reservation.idle_since = now
        self._idle.append(reservation)

    def _request_reservations(self) -> None:
        while len(self._pending) < min(len(self._waiters), MAX_PENDING_RESERVATIONS):
            waiting = self._waiters[len(self._pending)].request
            # The router records this method and path if the reservation isn't granted.
            path = waiting.function_path[:MAX_PATH_CHARS]
            http = {"method": waiting.method, "path": path, "query": "", "headers": []}
            call = request(self._key.function, b"", deadline=waiting.max_wait_s)
            call = call.replace(
                visit=True, upload=True, stream=WINDOW_BYTES, http=http, **self._key._asdict()
            )
            reservation = Reservation(call, self)
            self._pending[reservation] = None
            reservation.task = asyncio.create_task(self._run(reservation))

    async def _run(self, reservation: Reservation) -> None:
        error: CallError | None = None
        try:
            await reservation.run(self.reservations.router)
        except CallError as failure:
            error = failure
        except (ValueError, TypeError) as failure:
            error = ProtocolError(
                f"the replica's reply to a reservation request is invalid: {failure!r}"
            )
        finally:
            reservation.is_ended = True
            self.active.discard(reservation)
            was_granted = reservation not in self._pending
            self._pending.pop(reservation, None)
        if error is None:
            return
        if was_granted:
            if error.code == FunctionTimeout.code:  # the replica's drain timeout has passed
                reservation.abort_connection()
            await reservation.abort_if_unreachable()
            return
        if error.code in REPLICA_LOST_CODES:
            await asyncio.sleep(RETRY_DELAY_S)
            self._request_reservations()
        else:
            self._reject_oldest(Error(**error.fields()))

    def _reject_oldest(self, error: Error) -> None:
        while self._waiters:
            waiter = self._waiters.popleft()
            if waiter.is_waiting:
                waiter.reject(error)
                break
        self._request_reservations()

    def on_tick(self, now: float) -> bool:
        """End idle reservations that have timed out. Return whether the pool is still in use."""
        # Without a router no reservation can be granted, so the existing ones must last through a
        # failover.
        idle_timeout_s = (
            IDLE_TIMEOUT_S if self.reservations.router.is_attached else ROUTERLESS_IDLE_TIMEOUT_S
        )
        idle_reservations = [
            reservation
            for reservation in self._idle
            if now < reservation.idle_since + idle_timeout_s
        ]
        for reservation in self._idle:
            if now >= reservation.idle_since + idle_timeout_s:
                reservation.end()
        self._idle = idle_reservations
        has_expired = any(
            [  # noqa: C419
                now > reservation.granted_at + MAX_RESERVATION_AGE_S for reservation in self.active
            ]
        )
        if (
            has_expired
            and self._key.credential
            and (self._key_check_task is None or self._key_check_task.done())
        ):
            self._key_check_task = asyncio.create_task(self._check_key())
        return bool(idle_reservations or self._waiters or self._pending or self.active)

    async def _check_key(self) -> None:
        """Abort long-running requests, such as WebSockets, if their key has been revoked."""
        with contextlib.suppress(CallError):
            router = self.reservations.router
            reply = await router.query(
                "function", function=self._key.function, credential=self._key.credential
            )
            if reply.get("code") == Unauthorized.code:
                for reservation in [*self.active]:
                    reservation.abort_connection()
        await asyncio.sleep(MAX_RESERVATION_AGE_S)


class Reservations:
    """All reservation pools of this process."""

    def __init__(self, router: LoopTransport, *, is_on_swarm: bool = False) -> None:
        self.router = router
        self.is_on_swarm = is_on_swarm
        self._pools: dict[tuple[str, str, str, bool, str], ReservationPool] = {}
        # Tokens missing from each function's sample bucket.
        self._samples_taken: dict[str, int] = {}
        self._upstreams: dict[tuple[str, int], UpstreamState] = {}
        self._is_ticking = False

    def pool_for(self, key: tuple[str, str, str, bool, str]) -> ReservationPool:
        """Return the pool for the fields of a `PoolKey`. A plain tuple is faster to create.

        Unused pools are discarded, so keep the reference only for the duration of a request.
        """
        if (pool := self._pools.get(key)) is None:
            pool = self._pools[key] = ReservationPool(self, PoolKey(*key))
            if not self._is_ticking:
                self._is_ticking = True
                asyncio.get_running_loop().call_later(IDLE_TIMEOUT_S, self._tick)
        return pool

    def upstream_state(self, address: UpstreamAddress) -> UpstreamState:
        return self._upstreams.setdefault((address.host, address.port), UpstreamState())

    def take_sample(self, function: str) -> bool:
        """Return whether an ordinary request to the function may get a record."""
        taken = self._samples_taken.get(function, 0)
        if taken >= SAMPLE_BURST:
            return False
        self._samples_taken[function] = taken + 1
        return True

    def report(self) -> None:
        """Send the router the request stats of all active reservations. Call this once a second."""
        self._samples_taken = {
            function: taken - SAMPLES_PER_REPORT
            for function, taken in self._samples_taken.items()
            if taken > SAMPLES_PER_REPORT
        }
        reservations = self._active_reservations()
        for reservation in reservations:
            reservation.report()
        self._forget_unused_upstreams({reservation.upstream for reservation in reservations})
        for upstream in self._upstreams.values():
            upstream.slowest_ms = 0

    def _forget_unused_upstreams(self, reserved: set[UpstreamState]) -> None:
        self._upstreams = {
            address: upstream
            for address, upstream in self._upstreams.items()
            if upstream in reserved or upstream.pending
        }

    async def close(self) -> None:
        """Return all slots to the router."""
        for reservation in self._active_reservations():
            reservation.end()
        if tasks := [
            reservation.task
            for reservation in self._active_reservations()
            if reservation.task is not None
        ]:
            await asyncio.wait(tasks, timeout=CLOSE_TIMEOUT_S)

    def _active_reservations(self) -> list[Reservation]:
        return [reservation for pool in self._pools.values() for reservation in pool.active]

    def _tick(self) -> None:
        now = time.monotonic()
        self._pools = {key: pool for key, pool in self._pools.items() if pool.on_tick(now)}
        if self._pools:
            asyncio.get_running_loop().call_later(IDLE_TIMEOUT_S, self._tick)
        else:
            self._is_ticking = False
