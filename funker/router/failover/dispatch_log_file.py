"""Storage for the dispatch log: one memory-mapped ring buffer file per router.

The files belong on a tmpfs that outlives the routers. Appending an entry then copies about 90 bytes
and never waits for a disk. A reboot loses the logs entirely, so a partial log is never mistaken for
a complete one. `dispatch_log_remote` fetches the logs of routers on other nodes.
"""

from __future__ import annotations

import mmap
import os
import re
import struct
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple, Protocol

from funker.router.core.state.dispatch_log import ABANDONED, NOT_DISPATCHED, Dispatch

#: A log entry: call id, replica routing id, time, router stamp, and whether the outcome was
#: forwarded. A longer routing id is truncated and then matches no replica, which is safe.
_ENTRY = struct.Struct("=32s40sdQ?")
#: Entries per ring buffer. Older entries are overwritten, and the fate of their calls is unknown.
RING_ENTRIES = 1 << 16
#: The file's header: the number of entries ever appended, including overwritten ones.
_COUNT = struct.Struct("=Q")
#: Number of router logs to keep. Each takes 5.5 MiB.
MAX_ROUTER_LOGS = 8
_is_epoch = re.compile(r"[0-9a-f]{32}").fullmatch


class RemoteLog(NamedTuple):
    """A copy, taken at `at`, of a log on another node. Add `clock_offset` to its timestamps."""

    data: bytes
    at: float
    clock_offset: float


class RemoteSource(Protocol):
    """Fetches dispatch logs from other nodes."""

    def fetch(self, epoch: str, after: float) -> RemoteLog | None:
        """Return a copy of a router's log taken no earlier than `after`, or None if unavailable."""


class DispatchLogFile:
    """Writes this router's dispatch log, and reads those of previous routers, in `directory`.

    Raises `OSError` if the log file can't be created.
    """

    def __init__(self, directory: Path, epoch: str, remote: RemoteSource | None = None) -> None:
        self._directory = directory
        self._remote = remote
        directory.mkdir(parents=True, exist_ok=True)
        log_files = [path for path in directory.iterdir() if _is_epoch(path.name)]
        old = sorted(log_files, key=lambda path: path.stat().st_mtime_ns)
        for path in old[: 1 - MAX_ROUTER_LOGS]:
            path.unlink(missing_ok=True)
        self._previous = old[-1].name if old else ""
        descriptor = os.open(directory / epoch, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        with open(descriptor, "r+b") as file:
            # Allocate the file now: writing to a sparse mapping on a full tmpfs is fatal.
            file.write(bytes(_size(RING_ENTRIES)))
            file.flush()
            self._map = mmap.mmap(file.fileno(), 0)
        self._count = 0
        self._local_logs: dict[str, _LogReader] = {}
        self._remote_logs: dict[str, tuple[RemoteLog, _LogReader]] = {}

    def append(self, id: str, peer: bytes, stamp: int, *, completed: bool = False) -> None:
        """Record that the router is about to send the call to `peer`.

        With `completed`, the router is about to forward the outcome instead. The peer of
        `NOT_DISPATCHED` records that the call is queued again.
        """
        offset = _size(self._count % RING_ENTRIES)
        _ENTRY.pack_into(self._map, offset, id.encode(), peer, time.monotonic(), stamp, completed)
        self._count += 1
        _COUNT.pack_into(self._map, 0, self._count)

    def find(self, routers: Mapping[str, int], id: str, after: float) -> Dispatch | None:
        logs = [self._log_of(epoch, after) for epoch in routers]
        stamps = routers.values()
        entries = [
            log.find(id, stamp) if log else None for log, stamp in zip(logs, stamps, strict=True)
        ]
        if ABANDONED in entries:
            return ABANDONED
        available = [entry for entry in entries if entry is not None]
        dispatched = [entry for entry in available if entry != NOT_DISPATCHED]
        # Clocks on different nodes are too imprecise to order two dispatches.
        if len(available) < len(entries) or (
            len(dispatched) > 1 and any(log and log.clock_offset for log in logs)
        ):
            return None
        latest = max(dispatched, key=lambda entry: entry.at, default=NOT_DISPATCHED)
        return latest if latest.peer else NOT_DISPATCHED

    def is_completed(self, id: str) -> bool:
        log = self._log_of(self._previous, 0.0)
        entry = log.find(id, 0) if log is not None else None
        return entry is not None and entry.completed

    def _log_of(self, epoch: str, after: float) -> _LogReader | None:
        if not _is_epoch(epoch):
            return None
        if epoch not in self._local_logs:
            if (log := _LogReader.of(self._directory / epoch)) is None:
                return self._fetch(epoch, after)
            self._local_logs[epoch] = log
        return self._local_logs[epoch]

    def _fetch(self, epoch: str, after: float) -> _LogReader | None:
        if self._remote is None or (remote_log := self._remote.fetch(epoch, after)) is None:
            return None
        if epoch not in self._remote_logs or self._remote_logs[epoch][0] is not remote_log:
            while len(self._remote_logs) >= MAX_ROUTER_LOGS:
                del self._remote_logs[next(iter(self._remote_logs))]
            self._remote_logs[epoch] = (
                remote_log,
                _LogReader(remote_log.data, remote_log.clock_offset),
            )
        return self._remote_logs[epoch][1]


def read_log(directory: Path, epoch: str) -> bytes:
    """Return a copy of a router's log for another node. Empty if this node doesn't have it."""
    if not _is_epoch(epoch):
        return b""
    try:
        with (directory / epoch).open("rb", buffering=0) as file:
            data = bytearray(file.readall())
            if len(data) != _size(RING_ENTRIES):
                return b""
            (count,) = _COUNT.unpack_from(data)
            # Re-read the oldest entry last. If the router has appended meanwhile, it overwrote that
            # entry first, and the newer stamp shows the reader that entries are missing.
            oldest = _size(count % RING_ENTRIES)
            file.seek(oldest)
            data[oldest : oldest + _ENTRY.size] = file.read(_ENTRY.size)
    except FileNotFoundError:
        return b""
    return bytes(data[: _size(min(count, RING_ENTRIES))])


def _size(entries: int) -> int:
    """Return the size in bytes of a log file with this many entries."""
    return _COUNT.size + entries * _ENTRY.size


class _LogReader:
    """An index over one router's log, which that router may still be appending to."""

    def __init__(self, ring: mmap.mmap | bytes, clock_offset: float = 0.0) -> None:
        #: Seconds to add to the router's clock to get this node's. 0 on the same node.
        self.clock_offset = clock_offset
        self._ring = ring
        self._seen = 0
        self._index: dict[bytes, Dispatch] = {}

    @classmethod
    def of(cls, path: Path) -> _LogReader | None:
        """Open a log file. Return None if it is missing or incomplete."""
        try:
            with path.open("rb") as file:
                ring = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        except OSError, ValueError:
            return None
        return cls(ring) if len(ring) == _size(RING_ENTRIES) else None

    def find(self, id: str, stamp: int) -> Dispatch | None:
        (count,) = _COUNT.unpack_from(self._ring, 0)
        if len(self._index) > 2 * RING_ENTRIES:  # mostly overwritten entries, so rebuild the index
            self._index = {}
            self._seen = 0
        for n in range(max(self._seen, count - RING_ENTRIES), count):
            entry = self._entry(n)
            self._index[entry[0]] = Dispatch(
                entry[1].rstrip(b"\0"), entry[2] + self.clock_offset, entry[4]
            )
        self._seen = count
        if (dispatch := self._index.get(id.encode())) is not None:
            return ABANDONED if dispatch.peer == ABANDONED.peer else dispatch
        # A missing entry is conclusive only if all overwritten entries predate this stamp.
        is_complete = count <= RING_ENTRIES or self._entry(count - RING_ENTRIES)[3] < stamp
        return NOT_DISPATCHED if is_complete else None

    def _entry(self, n: int) -> tuple[bytes, bytes, float, int, bool]:
        return _ENTRY.unpack_from(self._ring, _size(n % RING_ENTRIES))
