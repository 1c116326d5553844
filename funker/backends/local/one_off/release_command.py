"""Runs a release command once, in a writable copy of the new version's files.

The command inherits a lock on a file. So if its deploy is interrupted, the command can finish, and
other commands can tell whether it still runs.
"""

from __future__ import annotations

import fcntl
import shlex
import subprocess
import time
from collections import deque
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from funker.backends.errors import ReleaseCommandFailed
from funker.backends.local import function_secrets, logs
from funker.backends.local.builder import runtime_files, snapshot, volumes
from funker.backends.local.process import describe_exit, kill_tree, remove_tree
from funker.backends.local.state import StateDirectory
from funker.backends.operations.locks import require_lock
from funker.progress_log import report_progress, report_warning
from funker.spec import FunctionSpec
from funker.spec.canary import main_function
from funker.spec.release_command import RELEASE_COMMAND_TIMEOUT_S
from funker.spec.replica_env import environment
from funker.util.data_loss import COMMAND_ENDS, loss_warning
from funker.util.sqlite_files import written_since
from funker_runtime.hidden_values import HiddenValues
from funker_runtime.scratch_copy import copy_files
from funker_runtime.storage.kept_copies import FILES

#: Interval between reading the command's state and its new output.
_POLL_INTERVAL_S = 0.1


def run_release_command(state: StateDirectory, spec: FunctionSpec) -> None:
    """Run the spec's release command, and report its output. Raises `ReleaseCommandFailed`."""
    function = main_function(spec.name, spec.labels)
    scratch = state.releases / function
    require_lock(spec.name)
    with state.translate_errors():
        state.releases.mkdir(mode=0o700, exist_ok=True)
        path = state.releases / f"{function}.lock"
        path.unlink(missing_ok=True)  # a suspended deploy may still have it locked
        lock = path.open("w")
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        require_lock(spec.name)  # from here on, a command that preempts this one sees the lock
        command = shlex.join(spec.release_command_arguments)
        report_progress(f"{function}: running the release command: {command}")
        remove_tree(scratch)
        variables = function_secrets.paths(state, spec) | environment(spec)
        hidden = HiddenValues(variables | {"FUNKER_FUNCTION": function})
        started_at = time.time()
        try:
            process = _start(state, spec, function, scratch, lock)
        except OSError as error:
            remove_tree(scratch)
            raise ReleaseCommandFailed(function, f"can't be started: {error}") from None
        print(process.pid, file=lock, flush=True)
        failure, tail = _wait(spec.name, process, scratch / "output", hidden)
        if warning := database_warning(scratch, started_at):
            report_warning(warning)
        remove_tree(scratch)
        fcntl.flock(lock, fcntl.LOCK_UN)  # a daemon that the command has started may still have it
    if failure:
        raise ReleaseCommandFailed(function, failure, output_tail=tail)


def _start(
    state: StateDirectory, spec: FunctionSpec, function: str, scratch: Path, lock: IO[str]
) -> subprocess.Popen[bytes]:
    scratch.mkdir(mode=0o700, exist_ok=True)
    # The output goes to a file, because a pipe would break if the deploy is interrupted.
    with (scratch / "output").open("wb") as output:
        return start_command(
            state,
            spec,
            spec.release_command_arguments,
            scratch,
            {"FUNKER_FUNCTION": function},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            pass_fds=[lock.fileno()],
            start_new_session=True,
        )


def start_command(
    state: StateDirectory,
    spec: FunctionSpec,
    arguments: Sequence[str],
    scratch: Path,
    overrides: Mapping[str, str],
    **options: Any,
) -> subprocess.Popen[bytes]:
    """Start a command in a copy of the function's files, with the variables of its subprocesses.

    `overrides` are further variables, and `options` those of `Popen`. Raises `OSError`.
    """
    digest = spec.image.rpartition("sha256:")[2]
    image = snapshot.load(state, digest)
    variables = runtime_files.subprocess_environment(state, image.interpreter, image.directory)
    variables |= {**image.variables, "HOME": str(scratch), "TMPDIR": str(scratch)}
    variables |= function_secrets.one_off_variables(state, spec) | environment(spec)
    variables |= {**volumes.variables(state, spec), **overrides}
    directory = copy_files(state.code / digest, image.directory, scratch, variables)
    command = volumes.command(spec, image, arguments)
    return subprocess.Popen(command, cwd=directory, env=variables, **options)


def database_warning(scratch: Path, started_at: float) -> str:
    """Name the databases that a command has written in its copy. Empty if there are none."""
    databases = written_since(str(scratch / FILES), started_at)
    return loss_warning(databases, when=COMMAND_ENDS) if databases else ""


def _wait(
    name: str, process: subprocess.Popen[bytes], output_path: Path, hidden: HiddenValues
) -> tuple[str, str]:
    """Return how the command failed ("" if it didn't), and the last lines of its output."""
    deadline = time.monotonic() + RELEASE_COMMAND_TIMEOUT_S
    splitter = logs.LineSplitter()
    tail: deque[str] = deque(maxlen=logs.ERROR_TAIL_LINES)

    def report(data: bytes) -> None:
        for line in splitter.feed(data):
            tail.append(hidden.mask(line.decode(errors="replace")))
            report_progress(f"  {tail[-1]}")

    with output_path.open("rb") as output:
        while True:
            status = process.poll()
            require_lock(name)
            if data := output.read():
                report(data)
            if status is not None or time.monotonic() > deadline:
                break
            time.sleep(_POLL_INTERVAL_S)
    report(b"")
    if status is None:
        kill_tree(process.pid)
        process.wait()
        return f"didn't finish within {RELEASE_COMMAND_TIMEOUT_S / 60:g} minutes", "\n".join(tail)
    return describe_exit(status), "\n".join(tail)
