"""Makes a gateway's calls: feeds events to `LeaseSession`, and executes its actions."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import secrets
import time
from collections.abc import Coroutine
from typing import Any

from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.leased.connection import ReplicaConnection
from funker.gateway.leased.leases import TICK_INTERVAL_S
from funker.gateway.leased.session import (
    Abort,
    Action,
    Admit,
    CancelAtRouter,
    EndCall,
    LeaseSession,
    Report,
    RequestLease,
    Route,
    SendToReplica,
)
from funker.protocol.errors import CallError, PayloadTooLarge
from funker.protocol.messages import MAX_BODY, Call, Error, Message, Result
from funker.service.tls_listener import TlsListener
from funker.telemetry.leased_calls import LeaseTerms

log = logging.getLogger(__name__)


class LeasedCaller:
    """`router_address` is where `router` is connected. `max_body` limits results, in bytes."""

    def __init__(self, router: LoopTransport, *, router_address: str, max_body: int) -> None:
        self._router = router
        self._router_address = router_address
        self._loop = asyncio.get_running_loop()
        self._session = LeaseSession(
            new_lease_id=lambda: secrets.token_hex(16),
            max_answer=0 if max_body == MAX_BODY else max_body,
        )
        # What the coroutine of each call that a replica has is waiting for, by id.
        self._waiters: dict[str, asyncio.Future[Result | Route]] = {}
        self._connections: dict[int, ReplicaConnection] = {}
        self._peers = itertools.count()
        #: Opened for the first lease.
        self._listener: TlsListener | None = None
        self._listener_lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._timer: asyncio.TimerHandle | None = None

    async def begin(self, call: Call) -> Result | Error | AsyncStreamReader:
        """Like `LoopTransport.begin_routed`, for a call that `may_use_lease`."""
        step: SendToReplica | Route | Result = self._session.on_submitted(call, time.monotonic())
        if isinstance(step, SendToReplica):
            waiter = self._send(call.id, step)
            try:
                step = await waiter
            except asyncio.CancelledError:
                if not waiter.cancelled():
                    self._discard(waiter.result())
                raise
        outcome: Result | Error | AsyncStreamReader
        if isinstance(step, Route):
            outcome = await self._router.begin_routed(step.call, waits=step.waits)
        else:
            outcome = step
        has_router = self._router.is_attached
        request = self._session.on_outcome(call, outcome, time.monotonic(), has_router=has_router)
        if request is not None:
            self._execute([request])
        if self._timer is None:
            self._schedule_tick()
        return outcome

    def _send(self, id: str, send: SendToReplica) -> asyncio.Future[Result | Route]:
        waiter = self._waiters[id] = self._loop.create_future()
        try:
            self._connections[send.peer].send(send.message)
        except PayloadTooLarge:
            self._wake(id, self._session.on_unsendable(send.peer, id))
        return waiter

    def _wake(self, id: str, step: Result | Route) -> None:
        waiter = self._waiters.pop(id)
        if waiter.cancelled():
            self._discard(step)
        else:
            waiter.set_result(step)

    def _discard(self, step: Result | Route) -> None:
        """Handle the next step of a call whose client has disconnected."""
        if isinstance(step, Route):
            self._execute(self._session.on_abandoned(step))

    def on_connected(self, connection: ReplicaConnection) -> None:
        self._connections[connection.peer] = connection

    def on_message(self, peer: int, message: Message) -> None:
        self._execute(self._session.on_message(peer, message, time.monotonic()))

    def on_disconnected(self, peer: int) -> None:
        self._connections.pop(peer, None)
        self._execute(self._session.on_disconnected(peer, time.monotonic()))

    def _on_tick(self) -> None:
        self._timer = None
        self._execute(self._session.on_tick(time.monotonic(), has_router=self._router.is_attached))
        self._schedule_tick()

    def _schedule_tick(self) -> None:
        if not self._session.is_idle:
            self._timer = self._loop.call_later(TICK_INTERVAL_S, self._on_tick)

    def _execute(self, actions: list[Action]) -> None:
        for action in actions:
            match action:
                case EndCall():
                    self._wake(action.result.id, action.result)
                case Route(call):
                    self._wake(call.id, action)
                case SendToReplica(peer, message):
                    self._connections[peer].send(message)
                case CancelAtRouter(call):
                    task = self._start(self._router.begin_routed(call, waits=True))
                    self._loop.call_soon(task.cancel)  # after the task has submitted the call
                case RequestLease():
                    self._start(self._request_lease(action))
                case Report(served):
                    self._router.report(served)
                case Admit(peer):
                    self._connections[peer].admit()
                case Abort(peer):
                    self._connections[peer].transport.abort()

    async def _request_lease(self, request: RequestLease) -> None:
        if (listener := await self._listen()) is None:
            return
        with contextlib.suppress(CallError):  # the unanswered request expires
            fields = await self._router.request_lease(
                request.id,
                request.function,
                credential=request.credential,
                access_tag=request.access_tag,
                endpoint=str(listener.endpoint),
            )
            self._session.on_lease_reply(request.id, LeaseTerms.from_reply(fields))

    async def _listen(self) -> TlsListener | None:
        async with self._listener_lock:
            try:
                self._listener = self._listener or await TlsListener.open(
                    self._router_address, lambda: ReplicaConnection(self, next(self._peers))
                )
            except OSError as error:
                log.warning("all calls go through the router: can't listen for replicas: %s", error)
        return self._listener

    def _start(self, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def close(self) -> None:
        """Report the remaining calls, and close all connections."""
        self._execute(self._session.on_shutdown(time.monotonic()))
        for pending in (*self._tasks, self._timer):
            if pending is not None:
                pending.cancel()
        for connection in [*self._connections.values()]:
            connection.transport.close()
        if self._listener is not None:
            self._listener.close()
