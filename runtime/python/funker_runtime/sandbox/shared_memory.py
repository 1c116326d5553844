"""Removes named semaphores and shared memory after a call.

`sem_open`, `shm_open` and Python's `multiprocessing` can only create their files in /dev/shm, so
concurrent calls share that directory, and nothing records which call created a file. But a file
can't belong to a call that started after the file's last change. The cleanup after a call therefore
removes all files that are older than every running call. The same empties the /tmp of a replica
with one slot.
"""

from __future__ import annotations

import math
import mmap
import os
import stat
import time

from funker_runtime import linux
from funker_runtime.sandbox import call_directories, private_mounts

# This runs in processes that should stay small, so it avoids pathlib.
# ruff: noqa: PTH101, PTH108, PTH112, PTH116, PTH118, PTH208

DIRECTORY = "/dev/shm"  # noqa: S108 - fixed by the C library

#: The clock behind file timestamps, which ticks every few milliseconds. By this clock, a call's
#: files are never older than the call. Python has no constant for it.
_CLOCK_REALTIME_COARSE = 5
_TIMESTAMP_BYTES = 8


class CallStartTimes:
    """The start time of each slot's call, in memory shared by the main process and the supervisors.

    The main process records the start of a call, and the supervisor clears it during the cleanup.
    """

    def __init__(self, slots: int) -> None:
        self._times = mmap.mmap(-1, slots * _TIMESTAMP_BYTES)  # 0 for slots without a call

    def record(self, slot: int) -> None:
        now = time.clock_gettime_ns(_CLOCK_REALTIME_COARSE)
        self._times[slot * _TIMESTAMP_BYTES : (slot + 1) * _TIMESTAMP_BYTES] = now.to_bytes(
            _TIMESTAMP_BYTES, "little"
        )

    def clear(self, slot: int) -> None:
        self._times[slot * _TIMESTAMP_BYTES : (slot + 1) * _TIMESTAMP_BYTES] = bytes(
            _TIMESTAMP_BYTES
        )

    def earliest(self) -> float:
        """Return the earliest start time in nanoseconds, or infinity if no call is running."""
        snapshot = self._times[:]
        times = (
            snapshot[offset : offset + _TIMESTAMP_BYTES]
            for offset in range(0, len(snapshot), _TIMESTAMP_BYTES)
        )
        return min(
            filter(None, (int.from_bytes(packed, "little") for packed in times)), default=math.inf
        )

    def hide_from_forks(self) -> None:
        """Keep future children from inheriting the mapping, since a call could write to it."""
        self._times.madvise(mmap.MADV_DONTFORK)


class SweptDirectory:
    """Cleans up the calls' files in a directory. Each supervisor inherits its own instance."""

    def __init__(self, path: str, start_times: CallStartTimes) -> None:
        self.path = path
        self._start_times = start_times
        self._slot = 0
        # The image's files, mounts, and those of a preloaded handler. They are kept.
        self._kept = frozenset(os.listdir(self.path))
        self._mode = stat.S_IMODE(os.stat(self.path).st_mode)
        #: The directory's ctime when it was last seen without files of calls.
        self._empty_since = 0

    def bind_slot(self, slot: int) -> None:
        self._slot = slot
        self._start_times.hide_from_forks()

    def clear(self, deadline: float) -> bool:
        """Remove the files that no running call can own. Return False on failure."""
        self._start_times.clear(self._slot)
        try:
            state = os.stat(self.path)
            if (changed := state.st_ctime_ns) == self._empty_since:
                return True
            if stat.S_IMODE(state.st_mode) != self._mode:
                os.chmod(self.path, self._mode)  # the directory may belong to the user
            now = time.clock_gettime_ns(_CLOCK_REALTIME_COARSE)
            new_names = [name for name in os.listdir(self.path) if name not in self._kept]
            if not new_names and changed < now:  # a second change in the same tick would be missed
                self._empty_since = changed
            # Read this after the listing, so that calls that start later can't own these files.
            earliest_start = self._start_times.earliest()
            paths = [os.path.join(self.path, name) for name in new_names]
            return not [path for path in paths if not _remove(path, earliest_start, deadline)]
        except OSError:
            return False


def _remove(path: str, before: float, deadline: float) -> bool:
    """Remove a file unless it has changed since `before`. Return False on failure."""
    try:
        state = os.lstat(path)
        if state.st_ctime_ns >= before or os.geteuid() not in (0, state.st_uid):
            return True  # other users' files come from outside of the replica
        if stat.S_ISDIR(state.st_mode):
            return call_directories.remove(path, deadline)
        os.unlink(path)
    except FileNotFoundError:
        pass
    except OSError:
        return False
    return True


def make_private() -> bool:
    """Give this process and its children a private /dev/shm. Return False on failure.

    A container already has one. Elsewhere this mounts a tmpfs. Call this in the zygote while it is
    single-threaded.
    """
    if linux.namespace_ends_with(os.getppid()):
        return os.path.isdir(DIRECTORY)
    # A partial failure couldn't be undone, so try it in a child process first.
    if (pid := os.fork()) == 0:
        os._exit(0 if private_mounts.mount_tmpfs(DIRECTORY) else 1)
    return os.waitpid(pid, 0)[1] == 0 and private_mounts.mount_tmpfs(DIRECTORY)
