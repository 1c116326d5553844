"""Runs a program for each call, with the request body as its stdin and its stdout as the result.

The program's environment describes the call:

FUNKER_CALL_ID            the call's id
FUNKER_CALL_FUNCTION      the name that the caller used
FUNKER_CALL_CONTENT_TYPE  the body's content type
FUNKER_CALL_TIMEOUT_MS    how long the call may run, if the caller set a limit
FUNKER_CALL_DEADLINE_MS   how long the caller will wait from now on, if there is a limit
FUNKER_CALL_ATTEMPT       1 for the first attempt, 2 for the first retry, and so on
FUNKER_CALL_CALLER        the name of the caller's key, if any
FUNKER_CALL_JOB           the id of the call's job, if any
FUNKER_CALL_TRACEPARENT   the trace that the call belongs to, if any
FUNKER_SOURCE             the directory of the function's source
FUNKER_URL                the URL for calling functions over HTTP, if there is a gateway
FUNKER_TOKEN              the token for calls to `FUNKER_URL`, with the function's permissions
Http_Method, Http_Path, Http_Query, Http_*
                          the HTTP request and its headers, named as OpenFaaS names them

The result is complete when the program exits. A caller that requests a stream gets the output as it
is written, but over HTTP only if FUNKER_STREAM is 1.

A function may set these variables:

FUNKER_STDIN=json         convert forms and query strings to JSON, as for other handlers
FUNKER_STDOUT=cgi         the output begins with status and headers, as in CGI
FUNKER_START=ahead        the program starts before the call, and gets only the body
FUNKER_WORKDIR            the program's working directory, relative to its source directory

A nonzero exit status is a function error, and death by a signal is a crash. Stderr goes to the
function's log.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import select
import signal
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

from funker.protocol.messages import BYTES, JSON
from funker.util import linux_calls
from funker_runtime import linux
from funker_runtime.codec import cgi
from funker_runtime.codec.errors import NotStarted, permanent
from funker_runtime.codec.results import EncodedResult, guess_stream_type, guess_type
from funker_runtime.handlers.command import absolute_if_path, executable
from funker_runtime.handlers.loader import HandlerError
from funker_runtime.invocation.handler import RawHandler
from funker_runtime.sdk.http import as_text, request_of

if TYPE_CHECKING:
    from funker_runtime.codec.result_stream import ResultWriter
    from funker_runtime.settings import Settings

#: If this variable is 1, the program's output is also streamed to HTTP clients.
STREAM_VARIABLE = "FUNKER_STREAM"
#: Fields of a call that aren't exported as FUNKER_CALL_* variables.
_INTERNAL_FIELDS = ("http", "is_first_run", "outlet", "source", "stream", "upload")
#: Maximum bytes per read.
READ_SIZE = 65536
#: How much of the end of a failed program's stdout is reported with its error.
REPORTED_STDOUT_BYTES = 8192


class ExitStatus(Exception):
    """Raised for an exit status other than 0."""


class Running(NamedTuple):
    pid: int
    #: The read end of stdout.
    out: int
    #: The write end of stdin, or -1 if stdin is a file that holds the whole body.
    stdin: int = -1


class Program(RawHandler):
    """A command to run for each call. Raises `HandlerError` for an invalid command.

    Relative paths are resolved against the current directory, even if the program starts in
    another. Output beyond the size limit isn't read.
    """

    def __init__(self, command: Sequence[str], settings: Settings) -> None:
        self._path = executable(command[0])
        self._max_body = settings.max_body
        self._content_type = os.environ.get("FUNKER_CONTENT_TYPE", "")
        self._takes_json = _is_set_to("FUNKER_STDIN", "json")
        self._has_headers = _is_set_to("FUNKER_STDOUT", "cgi")
        self._starts_ahead = _is_set_to("FUNKER_START", "ahead")
        self._directory = _directory(os.environ.get("FUNKER_WORKDIR", ""))
        runs_elsewhere = settings.preload and not self._directory
        self._command = [
            command[0],
            *(map(absolute_if_path, command[1:]) if runs_elsewhere else command[1:]),
        ]
        self._prestarted: Running | None = None

    def start(self) -> None:
        if self._starts_ahead:
            child_stdin, stdin = os.pipe()
            self._prestarted = self._spawn(child_stdin, {}, stdin)

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        """Raises `ExitStatus` or `NotStarted`. A program's fatal signal also kills this worker."""
        if self._takes_json and "source" not in call:
            call, body = _as_json(call, body)
        pid, out = self._begin(call, body)
        writer: ResultWriter | None = None
        chunks: list[bytes] = []
        size = 0
        head: dict[str, Any] | None = None
        header_bytes = b""
        try:
            for written in _output_of(out, pid):
                chunk = written
                if self._has_headers and head is None:
                    header_bytes += chunk
                    if (parsed := cgi.split(header_bytes)) is None:
                        continue
                    head, chunk = parsed
                if call.get("stream") and (
                    "http" not in call or os.environ.get(STREAM_VARIABLE) == "1"
                ):
                    if writer is None:
                        from funker_runtime.codec.result_stream import ResultWriter

                        content_type = self._content_type or guess_stream_type(chunk)
                        writer = ResultWriter(call, head or {"content_type": content_type})
                    writer.write(chunk)
                    continue
                chunks.append(chunk)
                size += len(chunk)
                if size > self._max_body:  # the main process reports the error
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                    return {"content_type": BYTES}, b"".join(chunks)
        finally:
            os.close(out)
        _, status = os.waitpid(pid, 0)
        output = b"".join(chunks) if head else header_bytes + b"".join(chunks)
        if status:  # include stdout in the error's output
            os.write(2, output[-REPORTED_STDOUT_BYTES:])  # after the program's own stderr
        if os.WIFSIGNALED(status):
            exit_like(status)
        streamed_result = writer.end() if writer is not None else None
        if code := os.WEXITSTATUS(status):
            raise ExitStatus(f"{self._command[0]} exited with status {code}")
        if self._has_headers and head is None:
            message = "its output has to begin with headers, and an empty line after them"
            raise permanent(ValueError(message))
        return streamed_result or (
            head or {"content_type": self._content_type or guess_type(output)},
            output,
        )

    def reads_stream(self, _content_type: str) -> bool:
        return True

    def _begin(self, call: Mapping[str, Any], body: bytes) -> tuple[int, int]:
        """Pass the call to a new or prestarted program. Return its pid and its stdout pipe."""
        running = self._prestarted
        self._prestarted = None
        if running is None and "source" not in call:
            child_stdin = linux.anonymous_file(body)
            os.lseek(child_stdin, 0, os.SEEK_SET)
            return self._spawn(child_stdin, _variables(call))[:2]
        if running is None:
            child_stdin, stdin = os.pipe()
            try:
                running = self._spawn(child_stdin, _variables(call), stdin)
            except NotStarted:
                os.close(call["source"])
                raise
        import threading

        arguments = [call, body, running.stdin, linux_calls.pidfd_open(running.pid)]
        threading.Thread(target=_write_body, args=arguments, daemon=True).start()
        return running[:2]

    def _spawn(self, child_stdin: int, variables: Mapping[str, str], stdin: int = -1) -> Running:
        """Start the program, which reads `child_stdin`. `stdin` is its write end, if any."""
        out, child_stdout = os.pipe()
        if self._directory:  # safe, because this process runs no other call
            os.chdir(self._directory)
        try:
            pid = os.posix_spawn(
                self._path,
                self._command,
                {**os.environ, **variables},
                file_actions=[
                    (os.POSIX_SPAWN_DUP2, child_stdin, 0),
                    (os.POSIX_SPAWN_DUP2, child_stdout, 1),
                ],
                setsigdef=[signal.SIGPIPE, signal.SIGXFSZ],  # Python ignores them
            )
        except OSError as error:
            for fd in (out, stdin):
                if fd >= 0:
                    os.close(fd)
            reason = error.strerror
            if error.errno == errno.ENOEXEC:
                reason = "it isn't an executable for this machine, and doesn't begin with #!"
            raise NotStarted(f"{self._path} can't be run: {reason}") from None
        finally:
            os.close(child_stdin)
            os.close(child_stdout)
        return Running(pid, out, stdin)


def _write_body(call: Mapping[str, Any], body: bytes, pipe: int, pidfd: int) -> None:
    """Write a body to a running program's stdin. If the upload is aborted, kill the program.

    `pidfd` identifies the program, whose pid may have been reused by then.
    """
    from funker_runtime.codec import request_stream

    try:
        with request_stream.open_body(call, body) as file:
            while data := file.read1(READ_SIZE):  # type: ignore[attr-defined]
                view = memoryview(data)
                while view:
                    view = view[os.write(pipe, view) :]
    except BrokenPipeError:
        pass  # the program has closed its stdin
    except request_stream.BrokenOff:  # kill the program before it sees EOF
        with contextlib.suppress(ProcessLookupError):  # it exited without reading the whole body
            linux_calls.pidfd_send_signal(pidfd, signal.SIGKILL)
            print("funker: the body broke off", file=sys.stderr)
    finally:
        os.close(pipe)
        os.close(pidfd)


def _output_of(out: int, pid: int) -> Iterator[bytes]:
    """Yield a program's output until it exits, even if its children keep the pipe open."""
    exit_fd = linux.open_exit_fd(pid)
    poller = select.poll()
    for fd in (out, exit_fd):
        poller.register(fd, select.POLLIN)
    os.set_blocking(out, False)
    ended = False
    dead = False
    try:
        while not (dead and ended):
            ready = {fd for fd, _ in poller.poll(None if not dead else 0)}
            dead = dead or exit_fd in ready
            if out in ready and not ended:
                with contextlib.suppress(BlockingIOError):
                    if data := os.read(out, READ_SIZE):
                        yield data
                        continue
                ended = True
                poller.unregister(out)
            elif dead:
                ended = True
    finally:
        os.close(exit_fd)


def _is_set_to(variable: str, expected: str) -> bool:
    """Return whether `variable` is `expected`. Raises `HandlerError` for another nonempty value."""
    if (value := os.environ.get(variable, "")) not in ("", expected):
        raise HandlerError(f"{variable}={value!r}: expected {expected}, or nothing")
    return value == expected


def _directory(name: str) -> str:
    """Return the program's working directory, or "" to use the call's directory.

    Raises `HandlerError`.
    """
    path = name and os.path.normpath(os.path.join(os.getcwd(), name))  # noqa: PTH109, PTH118
    if path and not os.path.isdir(path):  # noqa: PTH112
        raise HandlerError(f"FUNKER_WORKDIR={name!r}: there is no directory {path}")
    return path


def _as_json(call: Mapping[str, Any], body: bytes) -> tuple[Mapping[str, Any], bytes]:
    """Convert a form or a query string to JSON. Return other calls unchanged.

    A file in a form becomes an object with `name`, `contentType` and `base64`.
    """
    from funker_runtime.codec.arguments import decode_arguments
    from funker_runtime.codec.parameters import Parameters

    value = decode_arguments({**call, "types": ""}, body, Parameters(None))
    if isinstance(value, bytes | str):
        return call, body
    return {**call, "content_type": JSON}, json.dumps(value, default=_file).encode()


def _file(file: Any) -> dict[str, str]:
    from base64 import b64encode

    metadata = {"name": file.name, "contentType": file.content_type}
    return {**metadata, "base64": b64encode(file).decode()}


def _variables(call: Mapping[str, Any]) -> dict[str, str]:
    variables = {
        f"FUNKER_CALL_{name.upper()}": value
        for name, value in call.items()
        if name not in _INTERNAL_FIELDS and value not in (None, "")
    }
    http = request_of(call)
    for name, value in http["headers"]:
        variable = "_".join(["Http", *(word.capitalize() for word in name.split("-"))])
        if variable != "Http_Proxy":  # libraries would take it for a proxy setting (httpoxy)
            variables.setdefault(variable, as_text(name, value))
    variables |= {"Http_Method": http["method"], "Http_Path": _unquoted(http["path"])}
    if http["query"]:
        variables["Http_Query"] = http["query"]
    return {name: str(value).replace("\0", "") for name, value in variables.items()}


def _unquoted(path: str) -> str:
    if "%" not in path:
        return path
    from urllib.parse import unquote_to_bytes  # takes 3 ms to import

    return os.fsdecode(unquote_to_bytes(path))  # the bytes may be invalid UTF-8


def exit_like(status: int) -> NoReturn:
    """Exit this worker with the exit code or signal in a child's `waitpid` status."""
    if not os.WIFSIGNALED(status):
        os._exit(os.WEXITSTATUS(status))
    signum = os.WTERMSIG(status)
    import resource  # to suppress a core dump of this process

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with contextlib.suppress(OSError):  # SIGKILL has no handler to reset
        signal.signal(signum, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signum})
    os.kill(os.getpid(), signum)
    os._exit(128 + signum)
