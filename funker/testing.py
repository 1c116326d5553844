"""Replaces functions with plain callables, for tests of programs that call functions.

    with funker.testing.functions(add=lambda x, y: x + y) as calls:
        assert funker.call("add", x=1, y=2) == 3
    assert calls == [("add", {"x": 1, "y": 2})]

Arguments and answers are encoded as for a real function, so a value that works in a test also works
in production. If the callable raises an exception, the caller gets a `FunctionError`. Callables run
in the caller's thread, without a timeout. To test other failures, pass an error instead:

    with funker.testing.functions(add=funker.FunctionTimeout("add ran longer than 5s")):
        ...
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple
from unittest import mock

from funker.function_names import choose
from funker.rpc import loop_transport, running_call, shared_transports
from funker.rpc.call_encoding import decode_value, encode_value
from funker.rpc.errors import CallError, FunctionError, FunkerError
from funker.rpc.messages import JSON, PAUSE, Call, Error, Result
from funker_runtime.handlers import durable_steps
from funker_runtime.handlers.handler import invoke
from funker_runtime.handlers.loader import prepared

#: Answers the calls of a function, or is the error in which all its calls end.
Handler = Callable[..., Any] | CallError


@contextlib.contextmanager
def functions(
    handlers: Mapping[str, Handler] | None = None, /, **more: Handler
) -> Iterator[list[tuple[str, Any]]]:
    """Replace all functions for the calls of this process, within a `with` statement.

    `handlers` is for names that can't be keywords, such as `my-job`. Yields a list of all calls so
    far: the name of the function, and its arguments.
    """
    double = Functions({**(handlers or {}), **more})

    async def run(call: Call, *_: str, body: Iterable[bytes] | None = None) -> Result | Error:
        return await asyncio.to_thread(double.begin, call, body=body)

    with (
        mock.patch.object(shared_transports, "transport", return_value=double),
        mock.patch.multiple(loop_transport, run=run, begin=run, run_directly=run),
    ):
        yield double.calls


class JobRun(NamedTuple):
    """What a tested job has returned, and the answers of its steps, sleeps and waits by name."""

    value: Any
    steps: dict[str, Any]


def job(
    handler: Callable[..., Any],
    /,
    *,
    answers: Mapping[str, Any] | None = None,
    retries: int = 0,
    **arguments: Any,
) -> JobRun:
    """Run a handler with steps as a job does, but without waiting.

        run = funker.testing.job(handle, order=17, answers={"approved": True})
        assert run.steps["charge"] == "pay_17"

    The handler starts again from the top after each step of its main line, as after a crash. So a
    test finds code that takes another way then. Waits without one of the `answers` time out.
    """
    from funker.jobs import step_requests, steps
    from funker.jobs.store import NewJob, Store

    now = time.time()

    def ask(fields: Mapping[str, Any], **_: float) -> Any:
        kind = getattr(step_requests, fields["do"].title())
        request = kind(**{name: value for name, value in fields.items() if name != "do"})
        try:
            with store.transaction():
                return request.apply(store, running, now)
        except FunkerError as error:
            raise FunctionError(error.message, hint=error.hint) from None

    with (
        tempfile.TemporaryDirectory() as place,
        contextlib.closing(Store(f"{place}/jobs.db")) as store,
        mock.patch.object(durable_steps, "ask", ask),
        contextlib.ExitStack() as cleanup,
    ):
        cleanup.callback(running_call.begin, {})
        (running,) = store.begin(store.add([NewJob("test", retries=retries)], now), now, {})
        for name, value in (answers or {}).items():
            ask({"do": "answer", "id": running.id, "name": name, "value": value})
        # A call without time pauses before its second step.
        call = {"content_type": JSON, "job": running.id, "timeout_ms": 1e-9}
        while True:
            head, body = invoke(prepared(handler), call, encode_value(arguments)[1])
            result = Result(id=running.id, content_type=head["content_type"], body=body)
            if result.content_type != PAUSE:
                break
            now = steps.after_call(store, running, result, now).due_at
        taken = [each for each in steps.of_job(store, running.id) if each.kind]
    values = {
        each.name: decode_value(each.answer_type, each.answer) for each in taken if each.answer
    }
    return JobRun(decode_value(result.content_type, body), values)


class Functions:
    """A `Transport` to callables in this process. Thread-safe."""

    def __init__(self, handlers: Mapping[str, Handler]) -> None:
        self._handlers = handlers
        #: The name and the arguments of each call.
        self.calls: list[tuple[str, Any]] = []

    def run(self, call: Call, *, cancel: threading.Event | None = None) -> Result | Error:  # noqa: ARG002
        """Make the call in this thread. `cancel` has no effect."""
        try:
            name = choose(call.function, dict.fromkeys(self._handlers, ""))
            head, body = self._answer(name, call)
        except CallError as error:
            return Error(**{**error.fields(), "id": call.id})
        head.pop("http", None)
        return Result(id=call.id, **head, replica=f"{name}.1", body=body)

    def begin(
        self,
        call: Call,
        *,
        body: Iterable[bytes] | None = None,
        cancel: threading.Event | None = None,
    ) -> Result | Error:
        """As `run`. A large body is read first."""
        return self.run(call if body is None else call.replace(body=b"".join(body)), cancel=cancel)

    def _answer(self, name: str, call: Call) -> tuple[dict[str, Any], bytes]:
        """Return the fields and the body of the answer. Raises a `CallError`."""
        given = decode_value(call.content_type, call.body or b"")
        self.calls.append((name, given))
        handler = self._handlers[name]
        if isinstance(handler, CallError):
            raise handler
        try:
            told = {"content_type": call.content_type}
            return invoke(prepared(_finishing(handler)), told, call.body or b"")
        except Exception as error:
            kind = type(error).__name__
            raise FunctionError(
                f"{kind}: {error}",
                function=name,
                exception_type=kind,
                traceback="".join(traceback.format_exception(error)),
            ) from error


def _finishing(handler: Callable[..., Any]) -> Callable[..., Any]:
    """Return the handler, which then waits for its own coroutines."""

    @functools.wraps(handler)
    def finished(*values: Any, **named: Any) -> Any:
        value = handler(*values, **named)
        if inspect.isawaitable(value):
            with ThreadPoolExecutor(1) as thread:  # the caller's thread may have an event loop
                return thread.submit(asyncio.run, _awaited(value)).result()
        return value

    return finished


async def _awaited(value: Any) -> Any:
    return await value
