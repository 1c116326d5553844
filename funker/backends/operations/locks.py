"""The operation records that the current command has locked.

A holder can lose its record at any time. So it calls `require_lock` before each write to the
function, and in each wait. A thread shares the records if it runs in a copy of the context.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from funker.backends.errors import Overtaken, Preempted
from funker.backends.operations.record import ENDED, NORMAL_PRIORITY, OperationRecord
from funker.backends.operations.store import LEASE_S, OperationStore
from funker.names.canaries import function_of_canary


@dataclass
class LockedRecord:
    store: OperationStore
    record: OperationRecord
    #: The record of the preempted or interrupted command that this one has replaced.
    replaced: OperationRecord | None
    #: Whether the function may have leftovers of an unfinished change.
    needs_recovery: bool
    #: See `OperationRecord.unverified`. Stored with the next phase.
    unverified: str = ""
    #: See `OperationRecord.preview_project`.
    preview_project: str = ""
    #: The number of nested blocks that use the record, in any thread.
    users: int = 0
    #: Passes a Ctrl-C on to the thread that uses the record.
    is_interrupted: bool = False
    is_released: bool = False
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def stored(self) -> OperationRecord:
        """Return the stored record. Raises `Overtaken` if that isn't this command's."""
        name, kind = self.record.function, self.record.kind
        stored = self.store.read(name).get(name)
        if stored and stored.id == self.record.id:
            return stored
        hint = f"`funker ls` and `funker versions {name}` show what runs now."
        if stored and stored.priority > min(self.record.priority, NORMAL_PRIORITY):
            message = f"the {stored.kind} by {stored.holder} has cancelled this {kind} of {name}"
            raise Preempted(message, hint=hint)
        raise Overtaken(f"another command has taken over {name} from this {kind}", hint=hint)

    def renew(self, phase: str = "") -> None:
        """Extend the record, and enter a phase if one is given. Raises like `stored`."""
        with self._lock:
            if not self.is_released:
                self._save(phase or self.record.phase, time.time() + LEASE_S)

    def release(self, *, is_finished: bool) -> None:
        """Give up the record. That of an unfinished change stays, for the next holder."""
        with self._lock:
            self.is_released = True
            if self.unverified or not is_finished:
                self._save(self.record.phase, 0.0)
            elif self.replaced and self.replaced.expires:
                self._save(ENDED, time.time() + LEASE_S)
            else:
                self.store.remove(self.stored())

    def _save(self, phase: str, expires: float) -> None:
        while True:  # after a conflict, `stored` names the writer that has won
            record = replace(
                self.stored(),
                phase=phase,
                expires=expires,
                unverified=self.unverified,
                preview_project=self.preview_project,
            )
            if self.store.save(record):
                self.record = record
                return


#: By the name of their function.
current_locks = ContextVar[Mapping[str, LockedRecord]](
    "current_locks", default=MappingProxyType({})
)


def require_lock(function: str) -> None:
    """Raise `Overtaken` if this command has lost the record of a function, or of a canary's."""
    for name in (function, function_of_canary(function)):
        if lock := current_locks.get().get(name):
            if lock.is_interrupted:
                lock.is_interrupted = False  # the cleanup may still write
                raise KeyboardInterrupt
            lock.stored()


def enter_phase(function: str, phase: str) -> None:
    """Store a phase of `record.LEFT_BEHIND`. Raises `Overtaken` if the record is lost."""
    if (lock := current_locks.get().get(function)) and lock.record.phase != phase:
        lock.renew(phase)


def announce_preview_project(function: str, project: str) -> None:
    """Store `OperationRecord.preview_project`, if this command holds the function's record."""
    for name in (function, function_of_canary(function)):
        if (lock := current_locks.get().get(name)) and lock.preview_project != project:
            lock.preview_project = project
            lock.renew()


def swap_unverified(function: str, version: str) -> str:
    """Set the version that the reconciler verifies if this command ends. Return the last one."""
    if (lock := current_locks.get().get(function)) is None:
        return ""
    previous, lock.unverified = lock.unverified, version
    return previous
