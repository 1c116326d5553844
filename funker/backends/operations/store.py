"""Stores operation records in a `LabelledStore`, and decides whether their holders are alive.

The clocks of two machines may differ. So, as in Kubernetes' leader election, a record expires when
an observer has seen no renewal for `LEASE_S` on its own clock.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from dataclasses import replace
from pathlib import Path

from funker.backends.labelled_store import OPERATION_LABEL, Item, LabelledStore
from funker.backends.operations.record import ENDED, OperationRecord
from funker.backends.records import Revisions, model_codec, revision_of

#: How long a record lasts without a renewal. Longer than a leader election of the swarm.
LEASE_S = 30.0
#: The state of a process that has exited, but whose parent hasn't waited for it.
ZOMBIE = "Z"
#: The ids of the records that this process holds.
own_ids: set[str] = set()


def _unknown(item: Item) -> OperationRecord:
    """An unreadable record counts as held, for as long as it gets new revisions."""
    function, revision = item.labels[OPERATION_LABEL], revision_of(item)
    return OperationRecord(function=function, id=f"{function}.{revision}", revision=revision)


_RECORDS = Revisions(OPERATION_LABEL, ".funker-operation-", model_codec(OperationRecord), _unknown)


class OperationStore:
    """Methods may raise `BackendError`. Thread-safe."""

    def __init__(self, store: LabelledStore) -> None:
        self._store = store
        self._lock = threading.Lock()
        #: When each pair of an id and its latest expiry was first observed.
        self._first_seen: dict[tuple[str, float], float] = {}
        self._observed_at = 0.0

    def read(self, function: str = "") -> dict[str, OperationRecord]:
        """Return the record of the function, or those of all functions, by name."""
        return _RECORDS.all(self._store, function)

    def save(self, record: OperationRecord) -> bool:
        """Store the record's next revision. Return False if another writer was faster."""
        record = replace(record, revision=record.revision + 1)
        return _RECORDS.save(self._store, record, record.function, record.revision)

    def remove(self, record: OperationRecord) -> None:
        """Remove the record, unless another writer has replaced it."""
        _RECORDS.remove_up_to(self._store, record.function, record.revision)

    def observe(self, now: float) -> dict[str, OperationRecord]:
        """Like `read`, but `expires` is 0 if the holder is gone. `now` is monotonic time."""
        records = self.read()
        # A holder renews only one of its records.
        by_expiry = sorted(records.values(), key=lambda record: record.expires)
        expiries = {record.id: record.expires for record in by_expiry}
        with self._lock:
            if now - self._observed_at > LEASE_S / 2:  # an outage may have prevented renewals
                self._first_seen = {}
            self._observed_at = now
            self._first_seen = {key: self._first_seen.get(key, now) for key in expiries.items()}
            expired = {id for (id, _), at in self._first_seen.items() if now - at >= LEASE_S}
        for name, record in records.items():
            is_gone = not record.expires or record.id in expired or _has_exited(record)
            records[name] = replace(record, expires=0.0 if is_gone else expiries[record.id])
        return records


def this_process() -> str:
    """Return `SCOPE PID`. Processes with the same scope see each other in /proc."""
    with contextlib.suppress(OSError):
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        namespace = Path("/proc/self/ns/pid").stat().st_ino
        return f"{socket.gethostname()}/{boot}/{namespace}/{os.getuid()} {os.getpid()}"
    return ""


def _has_exited(record: OperationRecord) -> bool:
    """Whether the holder is known to have ended, which spares the wait for its expiry."""
    scope, _, pid = record.process.rpartition(" ")
    if record.phase == ENDED or not scope or scope != this_process().rpartition(" ")[0]:
        return False
    if pid == str(os.getpid()):
        return record.id not in own_ids
    return process_state(pid) in ("", ZOMBIE)


def process_state(pid: str) -> str:
    """Return the letter for a process's state, as `ps` shows it. Empty if there is no process."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2][:1].decode()
    except FileNotFoundError, ProcessLookupError:
        return ""
