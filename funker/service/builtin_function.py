"""Serves a built-in function, such as `funker.fleet`, from inside a controller process.

Clients call it through the router, like any function. `builtin_session` is the pure state machine.
This module adds the connection, the timers, and a task for each call.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import secrets
import socket
import traceback
from collections.abc import Awaitable, Callable, Iterable

import zmq

from funker.client.call_encoding import encode_value
from funker.client.transport.event_loop import LoopWatcher
from funker.protocol.connection import Connection
from funker.protocol.errors import CallError, FunkerError
from funker.protocol.heartbeat import Connected
from funker.protocol.key_files import Keys
from funker.protocol.messages import MAX_BODY, Call, Error, Result
from funker.service.builtin_request import text_error
from funker.service.builtin_session import (
    Action,
    BuiltinFunctionSession,
    CancelHandler,
    Redial,
    StartHandler,
)
from funker.spec.parse.values import SpecError
from funker.util.elision import elide_middle

log = logging.getLogger(__name__)

#: Handles a call, and returns a JSON value, bytes or a `Result`. A `CallError` reaches the caller
#: with its own code, and any other exception as `function_error`. The handler's task is cancelled
#: if the call is cancelled or times out.
Handler = Callable[[Call], Awaitable[object]]


class BuiltinFunction:
    """Serves one function from the running event loop, over its own connection."""

    def __init__(
        self,
        function: str,
        handler: Handler,
        *,
        router: str,
        keys: Keys | None,
        slots: int,
        max_body: int = MAX_BODY,
    ) -> None:
        """`router` is "host:port" or a ZeroMQ endpoint, `slots` limits concurrent calls.

        Raises `FunkerError` for an invalid address.
        """
        self._function = function
        self._handler = handler
        self._session = BuiltinFunctionSession(
            function,
            replica=socket.gethostname(),
            session=secrets.token_hex(16),
            slots=slots,
            max_body=max_body,
        )
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[str, asyncio.Task[Result | Error]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._last_warning = ""
        self._done = asyncio.Event()
        self._closed = False
        # The routing id must be unguessable: any peer that knew it could impersonate the function.
        name = b"R" + secrets.token_hex(8).encode()
        self._connection = Connection(router, name=name, keys=keys, immediate=True)
        self._connection.watch(LoopWatcher(self._read))

    async def close(self, timeout_s: float) -> None:
        """Drain: accept no new calls, and wait up to `timeout_s` for the running ones to finish."""
        self._process(self._session.close(self._loop.time()))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._done.wait()
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks.values():
            task.cancel()
        self._connection.close(linger=0)

    def _read(self, sock: zmq.Socket[bytes]) -> None:
        changes = self._connection.changes() if sock is self._connection.monitor else []
        self._warn_once(self._connection.refusal)
        # Handle messages from the previous connection first.
        self._process([])
        if Connected() in changes:
            self._process(self._session.connected(self._loop.time()))

    def _process(self, actions: Iterable[Action]) -> None:
        """Execute actions, handle pending messages, and schedule the timer.

        Messages are polled here because ZeroMQ's edge-triggered descriptor doesn't signal those
        that arrive during a send.
        """
        self._execute(actions)
        while self._connection.is_readable():
            for message in self._connection.messages():
                if isinstance(message, Error):
                    self._warn_once(message.message)
                self._execute(self._session.on_message(message, self._loop.time()))
        if self._session.is_done:
            self._done.set()
        # An earlier timer can stay: firing too early is harmless.
        due = min(self._session.due(), self._connection.dial_at)
        if due < (self._timer.when() if self._timer is not None else float("inf")):
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_at(due, self._on_time)

    def _execute(self, actions: Iterable[Action]) -> None:
        for action in actions:
            match action:
                case StartHandler(call):
                    task = self._tasks[call.id] = self._loop.create_task(self._outcome(call))
                    task.add_done_callback(functools.partial(self._on_task_done, call.id))
                case CancelHandler(id):
                    self._tasks[id].cancel()
                case Redial():
                    self._connection.redial()
                case message:
                    if not self._connection.send(message):
                        self._session.disconnected()

    def _on_time(self) -> None:
        self._timer = None
        now = self._loop.time()
        if now >= self._connection.dial_at:
            self._connection.redial()
        self._process(self._session.on_time(now))

    def _on_task_done(self, id: str, task: asyncio.Task[Result | Error]) -> None:
        del self._tasks[id]
        if self._closed:
            return
        cancelled = Error(id=id, code="cancelled", message="the caller cancelled it")
        outcome = cancelled if task.cancelled() else task.result()
        self._process(self._session.on_handler_done(id, outcome, self._loop.time()))

    async def _outcome(self, call: Call) -> Result | Error:
        limits = [ms / 1000 for ms in (call.timeout_ms, call.deadline_ms) if ms is not None]
        try:
            async with asyncio.timeout(min(limits, default=None)) as timeout:
                value = await self._handler(call)
                if isinstance(value, Result):
                    return value.replace(id=call.id)
                content_type, body = encode_value(value)
        except CallError as error:
            # A name from the request could make the message too large to send.
            texts = {name: elide_middle(getattr(error, name)) for name in ("message", "function")}
            return Error(**error.fields() | texts | {"id": call.id, "retry_safe": False})
        except Exception as error:
            if isinstance(error, TimeoutError) and timeout.expired():
                message = f"the call exceeded its time limit of {min(limits):g} s"
                return Error(id=call.id, code="deadline_exceeded", message=message)
            cause = text_error(call, error) or error
            is_bug = not isinstance(cause, FunkerError)
            if is_bug:
                log.exception("%s: a call has failed", self._function)
            return Error(
                id=call.id,
                code="function_error",
                message=str(cause),
                hint=getattr(cause, "hint", ""),
                exception_type=type(cause).__name__,
                invalid_arguments=_is_callers_error(cause),
                traceback=traceback.format_exc() if is_bug else "",
            )
        return Result(id=call.id, content_type=content_type, body=body)

    def _warn_once(self, reason: str) -> None:
        if reason and reason != self._last_warning:
            log.warning("%s isn't served: %s", self._function, reason)
        self._last_warning = reason or self._last_warning


def _is_callers_error(error: Exception) -> bool:
    """Whether the request was invalid: a usage error, or one marked `is_callers_error`."""
    is_usage_error = isinstance(error, FunkerError) and error.exit_code == SpecError.exit_code
    return is_usage_error or getattr(error, "is_callers_error", False)
