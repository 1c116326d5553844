"""Cleans up after a killed agent: stops its orphaned processes and removes their files."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import time

from funker.backends.local.forked_module import GRACE_PERIOD_S
from funker.backends.local.paths import CADDY, GATEWAY
from funker.backends.local.process import ProcessFiles, kill_tree
from funker.backends.local.state import StateDirectory

#: How often to poll. There is no portable notification for the exit of a process that isn't a
#: child.
POLL_INTERVAL_S = 0.05


class OrphanedProcesses:
    """The processes that a previous agent left behind.

    Idle replicas exit on their own immediately, busy ones once the router has fetched their result.
    This class kills processes that outlive their grace period.
    """

    def __init__(self, state: StateDirectory) -> None:
        self._remaining: dict[str, tuple[ProcessFiles, float]] = {}
        self._is_final_shutdown = False
        now = time.monotonic()
        for entry in state.run.glob("*"):
            name = entry.name.removesuffix(".lock")
            files = ProcessFiles(state, name)
            grace = float(files.stored_pids().get("grace", 0.0))
            if "." not in name:  # a controller process
                grace = GRACE_PERIOD_S
            self._remaining[name] = files, now + grace
        self.check()

    def __len__(self) -> int:
        return len(self._remaining)

    @property
    def functions(self) -> set[str]:
        """The functions whose replicas are among the processes."""
        return {name.partition(".")[0] for name in self._remaining if "." in name}

    def check(self) -> None:
        """Remove the files of exited processes, and kill processes past their grace period."""
        for name, (files, kill_at) in list(self._remaining.items()):
            if files.has_exited():
                files.clear()
                del self._remaining[name]
                continue
            leaders = _leaders(files)
            # A replica without a worker is only waiting for a router to fetch a result.
            is_useless = self._is_final_shutdown and "worker" not in leaders
            # A worker without its replica can't deliver a result.
            is_useless = is_useless or ("pid" not in leaders and "worker" in leaders)
            if is_useless or time.monotonic() >= kill_at:
                for leader in leaders.values():
                    kill_tree(leader)

    def terminate(self) -> None:
        """Send SIGTERM to all processes. Results are dropped, because no new router will start."""
        self._is_final_shutdown = True
        for files, _ in self._remaining.values():
            if (pid := _leaders(files).get("pid")) is not None:
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.kill(pid, signal.SIGTERM)

    def wait(self, *, skip_draining: bool = False) -> None:
        """Wait until all processes have exited. `skip_draining` ignores those that serve calls."""
        while any(not (skip_draining and _finishes_calls(name)) for name in self._remaining):
            time.sleep(POLL_INTERVAL_S)
            self.check()


def _finishes_calls(name: str) -> bool:
    return "." in name or name.startswith((GATEWAY, CADDY))


def clear(state: StateDirectory) -> None:
    """Remove the files that exist only while a controller runs. The caller holds the lock."""
    state.controller.unlink(missing_ok=True)
    for directory in (state.run, state.sockets):
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(directory)


def _leaders(files: ProcessFiles) -> dict[str, int]:
    """Return the stored PIDs of the processes that are still session leaders."""
    stored = files.stored_pids()
    leaders = {}
    for key in ("pid", "worker"):
        pid = int(stored.get(key, 0))
        with contextlib.suppress(ProcessLookupError, PermissionError):
            if pid > 1 and os.getsid(pid) == pid:
                leaders[key] = pid
    return leaders
