"""`isolation: none`, worker side: the long-lived process that runs all calls.

    worker → main   {"loaded": {"slots", "alone", "sequential"}} | {"failed": …}
    main → worker   {"slot", "call": {…header}} + body     {"slot", "stop": id}     {"end": true}
    worker → main   {"slot", "heard": id}, which acknowledges a stop
                    {"slot", "answer" | "oversized" | "error" | "stopped"} + body, as in `worker`
                    {"slot", "printed": 1 or 2, "id"} + text, if there are several slots
                    {"health": {"failures", "problem"}}, from a web server's health check
                    {"url_statuses": […]}, from a deploy's URL check

"alone" means that the process holds a port, so its successor can't run alongside it. "sequential"
means that it takes batches (`call_batch`), and that `STOP_SIGNAL` must follow a stop message.

The handler determines how calls run:

SequentialRunner  one slot: in the main thread, where a signal can interrupt even a sleeping call
ThreadRunner      several slots, or an HTTP server: one thread per call
AsyncRunner       `async def` and JavaScript: in one event loop
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import signal
import socket
import sys
import threading
import time
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, NoReturn

from funker.client import call_context
from funker.protocol.defaults import DEFAULT_SHARED_SLOTS
from funker_runtime import linux
from funker_runtime.codec import error_report
from funker_runtime.invocation import event_loop, worker_link
from funker_runtime.invocation.handler import Handler, RawHandler, invoke, invoke_async, is_async
from funker_runtime.invocation.output_by_call import CallContext, Streams, current
from funker_runtime.isolation import call_batch, worker

if TYPE_CHECKING:
    from funker_runtime.settings import Settings

Outcome = tuple[dict[str, Any], bytes | None]

#: Interrupts a call in the worker's main thread after a stop message.
STOP_SIGNAL = signal.SIGURG


class Stopped(BaseException):
    """Raised in a call to stop it."""


def main(link: socket.socket, loader: worker.Loader, settings: Settings) -> NoReturn:
    worker.prepare_streams()
    original_streams = sys.stdout, sys.stderr
    streams = None if settings.slots == 1 else Streams(link)
    function = worker.load(link, loader, settings)
    is_concurrent = is_async(function) or is_server(function)
    slots = settings.slots or (DEFAULT_SHARED_SLOTS if is_concurrent else 1)
    if slots == 1:
        sys.stdout, sys.stderr = original_streams
        streams = None
    runner_class: type[_Runner] = AsyncRunner if is_async(function) else ThreadRunner
    if slots == 1 and not is_concurrent:
        runner_class = SequentialRunner
    runner_class(link, function, slots=slots, max_body=settings.max_body, streams=streams).serve()


def is_server(function: Handler) -> bool:
    return isinstance(function, RawHandler) and function.is_server


class _Runner:
    is_sequential = False

    def __init__(
        self,
        link: socket.socket,
        function: Handler,
        *,
        slots: int,
        max_body: int,
        streams: Streams | None,
    ) -> None:
        self._link = link
        self._function = function
        self._slots = slots
        self._max_body = max_body
        self._streams = streams

    def serve(self) -> NoReturn:
        """Run calls until the main process stops this process."""
        raise NotImplementedError

    def _send_loaded(self) -> None:
        # Two HTTP servers can't share a port.
        alone = is_server(self._function) and not is_async(self._function)
        loaded = {"slots": self._slots, "alone": alone, "sequential": self.is_sequential}
        worker_link.send(self._link, {"loaded": loaded})

    def _begin(self, message: dict[str, Any]) -> CallContext:
        """Attribute the current context's output and outgoing calls to this call."""
        context = CallContext(message["slot"], message["call"]["id"], self._streams)
        message["call"]["outlet"] = self._link, context.slot, self._max_body
        current.set(context)
        trace = message["call"].get("traceparent") or ""
        call_context.current_call.set(call_context.RunningCall(context.id, trace))
        return context

    def _send_outcome(
        self, context: CallContext, outcome: dict[str, Any], result_body: bytes | None = None
    ) -> None:
        if self._streams is not None:
            self._streams.end(context)
        worker_link.send_outcome(self._link, {"slot": context.slot, **outcome}, result_body)

    def _acknowledge_stop(self, message: dict[str, Any]) -> None:
        """Acknowledge a stop. Without this, the main process considers this process hung."""
        worker_link.send(self._link, {"slot": message["slot"], "heard": message["stop"]})

    def _invoke(self, call: dict[str, Any], body: bytes | None) -> Outcome:
        try:
            result = invoke(self._function, call, worker_link.require_body(body))
            return worker_link.result_message(result, self._max_body)
        except Exception as error:  # noqa: BLE001 - a handler can raise anything
            return {"error": error_report.describe(error)}, None


class SequentialRunner(_Runner):
    """Runs one call at a time, in the main thread."""

    is_sequential = True
    _running = ""

    def serve(self) -> NoReturn:
        is_raw = isinstance(self._function, RawHandler)  # its calls may run in a subprocess
        self._clock = None if is_raw else linux.UncontendedClock(keep_open=True)
        self._pipes = call_batch.OutputPipes()
        signal.signal(STOP_SIGNAL, self._stop)
        self._send_loaded()
        while (received := worker_link.receive(self._link)) is not None:
            message, body = received
            if "call" in message:
                worker_link.send_outcome(self._link, *self._run(message["call"], body))
            elif "batch" in message:
                calls = call_batch.unpack(message, worker_link.require_body(body))
                self._run_batch(calls, message["until"])
            elif "end" in message:
                worker.exit_process(0)
        os._exit(0)

    def _run_batch(self, calls: list[tuple[dict[str, Any], bytes]], until: float) -> None:
        for (call, body), following in zip_longest(calls, calls[1:]):
            outcome, result_body = self._run(call, body)
            is_small = len(result_body or b"") <= worker_link.MAX_INLINE_BYTES
            if not (following and "answer" in outcome and is_small and self._pipes.are_empty()):
                worker_link.send_outcome(self._link, outcome, result_body)
                return
            worker_link.send(self._link, {**outcome, "more": True}, result_body)
            if time.monotonic() >= until:
                worker_link.send(self._link, {"skipped": following[0]["id"]})
                return

    def _run(self, call: dict[str, Any], body: bytes | None) -> Outcome:
        call["outlet"] = self._link, 0, self._max_body
        # Programs that the handler starts inherit the variable.
        if trace := call.get("traceparent"):
            os.environ["TRACEPARENT"] = trace
        else:
            os.environ.pop("TRACEPARENT", None)
        os.environ["FUNKER_CALL_ID"] = call["id"]
        clock = self._clock
        started_us = clock.now_us() if clock else 0
        cpu_start = worker.cpu_seconds()
        try:
            self._running = call["id"]
            outcome, result_body = self._invoke(call, body)
            self._running = ""
        except Stopped:
            outcome = {"stopped": True}
            result_body = None
        usage = {"cpu_us": int((worker.cpu_seconds() - cpu_start) * 1e6)}
        if clock:
            usage["uncontended_us"] = max(0, clock.now_us() - started_us)
        return {"slot": 0, **outcome, "process": usage}, result_body

    def _stop(self, *_: object) -> None:
        """Handle the signal that follows a "stop" message. The call may have finished by now."""
        with contextlib.suppress(BlockingIOError):
            peek = socket.MSG_PEEK | socket.MSG_DONTWAIT
            message, _body = worker_link.receive(self._link, flags=peek) or ({}, None)
            if "stop" not in message:
                return
            worker_link.receive(self._link)
            if self._running == message["stop"]:
                self._running = ""
                raise Stopped


class ThreadRunner(_Runner):
    """Runs each call in a thread, while a spare thread waits for the next message."""

    def serve(self) -> NoReturn:
        # Each slot's call and thread id. Finishing or stopping a call requires the lock.
        self._running: dict[int, tuple[CallContext, int]] = {}
        # By slot, the id of a call that was stopped before it started or after it finished.
        self._stopped: dict[int, str] = {}
        self._lock = threading.Lock()
        self._thread_count = 0
        self._idle_threads = 0
        shutdown_reader, self._shutdown_writer = socket.socketpair()
        self._ensure_idle_thread()
        self._send_loaded()
        if isinstance(self._function, RawHandler):
            self._function.watch_health(self._report_health)
            self._function.check_url(self._report_url_statuses)
            self._function.wait(shutdown_reader)
        shutdown_reader.recv(1)
        worker.exit_process(0)

    def _report_health(self, failures: int, problem: str) -> None:
        worker_link.send(self._link, {"health": {"failures": failures, "problem": problem}})

    def _report_url_statuses(self, statuses: tuple[int, ...]) -> None:
        worker_link.send(self._link, {"url_statuses": statuses})

    def _ensure_idle_thread(self) -> None:
        with self._lock:
            if self._idle_threads or self._thread_count > self._slots:
                return
            self._thread_count += 1
            self._idle_threads += 1
        threading.Thread(target=self._serve_thread, name="call", daemon=True).start()

    def _serve_thread(self) -> None:
        while (received := worker_link.receive(self._link)) is not None:
            message, body = received
            if "call" in message:
                with self._lock:
                    self._idle_threads -= 1
                self._ensure_idle_thread()
                contextvars.copy_context().run(self._run, message, body)
            elif "stop" in message:
                self._acknowledge_stop(message)
                self._stop(message["slot"], message["stop"])
            elif "end" in message:
                self._shutdown_writer.send(b"x")
        os._exit(0)

    def _run(self, message: dict[str, Any], body: bytes | None) -> None:
        context = self._begin(message)
        thread_id = threading.get_ident()
        result_body: bytes | None = None
        try:
            cpu_start = time.thread_time()
            with self._lock:
                if self._stopped.pop(context.slot, "") == context.id:
                    raise Stopped
                self._running[context.slot] = context, thread_id
            outcome, result_body = self._outcome(message["call"], body)
            if not is_server(self._function):
                outcome["process"] = {"cpu_us": int((time.thread_time() - cpu_start) * 1e6)}
            self._unregister(context, thread_id)
        except Stopped:
            # `Stopped` is raised only once, so nothing can interrupt this block.
            self._running.pop(context.slot, None)
            if isinstance(self._function, RawHandler):
                self._function.recover()
            outcome = {"stopped": True}
        with self._lock:
            self._idle_threads += 1  # before sending the outcome, which triggers the next call
        self._send_outcome(context, outcome, result_body)

    def _outcome(self, call: dict[str, Any], body: bytes | None) -> Outcome:
        try:
            return self._invoke(call, body)
        except Stopped:
            raise
        except BaseException as error:  # noqa: BLE001 - sys.exit() ends only this call
            return {"error": error_report.describe(error)}, None

    def _unregister(self, context: CallContext, thread_id: int) -> None:
        with self._lock:
            # If `_stop` has removed the call, its asynchronous exception may still be pending.
            if self._running.pop(context.slot, None) is None:
                _raise_in_thread(thread_id, None)

    def _stop(self, slot: int, id: str) -> None:
        with self._lock:
            context, thread = self._running.get(slot, (None, 0))
            if context is None or context.id != id:
                self._stopped[slot] = id
                return
            del self._running[slot]
            if isinstance(self._function, RawHandler):
                self._function.stop(thread)
            _raise_in_thread(thread, Stopped)


def _raise_in_thread(thread: int, error: type[BaseException] | None) -> None:
    """Raise an exception in a thread when it next runs Python code. None cancels a pending one."""
    import ctypes

    exception = None if error is None else ctypes.py_object(error)
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), exception)


class AsyncRunner(_Runner):
    """Runs each call as a task in one event loop."""

    def serve(self) -> NoReturn:
        event_loop.run_and_close(self._serve())
        worker.exit_process(0)

    async def _serve(self) -> None:
        loop = asyncio.get_running_loop()
        self._tasks: dict[int, tuple[dict[str, Any], asyncio.Task[Any]]] = {}
        self._shutdown = asyncio.Event()
        if isinstance(self._function, RawHandler):
            await self._function.attach_to_loop()
        loop.add_reader(self._link, self._receive)
        self._send_loaded()
        await self._shutdown.wait()

    def _receive(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while received := worker_link.receive(self._link, flags=socket.MSG_DONTWAIT):
                self._on_message(*received)
            os._exit(0)

    def _on_message(self, message: dict[str, Any], body: bytes | None) -> None:
        if "call" in message:
            contextvars.copy_context().run(self._start, message, body)
        elif "stop" in message:
            if not is_server(self._function):  # for Node.js, the "stopped" outcome acknowledges it
                self._acknowledge_stop(message)
            call, task = self._tasks.get(message["slot"], ({}, None))
            if task is not None and call["id"] == message["stop"]:
                call["is_interrupted"] = True  # so that a workflow doesn't record a cancellation
                task.cancel()
        elif "end" in message:
            self._shutdown.set()

    def _start(self, message: dict[str, Any], body: bytes | None) -> None:
        context = self._begin(message)
        call = message["call"]
        task = asyncio.get_running_loop().create_task(self._outcome(call, body))
        self._tasks[context.slot] = call, task
        # Not inside the task: a task cancelled before its first step would never send an outcome.
        task.add_done_callback(lambda task: self._on_task_done(context, task))

    async def _outcome(self, call: dict[str, Any], body: bytes | None) -> Outcome:
        try:
            result = await invoke_async(self._function, call, worker_link.require_body(body))
            return worker_link.result_message(result, self._max_body)
        except asyncio.CancelledError as error:
            if _is_task_cancelled():
                raise
            return {"error": error_report.describe(error)}, None  # cancelled by the handler
        except BaseException as error:  # noqa: BLE001 - sys.exit() ends only this call
            return {"error": error_report.describe(error)}, None

    def _on_task_done(self, context: CallContext, task: asyncio.Task[Outcome]) -> None:
        del self._tasks[context.slot]
        outcome, result_body = ({"stopped": True}, None) if task.cancelled() else task.result()
        self._send_outcome(context, outcome, result_body)


def _is_task_cancelled() -> bool:
    """Return whether the current task was cancelled.

    This is a separate function to avoid a reference cycle. The task's exception references the
    task's frames. If they referenced the task, all of the call's objects would stay alive until the
    next garbage collection, which is rare.
    """
    task = asyncio.current_task()
    return task is not None and bool(task.cancelling())
