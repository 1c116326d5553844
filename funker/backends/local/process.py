"""Starts, monitors and stops the process of one replica, and cleans up afterwards.

Each replica has a scratch directory (TMPDIR and HOME), its own session, and a lock file. The
replica, its worker and all their children inherit the lock, so it is released only when the last of
them has exited.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from funker.backends.local.logs import LineSplitter, LogWriter, Stream
from funker.backends.local.state import StateDirectory
from funker.spec.parse.values import rfc3339
from funker.util.signal_names import signal_name

#: Bytes per read, equal to the capacity of a pipe.
_READ_BYTES = 65536


class ReplicaProcess:
    """A running replica. Raises `OSError` if the process can't be started."""

    def __init__(
        self,
        state: StateDirectory,
        *,
        function: str,
        slot: int,
        id: str,
        grace: float,
        command: list[str],
        directory: Path,
        environment: Mapping[str, str],
    ) -> None:
        self.function = function
        self.id = id
        self.name = f"{function}.{slot}.{id}"
        #: In RFC 3339.
        self.running_since = rfc3339(datetime.now(UTC), "microseconds")
        self.grace = grace
        self.kill_at = float("inf")
        self.worker = 0
        self._worker_start_time = ""
        self.is_disconnected = False
        self._received = b""
        self._files = ProcessFiles(state, self.name)
        lock = self._files.create()
        agent_socket, replica_socket = socket.socketpair()
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.popen = subprocess.Popen(
                command,
                cwd=directory,
                env={
                    "HOME": str(self._files.scratch),
                    "TMPDIR": str(self._files.scratch),
                    **environment,
                    "FUNKER_REPLICA": self.name,
                    "FUNKER_SCRATCH": str(self._files.scratch),
                    "FUNKER_LISTEN": self._files.endpoint,
                    "FUNKER_LIFELINE": str(replica_socket.fileno()),
                },
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                pass_fds=(replica_socket.fileno(), lock),
                start_new_session=True,  # so Ctrl-C at a terminal doesn't stop the replica
            )
        except OSError:
            agent_socket.close()
            self._files.clear()
            raise
        finally:
            replica_socket.close()
            os.close(lock)
        self.link = agent_socket
        self.link.setblocking(False)
        assert self.popen.stdout is not None
        assert self.popen.stderr is not None
        self.pid = self.popen.pid
        self.started_at = time.monotonic()
        self._files.store_pids(self.pid, self.worker, grace)
        self.streams: dict[int, Stream] = {
            self.popen.stdout.fileno(): "stdout",
            self.popen.stderr.fileno(): "stderr",
        }
        self._lines = {fd: LineSplitter() for fd in self.streams}
        for fd in self.streams:
            os.set_blocking(fd, False)

    def read_messages(self) -> list[dict[str, Any]]:
        """Return new messages from the replica. Updates `is_disconnected`."""
        messages = []
        try:
            while data := self.link.recv(_READ_BYTES):
                self._received += data
            self.is_disconnected = True
        except BlockingIOError:
            pass
        except ConnectionResetError:
            self.is_disconnected = True
        *lines, self._received = self._received.split(b"\n")
        for line in lines:
            message: dict[str, Any] = json.loads(line)
            if "worker" in message:
                self.worker = int(message["worker"])
                self._worker_start_time = process_start_time(self.worker)
                self._files.store_pids(self.pid, self.worker, self.grace)
            messages.append(message)
        return messages

    def log_output(self, fd: int, log_writer: LogWriter) -> bool:
        """Move output from a pipe to the log. Return False when the replica has closed the pipe."""
        try:
            data = os.read(fd, _READ_BYTES)
        except BlockingIOError:
            return True
        self._log(fd, data, log_writer)
        return bool(data)

    def _log(self, fd: int, data: bytes, log_writer: LogWriter) -> None:
        lines = self._lines[fd].feed(data)
        log_writer.write(self.function, self.name, self.streams[fd], lines)

    def terminate(self) -> None:
        """Send SIGTERM, so that the replica finishes its calls and exits."""
        with contextlib.suppress(ProcessLookupError):
            self.popen.terminate()

    def kill(self) -> None:
        self._kill_worker()
        kill_group(self.pid)

    def _kill_worker(self) -> None:
        """Kill the worker with its descendants, unless its PID has been reused."""
        start_time = process_start_time(self.worker)
        if not start_time:  # the worker has exited, but its group may have other members
            kill_group(self.worker)
        elif start_time == self._worker_start_time:
            kill_tree(self.worker)

    def poll_exit(self) -> str | None:
        """Return how the replica crashed: empty after a clean exit, None if it is still running."""
        status = self.popen.poll()
        return None if status is None else describe_exit(status)

    def clean_up(self, log_writer: LogWriter) -> ProcessFiles:
        """Clean up after the replica has exited, and log its remaining output.

        Returns the files for the caller to remove.
        """
        # A replica stops its own worker, unless the replica was killed.
        self._kill_worker()
        for fd in self.streams:
            with contextlib.suppress(BlockingIOError):
                while data := os.read(fd, _READ_BYTES):
                    self._log(fd, data, log_writer)
            self._log(fd, b"", log_writer)
        for stream in (self.popen.stdout, self.popen.stderr):
            assert stream is not None
            stream.close()
        self.link.close()
        return self._files


class ProcessFiles:
    """The files of one process: scratch directory, lock and socket."""

    def __init__(self, state: StateDirectory, name: str) -> None:
        self.scratch = state.run / name
        self.lock = state.run / f"{name}.lock"
        self._socket = state.sockets / f"replica-{name.rpartition('.')[2]}"

    @property
    def endpoint(self) -> str:
        return f"ipc://{self._socket}"

    def create(self) -> int:
        """Create the scratch directory and return a descriptor of the lock file.

        Raises `OSError`.
        """
        lock = os.open(self.lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            self.scratch.mkdir(mode=0o700)
        except OSError:
            os.close(lock)
            self.clear()
            raise
        return lock

    def store_pids(self, pid: int, worker: int, grace: float) -> None:
        """Store the PIDs, so that the next agent can stop these processes if this one is killed."""
        with contextlib.suppress(OSError):  # a full disk: the process still exits on its own
            self.lock.write_text(json.dumps({"pid": pid, "worker": worker, "grace": grace}))

    def stored_pids(self) -> dict[str, Any]:
        try:
            stored: dict[str, Any] = json.loads(self.lock.read_text())
        except OSError, ValueError:
            return {}
        return stored

    def has_exited(self) -> bool:
        """Whether all processes that hold this lock have exited."""
        try:
            with self.lock.open("r+") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except FileNotFoundError:
            return True
        except BlockingIOError:
            return False
        return True

    def clear(self) -> None:
        remove_tree(self.scratch)
        for path in (self._socket, self.lock):
            with contextlib.suppress(OSError):
                path.unlink(missing_ok=True)


def describe_exit(status: int) -> str:
    """Describe a `Popen.returncode`. Empty for a clean exit."""
    if status < 0:
        return f"was killed by {signal_name(-status)}"
    return f"exited with status {status}" if status else ""


def remove_tree(directory: Path) -> None:
    """Remove a directory tree, including read-only directories. Ignores errors."""

    def make_writable_and_retry(function: Any, name: str, _: Any) -> None:
        path = Path(name)
        with contextlib.suppress(OSError):
            for candidate in (path.parent, path):
                if candidate.is_dir() and not candidate.is_symlink():  # never follow symlinks
                    candidate.chmod(0o700)
            if function is os.rmdir or not path.is_dir():
                function(name)
            else:
                remove_tree(path)

    shutil.rmtree(directory, onerror=make_writable_and_retry)


def process_start_time(pid: int) -> str:
    """Return the start time of a process, or an empty string if unknown.

    PIDs are reused, so it takes the PID and the start time to identify a process.
    """
    try:
        # Skip the process name, which may contain spaces and parentheses.
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    except OSError:
        return ""


def kill_tree(leader: int) -> None:
    """Kill a process group, and the groups of all descendants of its leader.

    A worker normally ends its descendants, which have their own sessions, but can't once it is
    killed. It is a subreaper, so until then all of them remain its descendants.
    """
    if leader <= 1:
        return
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(leader, signal.SIGSTOP)  # so that it doesn't exit, or replace a killed child
    for pid in descendants_of(leader):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            kill_group(os.getpgid(pid))
    kill_group(leader)


def descendants_of(ancestor: int) -> list[int]:
    children: dict[int, list[int]] = {}
    for directory in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, IndexError):  # it has exited meanwhile
            parent = int((directory / "stat").read_bytes().rpartition(b")")[2].split()[1])
            children.setdefault(parent, []).append(int(directory.name))
    descendants = children.pop(ancestor, [])
    for pid in descendants:  # grows during the loop
        descendants += children.pop(pid, [])
    return descendants


def kill_group(leader: int) -> None:
    """Send SIGKILL to a process group. Does nothing if `leader` is 0, which means unknown."""
    if leader > 1:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(leader, signal.SIGKILL)
