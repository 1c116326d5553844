"""Runs the code in a child process, and stops it at the limits that the kernel can't enforce."""

import contextlib
import ctypes
import json
import os
import select
import signal
import socket
import stat
import time
import traceback
from pathlib import Path
from typing import NamedTuple, NoReturn, TextIO

import file_attributes
import limits
import restrictions
import script
import workspace

#: How often files and threads are counted.
CHECK_INTERVAL_S = 0.05

# Some builds of Python, such as conda's, lack `os.memfd_create` and `os.pidfd_open`.
_libc = ctypes.CDLL(None, use_errno=True)
_MFD_CLOEXEC = 1
_SYS_PIDFD_OPEN = 434


class Run(NamedTuple):
    output: str
    #: The `repr` of the last expression.
    value: str | None
    error: str | None
    #: Whether the process exceeded a limit or crashed, so that its files may be incomplete.
    was_stopped: bool


class _LimitExceeded(Exception):
    """The message completes the sentence "The code …"."""


def run(code: str, directory: Path) -> Run:
    output_reader, output_writer = os.pipe()
    attributes, childs_attributes = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with open(_checked(_libc.memfd_create(b"report", _MFD_CLOEXEC)), "w+") as report, attributes:
        if (child := os.fork()) == 0:
            _run_child(code, directory, output_writer, report, childs_attributes)
        os.close(output_writer)
        childs_attributes.close()
        output = bytearray()
        problem = ""
        try:
            _watch(child, directory, output_reader, output, attributes, report)
        except _LimitExceeded as error:
            problem = f"The code {error}, and was stopped. Do less in one run."
        except workspace.QuotaExceeded as error:
            problem = f"The code wrote more than it may, and was stopped. {error}"
        finally:
            os.kill(child, signal.SIGKILL)
            exit_code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            os.close(output_reader)
        fields = _read_report(report)
    problem = problem or _describe_exit(exit_code)
    return Run(
        output=output.decode(errors="replace"),
        value=fields.get("value"),
        error=problem or fields.get("error"),
        was_stopped=bool(problem),
    )


def _run_child(
    code: str, directory: Path, output: int, report: TextIO, attributes: socket.socket
) -> NoReturn:
    exit_code = 1
    try:
        restrictions.apply(directory, output=output, keep=(report.fileno(), attributes.fileno()))
        file_attributes.redirect_to(attributes)
        json.dump(script.run(code, directory), report)
        report.flush()
        exit_code = 0
    except BaseException:  # noqa: BLE001 - the model should read why
        traceback.print_exc()
    finally:  # this process must never return into the runtime, and answer the call
        os._exit(exit_code)


def _watch(
    child: int,
    directory: Path,
    output_reader: int,
    output: bytearray,
    attributes: socket.socket,
    report: TextIO,
) -> None:
    """Collect the output until the child ends. Raises `_LimitExceeded` or `QuotaExceeded`."""
    deadline = time.monotonic() + limits.RUN_SECONDS
    next_check = time.monotonic() + CHECK_INTERVAL_S
    process = _checked(_libc.syscall(_SYS_PIDFD_OPEN, child, 0))
    sources = {process, output_reader, attributes.fileno()}
    while sources & {process, output_reader}:
        for ready in select.select(sources, [], [], CHECK_INTERVAL_S)[0]:
            if ready == output_reader and (data := os.read(output_reader, limits.MIB)):
                output += data
            elif ready != attributes.fileno() or not file_attributes.serve(attributes, directory):
                sources.remove(ready)
        if len(output) > limits.OUTPUT_BYTES:
            raise _LimitExceeded(f"printed more than {limits.OUTPUT_BYTES // limits.MIB} MiB")
        if time.monotonic() > deadline:
            raise _LimitExceeded(f"ran longer than {limits.RUN_SECONDS:g} s")
        if time.monotonic() > next_check:
            _check_usage(child, directory, report)
            next_check = time.monotonic() + CHECK_INTERVAL_S
    os.close(process)
    _make_readable(directory, workspace.scan(directory))


def _check_usage(child: int, directory: Path, report: TextIO) -> None:
    # The link count is 2, plus 1 for each thread including the main thread.
    if Path(f"/proc/{child}/task").stat().st_nlink - 3 > limits.THREADS:
        raise _LimitExceeded(f"started more than {limits.THREADS} threads")
    named = workspace.scan(directory).values()
    # A file that was deleted after the scan must not count twice.
    device = directory.stat().st_dev
    skipped = {(device, entry.inode) for entry in named}
    report_info = os.fstat(report.fileno())
    skipped.add((report_info.st_dev, report_info.st_ino))
    unnamed = [entry for id, entry in _unnamed_files(child).items() if id not in skipped]
    workspace.check_quota([*named, *unnamed])


def _unnamed_files(child: int) -> dict[tuple[int, int], workspace.Entry]:
    """Return the child's open files without a name, like `TemporaryFile`s, by device and inode."""
    files = {}
    with contextlib.suppress(OSError):  # the child has ended
        for descriptor in Path(f"/proc/{child}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # the child has closed it
                info = descriptor.stat()
                if stat.S_ISREG(info.st_mode) and not info.st_nlink:
                    files[info.st_dev, info.st_ino] = workspace.entry_of(info)
    return files


def _make_readable(directory: Path, listing: workspace.Listing) -> None:
    for name, entry in listing.items():
        if entry.is_file and not entry.mode & stat.S_IRUSR:
            (directory / name).chmod(0o600)


def _describe_exit(exit_code: int) -> str:
    if exit_code >= 0:
        return f"The process has ended with the status {exit_code}." if exit_code else ""
    names = {int(number): number.name for number in signal.Signals}
    return f"The process has ended with the signal {names.get(-exit_code, -exit_code)}."


def _read_report(report: TextIO) -> dict[str, str]:
    """Return the child's report, which the code may have overwritten."""
    report.seek(0)
    with contextlib.suppress(ValueError, AttributeError, RecursionError):
        return {name: str(text) for name, text in json.loads(report.read(limits.MIB)).items()}
    return {}


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
