"""The worker process: loads the handler, waits for a call, runs it, and exits.

The main process forks the worker before it creates a ZeroMQ context. The worker leads its own
session and process group, and talks to the main process over one socket (`worker_link`):

    worker → main   {"loaded": true} | {"failed": …}
    main → worker   {"warm": true} + JSON  → echoed    {"call": {…header}} + body
    worker → main   {"prepared": false}, then true, around any `after_fork` hooks
    worker → main   {"begun": {content_type, http, items}} + the socket of a streamed result
    worker → main   {"answer": {content_type, http, items}} + body | {"oversized": bytes}
                    | {"error": {…}}, each with `process`, the call's resource usage
    main → worker   {"end": true}, after a result

With `isolation: process`, `fork_per_call` forks the worker. Such a worker exits without waiting for
"end". It never sends "loaded": it loads the handler before it echoes its first "warm".
"""

from __future__ import annotations

import atexit
import gc
import os
import signal
import socket
import sys
from collections.abc import Callable
from resource import RUSAGE_CHILDREN, RUSAGE_SELF, getrusage
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

from funker.protocol.messages import JSON
from funker_runtime import linux
from funker_runtime.codec import error_report
from funker_runtime.invocation.handler import Handler, RawHandler, invoke
from funker_runtime.invocation.worker_link import (
    receive,
    require_body,
    result_message,
    send,
    send_outcome,
)
from funker_runtime.sdk import hooks

if TYPE_CHECKING:
    from funker_runtime.settings import Settings

#: A function that loads the handler.
Loader = Callable[["Settings"], Handler]

#: Bytes per unit of `ru_maxrss`.
MAXRSS_UNIT_BYTES = 1 if sys.platform == "darwin" else 1024


class Loaded(NamedTuple):
    """A worker that is ready for its call."""

    function: Handler
    #: Only a forked worker has one, because its start is part of each call's cost.
    clock: linux.UncontendedClock | None = None
    #: How long it has occupied its slot to load the handler, by that clock.
    load_us: int = 0


def main(link: socket.socket, loader: Loader, settings: Settings) -> NoReturn:
    """Load the handler and serve one call."""
    prepare_streams()
    if "FUNKER_LIFELINE" in os.environ and os.geteuid() == 0 and not os.getenv("FUNKER_COPY_OF"):
        from funker_runtime.sandbox import private_mounts

        private_mounts.read_only(os.getcwd())  # noqa: PTH109 - pathlib costs 5 ms of the start
    function = load(link, loader, settings)
    send(link, {"loaded": True})
    serve(link, Loaded(function), settings.max_body)


def load(link: socket.socket, loader: Loader, settings: Settings) -> Handler:
    """Load and return the handler. On an error, report it to the main process and exit."""
    try:
        function = loader(settings)
        if settings.ulimits:
            from funker_runtime import rlimits

            rlimits.apply(settings.ulimits)
        if isinstance(function, RawHandler):
            function.start()
            function.load()
        if settings.isolation == "none":
            hooks.run()  # once for all calls
    except Exception as error:  # noqa: BLE001 - an import can raise anything
        send(link, {"failed": error_report.describe(error)})
        exit_process(1)
    gc.freeze()  # loaded objects live as long as the process
    return function


def serve(link: socket.socket, loaded: Loaded, max_body: int) -> NoReturn:
    """Wait for a call, run it, and exit. A container's worker exits only when allowed to."""
    function, clock, load_us = loaded
    raw_handler = function if isinstance(function, RawHandler) else None
    while True:
        if raw_handler is not None:
            raw_handler.wait(link)
        cpu_start = cpu_seconds(raw_handler)
        if (received := receive(link)) is None:
            os._exit(0)  # the main process exited without sending a call
        message, body = received
        if "warm" in message:
            if raw_handler is not None:
                _load(link, raw_handler)
            send(link, message, invoke(dict, {"content_type": JSON}, body or b"")[1])
            continue
        start_us = 0
        if clock is not None:
            waited_us = raw_handler.waited_us() if raw_handler is not None else 0
            start_us = max(load_us - waited_us, int(cpu_start * 1e6))
            cpu_start = 0.0
        has_result = run_call(
            link,
            function,
            message,
            body,
            max_body=max_body,
            cpu_start=cpu_start,
            clock=clock,
            start_us=start_us,
        )
        if has_result and clock is None:
            receive(link)  # process teardown takes CPU time, so let the result go out first
        exit_process(0)


def _load(link: socket.socket, function: RawHandler) -> None:
    try:
        function.load()
    except Exception as error:  # noqa: BLE001 - loading can raise anything
        send(link, {"failed": error_report.describe(error)})
        exit_process(1)


def run_call(
    link: socket.socket,
    function: Handler,
    message: dict[str, Any],
    body: bytes | None,
    *,
    max_body: int,
    cpu_start: float = 0.0,
    clock: linux.UncontendedClock | None = None,
    start_us: int = 0,
    warm_up: bool = False,
) -> bool:
    """Run a call and send its outcome. Return whether the handler returned a result.

    `cpu_start` is the value of `cpu_seconds` before the call. A `warm_up` call runs no hooks.
    With a `clock`, the outcome's resource usage includes `uncontended_us`. That begins with
    `start_us`, the time that a forked worker has needed before the call.
    """
    started_us = clock.now_us() if clock else 0
    message["call"]["outlet"] = link, None, max_body
    trace = message["call"].get("traceparent")
    if trace and trace.isprintable():  # for calls and programs started by the handler
        os.environ["TRACEPARENT"] = trace
    if id := message["call"].get("id"):
        os.environ["FUNKER_CALL_ID"] = id
    try:
        if not warm_up and hooks.registered:
            send(link, {"prepared": False})
            hooks.run()
            send(link, {"prepared": True})
        outcome, result_body = result_message(
            invoke(function, message["call"], require_body(body)), max_body
        )
    except Exception as error:  # noqa: BLE001 - a handler can raise anything
        outcome = {"error": error_report.describe(error)}
        result_body = None
    usage = _resource_usage(function, cpu_start)
    if clock:
        usage["uncontended_us"] = start_us + max(0, clock.now_us() - started_us)
        usage["start_us"] = start_us
    send_outcome(link, {**outcome, "process": usage}, result_body)
    return "error" not in outcome


def cpu_seconds(raw_handler: RawHandler | None = None) -> float:
    """Return the CPU seconds of this process, its reaped children and the handler's subprocess."""
    self_usage = getrusage(RUSAGE_SELF)
    child_usage = getrusage(RUSAGE_CHILDREN)
    # ru_utime and ru_stime by index, because attribute lookups touch more pages of memory.
    seconds = self_usage[0] + self_usage[1] + child_usage[0] + child_usage[1]
    return seconds if raw_handler is None else seconds + raw_handler.cpu_seconds()


def _resource_usage(function: Handler, cpu_start: float) -> dict[str, int]:
    self_usage = getrusage(RUSAGE_SELF)
    child_usage = getrusage(RUSAGE_CHILDREN)
    seconds = self_usage[0] + self_usage[1] + child_usage[0] + child_usage[1] - cpu_start
    memory = (
        self_usage[2] if self_usage[2] > child_usage[2] else child_usage[2]
    ) * MAXRSS_UNIT_BYTES
    if isinstance(function, RawHandler):
        seconds = seconds + function.cpu_seconds()
        memory = max(memory, function.peak_memory())
    return {"cpu_us": int(seconds * 1e6), "memory": memory}


def prepare_streams() -> None:
    """Make stdout line-buffered, so that a crash loses no output."""
    if sys.stdout is None:
        # The streams were closed at startup. By now, 1 and 2 are the pipes to the main process.
        sys.stdout = os.fdopen(1, "w")
        sys.stderr = os.fdopen(2, "w")
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]


def exit_process(status: int) -> NoReturn:
    """Run `atexit` functions, flush the output, and exit without interpreter teardown."""
    if hasattr(atexit, "_run_exitfuncs"):  # there is no public way to run them
        atexit._run_exitfuncs()
    else:
        os.write(2, b"warning: Funker can't run `atexit` functions on this version of Python.\n")
    for stream in (sys.stdout, sys.stderr):
        if stream is not None and not stream.closed:
            stream.flush()
    os._exit(status)


def run(target: Callable[[], NoReturn]) -> NoReturn:
    """Run `target` and exit this process, whatever the handler raises."""
    try:
        target()
    except SystemExit as system_exit:
        # sys.exit() in a handler: the caller gets the status and the printed message.
        if isinstance(system_exit.code, int | None):
            exit_process(system_exit.code or 0)
        print(system_exit.code, file=sys.stderr)
        exit_process(1)
    except BaseException:  # noqa: BLE001 - such as KeyboardInterrupt
        import traceback

        traceback.print_exc()
        exit_process(1)
    finally:
        os._exit(1)


def fork(target: Callable[[socket.socket], NoReturn]) -> tuple[int, socket.socket, int, int]:
    """Fork a process that runs `target(link)`.

    Return its pid, the other end of the link, and the read ends of its stdout and stderr. Call this
    before creating threads or a ZeroMQ context, because neither survives a fork.
    """
    _occupy_standard_descriptors()
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.flush()
    parent = os.getpid()
    grandparent = os.getppid()
    link, worker_end = linux.message_pair()
    out, worker_stdout = os.pipe()
    err, worker_stderr = os.pipe()
    pid = os.fork()
    if pid:
        for fd in (worker_stdout, worker_stderr):
            os.close(fd)
        worker_end.close()
        return pid, link, out, err
    try:
        linux.die_with_parent(parent, grandparent)
        os.setsid()  # Ctrl-C reaches only the main process, which can kill the whole group
        for signum in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(signum, signal.SIG_DFL)
        os.dup2(worker_stdout, 1)
        os.dup2(worker_stderr, 2)
        for fd in (out, err, worker_stdout, worker_stderr):
            os.close(fd)
        link.close()
        run(lambda: target(worker_end))
    finally:
        os._exit(1)


def _occupy_standard_descriptors() -> None:
    """Fill descriptors 0 to 2 if they were closed at startup, so that no pipe is assigned one."""
    while (fd := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(fd)
