"""Calls from coroutines, over one connection for each event loop.

`router_session` decides, as for calls from threads. Without a router, a thread makes each call
directly.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import math
import os
import threading
import time
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Iterable
from typing import Any, ClassVar, Self

import zmq

from funker.client.caller_settings import max_body, router_address, router_wait, way
from funker.client.transport import pool
from funker.client.transport.absent_router import call_to_wait
from funker.client.transport.async_stream_reader import LoopAnswerReader
from funker.client.transport.base import NEWS_S, json_value
from funker.client.transport.direct_call import Tick
from funker.client.transport.fallback import call_for_replicas, call_for_router, explained
from funker.client.transport.pending import WaitingRoom
from funker.client.transport.router_session import (
    ROUTER_WAIT_S,
    Asked,
    BodyRead,
    CancelAsked,
    Event,
    Left,
    Noted,
    Reported,
    Settled,
    Submitted,
)
from funker.client.transport.stream_reader import AnswerReader, Outcome
from funker.client.transport.threaded import SessionConnection
from funker.client.transport.upload import pieces
from funker.protocol.errors import CallError, FunkerError, RouterUnavailable
from funker.protocol.key_files import Keys, client_keys
from funker.protocol.messages import Call, Cancel, Error, Query, Reply, Result, Served
from funker.protocol.status import Fact, RouterStatus

#: Seconds between two results of `statuses`, at least.
STATUS_S = 1.0

#: The body of an upload. A thread reads iterables that aren't asynchronous.
Chunks = Iterable[bytes] | AsyncIterable[bytes]


class LoopTransport:
    """A connection to a router, for the event loop in which it is made.

    `router` is "host:port" or a ZeroMQ endpoint. By default the environment and the key file name
    the router and the keys. Raises `RouterUnavailable` if no router is known, `FunkerError` for an
    invalid address, and `Unauthorized` for an invalid key file.
    """

    #: Seconds that a call waits for a router, unless FUNKER_ROUTER_WAIT is set.
    wait_s: ClassVar[float] = ROUTER_WAIT_S

    def __init__(self, router: str = "", *, keys: Keys | None = None) -> None:
        environ = {**os.environ, "FUNKER_ROUTER": router} if router else os.environ
        self._loop = asyncio.get_running_loop()
        self._room = WaitingRoom(self._on, reader=LoopAnswerReader)
        self._numbers = itertools.count(1)
        # When the session must see the time, and the timer for it.
        self._due = math.inf
        self._timer: asyncio.Handle | None = None
        #: Closes the transport with the event loop. Kept here, because garbage would be closed now.
        self.end: AsyncGenerator[None] | None = None
        if not (address := router_address(environ)):
            raise RouterUnavailable("no router is known here", hint="Set FUNKER_ROUTER.")
        self._address = address
        self._session = SessionConnection(
            address,
            keys=keys or client_keys(environ),
            max_body=max_body(),
            wait_s=router_wait(environ, self.wait_s),
            room=self._room,
        )
        self._session.connection.watch(LoopWatcher(self._on))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def run(self, call: Call) -> Result | Error:
        """Make a call and wait for its outcome. Cancelling the task cancels the call.

        Raises `PayloadTooLarge` if the header is too large.
        """
        outcome = await self.begin(call)
        assert not isinstance(outcome, LoopAnswerReader)
        return outcome

    async def begin(
        self, call: Call, *, body: Chunks | None = None
    ) -> Result | Error | LoopAnswerReader:
        """Make a call and wait for its outcome, or for the first part of a streamed answer.

        `body` is the body of a call with `upload`, which needs a router.
        """
        started = time.monotonic()
        outcome = await self.begin_routed(call, body=body)
        if isinstance(outcome, LoopAnswerReader):
            return outcome
        spent_s = time.monotonic() - started
        if (rest := call_to_wait(call, outcome, spent_s, router=self._address)) is not None:
            return await self.begin_routed(rest, body=body, waits=True)
        if body is not None:
            return outcome
        if (rest := call_for_replicas(call, outcome, spent_s)) is None:
            return outcome
        direct = await run_directly(rest)
        if (rest := call_for_router(call, direct, time.monotonic() - started)) is None:
            return explained(direct, outcome)
        return await self.begin_routed(rest, waits=True)

    async def run_routed(self, call: Call, *, waits: bool = False) -> Result | Error:
        """As `run`, but only through the router, which checks what the caller may call."""
        outcome = await self.begin_routed(call, waits=waits)
        assert not isinstance(outcome, LoopAnswerReader)
        return outcome

    async def begin_routed(
        self, call: Call, *, body: Chunks | None = None, waits: bool = False
    ) -> Result | Error | LoopAnswerReader:
        """As `begin`, but only through the router. An exception from `body` is raised here."""
        id = call.id
        pump = None
        if body is not None:
            pump = _LoopBodyPump(
                body,
                give=lambda data, last: self._on(BodyRead(id, data, last)),
                give_up=lambda: self._on(CancelAsked(id)),
            )
        try:
            outcome: Result | Error | LoopAnswerReader
            outcome = await self._outcome(id, Submitted(call, waits), pump)
        except asyncio.CancelledError:
            self.cancel(id)
            raise
        if pump is not None and pump.error is not None:
            raise pump.error
        return outcome

    def cancel(self, id: str) -> None:
        self._on(CancelAsked(id))

    def report(self, served: Served | Cancel) -> None:
        """See `Reported`."""
        self._on(Reported(served))

    def settle(self, id: str) -> None:
        """Acknowledge the outcome of a call with `keep_ms`, which the router may then forget."""
        self._on(Settled(id))

    def noted(self, routers: Iterable[str]) -> None:
        """Allow the router with this epoch to get calls with `keep_ms`: the successor of this
        process will know that the router may have all open ones."""
        for epoch in routers:
            self._on(Noted(epoch))

    def leave(self, id: str) -> bool:
        """Leave a call with `keep_ms` to another process. Cancels the coroutine that waits, but not
        the call. Returns False if the call isn't open here."""
        if not isinstance(waiter := self._room.leave(id), _LoopWaiter):
            return False
        self._on(Left(id))
        return waiter.future.cancel()

    @property
    def routers(self) -> dict[str, int]:
        """The current router, in the form of `Call.routers`."""
        return self._session.routers

    @property
    def standing(self) -> dict[str, int]:
        """The earlier name of `routers`, for released programs."""
        return self.routers

    async def query(
        self, what: str, *, function: str = "", id: str = "", limit: int = 0, credential: str = ""
    ) -> Any:
        """Ask the router for a JSON value. See `RouterQueries.query`.

        With a gateway's `credential`, the answer has what the owner of this token may see.
        """
        query = Query(
            number=0, what=what, function=function, id=id, limit=limit, credential=credential
        )
        return json_value(await self._ask(query))

    async def report_facts(self, facts: Iterable[Fact]) -> None:
        """Tell the router what has stopped in the jobs' process, or that all is well."""
        text = json.dumps([each.to_json() for each in facts])
        await self._ask(Query(number=0, what="controller", facts=text))

    async def news(self, what: str, *, function: str = "", limit: int = 0) -> AsyncIterator[Any]:
        """Yield the router's answer now and after each change. See `RouterQueries.news`."""
        wait_ms = round(NEWS_S * 1000)
        query = Query(number=0, what=what, function=function, limit=limit, wait_ms=wait_ms)
        while True:
            reply = await self._ask(query)
            query = query.replace(seen=reply.version)
            yield json_value(reply)

    async def statuses(self) -> AsyncIterator[RouterStatus]:
        """Yield the router's status now and after changes, at most every `STATUS_S`.

        Goes on with the next router, and ends when the transport is closed.
        """
        while not self.is_closed:
            with contextlib.suppress(CallError):  # go on with the next router
                async for status in self.news("status"):
                    yield RouterStatus.from_json(status)
                    await asyncio.sleep(STATUS_S)
            await asyncio.sleep(STATUS_S)

    @property
    def is_attached(self) -> bool:
        """Whether a router answers at present."""
        return self._session.is_attached

    @property
    def is_closed(self) -> bool:
        """Whether the transport was closed, or broke because the system ran out of descriptors."""
        return self._room.closed is not None

    def close(self) -> None:
        """Flush and close. Open calls end as `router_unavailable`."""
        self._end("the connection was closed")

    async def _ask(self, query: Query) -> Reply:
        number = next(self._numbers)
        reply = await self._outcome(number, Asked(query.replace(number=number)))
        if isinstance(reply, Error):
            raise reply.exception()
        assert isinstance(reply, Reply)
        return reply

    async def _outcome(
        self, key: str | int, event: Event, pump: _LoopBodyPump | None = None
    ) -> Any:
        """Return what ends a call or question, or the reader of a streamed answer."""
        waiter = _LoopWaiter(self._loop)
        if (closed := self._room.enter(key, waiter, pump)) is not None:
            return closed
        try:
            self._on(event)
            return await waiter.future
        finally:
            self._room.leave(key)

    def _on(self, source: Event | zmq.Socket[bytes]) -> None:
        """Handle an event, or everything that arrived on a socket."""
        if self._room.closed is not None:
            return
        session = self._session
        connection = self._session.connection
        try:
            session.on(session.read(source) if isinstance(source, zmq.Socket) else [source])
            while connection.is_readable():
                session.on(session.read(connection.dealer))
        except (OSError, zmq.ZMQError, FunkerError) as error:  # too many open files, for example
            self._end(f"the connection can't be kept: {error}")
            return
        # Keep an earlier timer: it only looks at the clock.
        due = self._loop.time() + session.wait_s()
        if due < self._due:
            if self._timer is not None:
                self._timer.cancel()
            self._due, self._timer = due, self._loop.call_at(due, self._on_time)

    def _on_time(self) -> None:
        self._due = math.inf
        self._timer = None
        self._on(Tick())

    def _end(self, why: str) -> None:
        if self.is_closed:
            return
        closed = Error(**RouterUnavailable(why).fields())
        if self._timer is not None:
            self._timer.cancel()
        if self._loop.is_closed():  # no coroutine waits any more
            self._room.closed = closed
        else:
            self._room.close(closed)
        self._session.close()


class LoopWatcher:
    """Has the event loop call `on_readable` with each socket that has messages.

    The descriptor of a ZeroMQ socket becomes readable once for all waiting messages, and then only
    after a read has found none. So `on_readable` must read all messages, and check again after
    sending (`Connection.is_readable`).
    """

    def __init__(self, on_readable: Callable[[zmq.Socket[bytes]], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_readable = on_readable

    def register(self, socket: zmq.Socket[bytes], _flags: int, /) -> None:
        self._loop.add_reader(socket, self._look, socket)
        self._loop.call_soon(self._look, socket)

    def unregister(self, socket: zmq.Socket[bytes], /) -> None:
        self._loop.remove_reader(socket)

    def _look(self, socket: zmq.Socket[bytes]) -> None:
        if not socket.closed:
            self._on_readable(socket)


class _LoopWaiter:
    __slots__ = ("future",)

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.future: asyncio.Future[Outcome | AnswerReader] = loop.create_future()

    def end(self, outcome: Outcome | AnswerReader) -> None:
        if not self.future.done():  # else the coroutine was cancelled
            self.future.set_result(outcome)


class _LoopBodyPump:
    """As `BodyPump`, in a task."""

    def __init__(
        self, chunks: Chunks, *, give: Callable[[bytes, bool], None], give_up: Callable[[], None]
    ) -> None:
        self.error: Exception | None = None
        self._chunks = chunks
        self._give = give
        self._give_up = give_up
        self._rooms: asyncio.Queue[int] = asyncio.Queue()
        self._task = asyncio.get_running_loop().create_task(self._run())

    def admit(self, room: int) -> None:
        self._rooms.put_nowait(room)

    def stop(self) -> None:
        self._task.cancel()

    async def _run(self) -> None:
        room = await self._rooms.get()
        at = 0
        chunks = self._chunks
        try:
            async for chunk in chunks if isinstance(chunks, AsyncIterable) else _read(chunks):
                for data in pieces([chunk]):
                    while at >= room:
                        room = await self._rooms.get()
                    self._give(data, False)
                    at += len(data)
            self._give(b"", True)
        except Exception as error:  # noqa: BLE001 - the call raises it
            self.error = error
            self._give_up()


async def empty_until(end: asyncio.Event) -> AsyncIterator[bytes]:
    """Be the body of a call that has to stay open until `end`."""
    await end.wait()
    yield b""


async def _read(chunks: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Read an iterable that may block."""
    found = iter(chunks)
    while (chunk := await asyncio.to_thread(next, found, None)) is not None:
        yield chunk


async def run_directly(
    call: Call, address: str = "", *, body: Chunks | None = None
) -> Result | Error:
    """Make a call to the function's replicas, or to the replica at `address`, in a thread."""
    cancel = threading.Event()
    running = pool.threads().submit(
        pool.direct(address).begin,
        call,
        body=None if body is None else (),
        cancel=cancel,
    )
    try:
        return await asyncio.wrap_future(running)
    except asyncio.CancelledError:
        cancel.set()
        raise


#: An event loop, and the settings that choose the way of its calls.
_Key = tuple[asyncio.AbstractEventLoop, tuple[object, ...]]
# The transport of each event loop. None: calls go directly.
_transports: dict[_Key, LoopTransport | None] = {}


async def run(call: Call) -> Result | Error:
    """Make a call over the running event loop's own connection."""
    outcome = await begin(call)
    assert not isinstance(outcome, LoopAnswerReader)
    return outcome


async def begin(call: Call, *, body: Chunks | None = None) -> Result | Error | LoopAnswerReader:
    """As `run`, or wait for the first part of a streamed answer.

    `body` is the body of a call with `upload`.
    """
    key = (asyncio.get_running_loop(), way(os.environ))
    if key not in _transports:
        for old in [old for old in _transports if old[0].is_closed()]:
            _close(old)  # the loop was closed without ending its generators
        made = _transports[key] = LoopTransport() if router_address(os.environ) else None
        if made is not None:
            made.end = _close_with_the_loop(key)
            await anext(made.end)
    found = _transports[key]
    return await (run_directly if found is None else found.begin)(call, body=body)


async def _close_with_the_loop(key: _Key) -> AsyncGenerator[None]:
    """Close the transport with its event loop, which ends its asynchronous generators."""
    try:
        yield
    finally:
        _close(key)


def _close(key: _Key) -> None:
    if (made := _transports.pop(key, None)) is not None:
        made.close()
