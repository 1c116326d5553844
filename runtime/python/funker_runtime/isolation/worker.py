"""The process that runs the handler: loads it, waits, runs one call, and ends.

The front forks the worker before making a ZeroMQ context. The worker leads a session and a process
group, and talks to the front over one socket (`worker_link`):

    worker → front   {"loaded": true} | {"failed": …}
    front → worker   {"warm": true} + JSON  → echoed    {"call": {…header}} + body
    worker → front   {"begun": {content_type, http, items}} + the socket with the streamed answer
    worker → front   {"answer": {content_type, http, items}} + body | {"oversized": bytes}
                     | {"error": {…}}, each with `process`, the resources used by the call
    front → worker   {"end": true}, after an answer

With `isolation: process`, `fork_per_call` forks the worker with the handler loaded. Such a worker
ends without waiting for the front, and reports only a handler in another language that can't be
loaded.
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
from typing import TYPE_CHECKING, Any, NoReturn

from funker.protocol.messages import JSON
from funker_runtime import linux
from funker_runtime.codec import error_report
from funker_runtime.invocation.handler import Handler, RawHandler, invoke
from funker_runtime.invocation.worker_link import (
    answer_message,
    receive,
    require_body,
    send,
    send_outcome,
)

if TYPE_CHECKING:
    from funker_runtime.settings import Settings

#: Loads the handler.
Finder = Callable[["Settings"], Handler]

#: Bytes in a unit of `ru_maxrss`.
MAXRSS = 1 if sys.platform == "darwin" else 1024


def main(link: socket.socket, find: Finder, settings: Settings) -> NoReturn:
    """Run a worker from loading the handler on."""
    prepare_streams()
    if "FUNKER_LIFELINE" in os.environ and os.geteuid() == 0 and not os.getenv("FUNKER_COPY_OF"):
        from funker_runtime.sandbox import private_mounts

        private_mounts.read_only(os.getcwd())  # noqa: PTH109 - pathlib costs 5 ms of the start
    function = load(link, find, settings)
    send(link, {"loaded": True})
    serve(link, function, max_body=settings.max_body, waits=True)


def load(link: socket.socket, find: Finder, settings: Settings) -> Handler:
    """Return the loaded handler. After an error, tell the front why, and end this process."""
    try:
        function = find(settings)
        if settings.ulimits:
            from funker_runtime import rlimits

            rlimits.impose(settings.ulimits)
        if isinstance(function, RawHandler):
            function.start()
            function.load()
        if settings.isolation == "none" and "funker_runtime.sdk.hooks" in sys.modules:
            sys.modules["funker_runtime.sdk.hooks"].run()  # once for all calls
    except Exception as error:  # noqa: BLE001 - an import can raise anything
        send(link, {"failed": error_report.describe(error)})
        leave(1)
    gc.freeze()  # loaded objects live as long as the process
    return function


def serve(link: socket.socket, function: Handler, *, max_body: int, waits: bool) -> NoReturn:
    """Wait for a call, run it, and end. `waits`: end only when the front says so."""
    foreign = function if isinstance(function, RawHandler) else None
    while True:
        if foreign is not None:
            foreign.wait(link)
        begun = computed(foreign)  # the call doesn't pay for loading and rehearsing
        if (received := receive(link)) is None:
            os._exit(0)  # the front left without a call
        message, body = received
        if "warm" in message:
            if foreign is not None:
                _load(link, foreign)
            send(link, message, invoke(dict, {"content_type": JSON}, body or b"")[1])
            continue
        if run_call(link, function, message, body, max_body=max_body, begun=begun) and waits:
            receive(link)  # the end of a process delays others; the answer goes first
        leave(0)


def _load(link: socket.socket, function: RawHandler) -> None:
    try:
        function.load()
    except Exception as error:  # noqa: BLE001 - loading can raise anything
        send(link, {"failed": error_report.describe(error)})
        leave(1)


def run_call(
    link: socket.socket,
    function: Handler,
    message: dict[str, Any],
    body: bytes | None,
    *,
    max_body: int,
    begun: float = 0.0,
    rehearsal: bool = False,
) -> bool:
    """Run a call and send the outcome. Return whether the handler answered.

    `begun` is the result of `computed` before the call. A rehearsal runs no hooks.
    """
    message["call"]["outlet"] = link, None, max_body
    trace = message["call"].get("traceparent")
    if trace and trace.isprintable():  # for calls and programs started by the handler
        os.environ["TRACEPARENT"] = trace
    if id := message["call"].get("id"):
        os.environ["FUNKER_CALL_ID"] = id
    try:
        if not rehearsal and "funker_runtime.sdk.hooks" in sys.modules:
            sys.modules["funker_runtime.sdk.hooks"].run()
        outcome, answer = answer_message(
            invoke(function, message["call"], require_body(body)), max_body
        )
    except Exception as error:  # noqa: BLE001 - a handler can raise anything
        outcome = {"error": error_report.describe(error)}
        answer = None
    send_outcome(link, {**outcome, "process": _used(function, begun)}, answer)
    return "error" not in outcome


def computed(foreign: RawHandler | None = None) -> float:
    """Return the CPU seconds of this process and of its dead children."""
    own = getrusage(RUSAGE_SELF)
    others = getrusage(RUSAGE_CHILDREN)
    # By index, ru_utime and ru_stime: looking up names touches more pages of memory.
    seconds = own[0] + own[1] + others[0] + others[1]
    return seconds if foreign is None else seconds + foreign.computed()


def _used(function: Handler, begun: float) -> dict[str, int]:
    own = getrusage(RUSAGE_SELF)
    others = getrusage(RUSAGE_CHILDREN)
    seconds = own[0] + own[1] + others[0] + others[1] - begun
    memory = (own[2] if own[2] > others[2] else others[2]) * MAXRSS
    if isinstance(function, RawHandler):
        seconds = seconds + function.computed()
        memory = max(memory, function.memory())
    return {"cpu_us": int(seconds * 1e6), "memory": memory}


def rehearse(rounds: int) -> None:
    """Run dummy calls, so that processes forked later inherit warm code and memory."""
    front, link = linux.message_pair()
    with front, link:
        for _ in range(rounds):
            send(front, {"call": {"content_type": JSON}}, b'{"x":1}')
            message, body = receive(link) or ({}, b"")
            run_call(link, dict, message, body, max_body=len(body or b"") + 1, rehearsal=True)
            receive(front)


def prepare_streams() -> None:
    """Buffer stdout by lines: Python's own buffering would lose output in a crash."""
    if sys.stdout is None:
        # Closed at the program's start; here 1 and 2 are the pipes to the front.
        sys.stdout, sys.stderr = os.fdopen(1, "w"), os.fdopen(2, "w")
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]


def leave(status: int) -> NoReturn:
    """End like a program, atexit functions included, but without tearing down modules."""
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        if stream is not None and not stream.closed:
            stream.flush()
    os._exit(status)


def run(life: Callable[[], NoReturn]) -> NoReturn:
    """Run `life` and end this process, whatever happens in the handler."""
    try:
        life()
    except SystemExit as leaving:
        # sys.exit() in a handler: the caller gets the status and the printed message.
        if isinstance(leaving.code, int | None):
            leave(leaving.code or 0)
        print(leaving.code, file=sys.stderr)
        leave(1)
    except BaseException:  # noqa: BLE001 - such as KeyboardInterrupt
        import traceback

        traceback.print_exc()
        leave(1)
    finally:
        os._exit(1)


def fork(life: Callable[[socket.socket], NoReturn]) -> tuple[int, socket.socket, int, int]:
    """Fork a process for `life(link)`.

    Return the pid, the other end of the link, and the reading ends of stdout and stderr. Call this
    before making threads or a ZeroMQ context: neither survives a fork.
    """
    _occupy_standard_descriptors()
    for stream in (sys.stdout, sys.stderr):
        if stream is not None:
            stream.flush()
    front = os.getpid()
    grandparent = os.getppid()
    link, workers_link = linux.message_pair()
    out, workers_out = os.pipe()
    err, workers_err = os.pipe()
    pid = os.fork()
    if pid:
        for fd in (workers_out, workers_err):
            os.close(fd)
        workers_link.close()
        return pid, link, out, err
    try:
        linux.die_with_parent(front, grandparent)
        os.setsid()  # Ctrl-C reaches the front alone, and the front can kill the whole group
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_DFL)
        os.dup2(workers_out, 1)
        os.dup2(workers_err, 2)
        for fd in (out, err, workers_out, workers_err):
            os.close(fd)
        link.close()
        run(lambda: life(workers_link))
    finally:
        os._exit(1)


def _occupy_standard_descriptors() -> None:
    """Keep pipes from getting the numbers 0, 1 and 2, if the program started without them."""
    while (fd := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(fd)
