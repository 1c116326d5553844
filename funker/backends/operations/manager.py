"""Takes and releases operation records.

Invariants:

- A function has one holder at a time. Several records are taken in the order of their names.
- A command that may start code gets no further while the app is stopped for a release command.
- Whoever replaces the record of an unfinished change cleans up after it. An app whose release
  command has lost its deploy stays stopped, because the state of its data is unknown.
"""

from __future__ import annotations

import contextlib
import math
import secrets
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from dataclasses import replace
from typing import Literal, NamedTuple, Protocol

from funker.backends.errors import BackendError, Busy, NameTaken
from funker.backends.labelled_store import LabelledStore
from funker.backends.operations.locks import LockedRecord, current_locks, require_lock
from funker.backends.operations.record import (
    ENDED,
    KINDS,
    LEFT_BEHIND,
    NORMAL_PRIORITY,
    OperationRecord,
)
from funker.backends.operations.store import LEASE_S, OperationStore, own_ids, this_process
from funker.names.users import user_at_host
from funker.progress_log import report_note, report_warning

#: Several renewals may fail before a record expires.
RENEW_INTERVAL_S = LEASE_S / 6
#: Limits the wait of a command that already has other records, which could be a deadlock.
_NESTED_TIMEOUT_S = 2 * LEASE_S
#: How long Ctrl-C waits for other threads to undo their changes.
_INTERRUPT_TIMEOUT_S = 10.0
_POLL_INTERVAL_S = 0.25

#: `ended` means that no deploy has read the command's result.
ReleaseState = Literal["none", "running", "ended"]


class Leftovers(Protocol):
    """What an unfinished change can leave on a backend. The function may not exist."""

    def release_state(self, name: str) -> ReleaseState:
        """Return the state of its own release command, or of the one that it has stopped for."""

    def is_stopped(self, name: str) -> bool:
        """Whether a `stop-first` change has scaled the function to zero."""

    def clear_release(self, name: str) -> None:
        """Remove what is left of a release command that has ended."""

    def recover(self, name: str) -> None:
        """End any preflight or move, and undo the stop unless a release command is left."""


class Requester(NamedTuple):
    """The client for which the controller makes a change."""

    name: str
    #: The monotonic time until which it can wait.
    deadline: float = math.inf


requester = ContextVar[Requester | None]("requester", default=None)


class Operations:
    """The operation records of one backend. Methods may raise `BackendError`. Thread-safe."""

    def __init__(self, store: LabelledStore, leftovers: Leftovers) -> None:
        self.store = OperationStore(store)
        self.leftovers = leftovers

    def unfinished(self) -> dict[str, OperationRecord]:
        """Return the changes in progress by function. `expires` is 0 for an interrupted one."""
        records = self.store.observe(time.monotonic())
        return {name: record for name, record in records.items() if record.phase != ENDED}

    @contextlib.contextmanager
    def lock(self, kind: str, *names: str, deploy_id: str = "") -> Iterator[None]:
        """Lock the records of these functions, by full name, for a change of one of `KINDS`.

        Reentrant. Raises `Busy` if it can't wait for another holder.
        """
        outer = {name: lock for name, lock in current_locks.get().items() if not lock.is_released}
        shared = [outer[name] for name in names if name in outer]
        for lock in shared:
            lock.users += 1
        try:
            missing = sorted({*names} - outer.keys())
            with self._taken(kind, missing, deploy_id) if missing else contextlib.nullcontext():
                yield
        except Exception:
            for lock in shared:
                lock.needs_recovery = True
            raise
        finally:
            for lock in shared:
                lock.users -= 1

    @contextlib.contextmanager
    def lock_all(self, kind: str, find_names: Callable[[], set[str]]) -> Iterator[None]:
        """Like `lock`, for a set of functions that may grow during the wait."""
        while True:
            names = find_names()
            with self.lock(kind, *names):
                if find_names() <= names:
                    yield
                    return

    def release(self, name: str) -> None:
        """Release one record of the enclosing `lock`, if it has that. Raises no `BackendError`."""
        lock = current_locks.get().get(name)
        if lock is None or lock.is_released:
            return
        with contextlib.suppress(BackendError):  # the record is lost, or will expire
            try:
                self._recover(lock)
            finally:
                lock.release(is_finished=not lock.needs_recovery)

    def wait_while_stopped(self, kind: str, name: str) -> None:
        """Wait for a `stop-first` change, before a command that only runs the function's code."""
        if self.leftovers.is_stopped(name):
            with self.lock(kind, name):
                pass

    def wait_for_release_command(self, name: str, deadline: float = math.inf) -> None:
        """Wait until the release command of an earlier deploy has ended, if one runs."""
        pause = _Wait(name, deadline)
        while self.leftovers.release_state(name) == "running":
            require_lock(name)
            pause("release command of an earlier deploy")

    @contextlib.contextmanager
    def _taken(self, kind: str, names: Iterable[str], deploy_id: str) -> Iterator[None]:
        outer = current_locks.get()
        holder, deadline = requester.get() or Requester(user_at_host())
        if KINDS[kind].is_automatic:
            holder, deadline = "the controller", -math.inf
        if outer:
            deadline = min(deadline, time.monotonic() + _NESTED_TIMEOUT_S)
        record = OperationRecord(
            function="",
            id=secrets.token_hex(8),
            holder=holder,
            process=this_process(),
            kind=kind,
            deploy_id=deploy_id,
        )
        taken: dict[str, LockedRecord] = {}
        is_done = threading.Event()
        threading.Thread(target=_renew, args=(taken, is_done), name="renewal", daemon=True).start()
        own_ids.add(record.id)
        try:
            for name in names:
                taken[name] = self._take(replace(record, function=name), deadline)
                current_locks.set({**outer, **taken})
                self._prepare(taken[name], deadline)
            with self.lock(kind, *taken):
                yield
        except KeyboardInterrupt:
            _interrupt([lock for lock in taken.values() if not lock.is_released])
            raise
        finally:
            try:
                for name in taken:
                    self.release(name)
            finally:
                is_done.set()
                own_ids.discard(record.id)
                current_locks.set(outer)

    def _take(self, record: OperationRecord, deadline: float) -> LockedRecord:
        name = record.function
        pause = _Wait(name, deadline)
        while True:
            seen = self.store.read(name)
            other = self.store.observe(time.monotonic()).get(name) if seen else None
            unfinished = other if other and other.phase != ENDED else None
            if unfinished and unfinished.blocks(record):
                pause(str(unfinished))
                continue
            if seen and self.store.read(name) != seen:  # released just before its holder exited
                continue
            now, revision = time.time(), other.revision if other else 0
            record = replace(record, started=now, expires=now + LEASE_S, revision=revision)
            keeps_replicas = record.priority <= KINDS["rollback"].priority
            record = replace(
                record, unverified=unfinished.unverified if unfinished and keeps_replicas else ""
            )
            if self.store.save(record):
                break
        if unfinished and unfinished.expires and unfinished.priority:
            report_note(f"{name}: cancelling the {unfinished}")
        return LockedRecord(
            self.store,
            record,
            unfinished,
            needs_recovery=unfinished is not None,
            unverified=record.unverified,
        )

    def _prepare(self, lock: LockedRecord, deadline: float) -> None:
        """Deal with the leftovers of earlier commands, whether or not they had a record."""
        name, kind = lock.record.function, KINDS[lock.record.kind]
        state = self.leftovers.release_state(name)
        if state != "none" and self.leftovers.is_stopped(name):
            if kind.after_migration != "ignore":
                self.wait_for_release_command(name, deadline)
            if kind.after_migration == "refuse":
                raise NameTaken(
                    f"{name} is stopped for a release command, whose deploy was interrupted",
                    hint="Check its data, and deploy again. Nothing was changed.",
                )
        elif state == "ended":
            self.leftovers.clear_release(name)
        if kind.priority <= NORMAL_PRIORITY:  # an urgent command cleans up afterwards
            self._recover(lock)

    def _recover(self, lock: LockedRecord) -> None:
        if lock.needs_recovery:
            lock.stored()
            self.leftovers.recover(lock.record.function)
            lock.needs_recovery = False


class _Wait:
    """Pauses between two polls, and says what for."""

    def __init__(self, name: str, deadline: float) -> None:
        self._name = name
        self._deadline = deadline
        self._reported = ""

    def __call__(self, obstacle: str) -> None:
        if time.monotonic() >= self._deadline:
            raise Busy(f"{self._name} is busy with the {obstacle}", hint="Try again after that.")
        if obstacle != self._reported:
            self._reported = obstacle
            report_note(f"{self._name}: waiting for the {obstacle}")
        time.sleep(_POLL_INTERVAL_S)


def _renew(taken: dict[str, LockedRecord], is_done: threading.Event) -> None:
    """Keep renewing one of the records, which keeps all of them alive."""
    while not is_done.wait(RENEW_INTERVAL_S):
        for lock in [*taken.values()]:
            with contextlib.suppress(BackendError):  # `require_lock` reports a lost record
                if not lock.is_released:
                    lock.renew()
                    break


def _interrupt(records: list[LockedRecord]) -> None:
    """Pass a Ctrl-C on to other threads, say what is left, and leave that to the next holder."""
    for lock in records:
        lock.is_interrupted = True
    deadline = time.monotonic() + _INTERRUPT_TIMEOUT_S
    with contextlib.suppress(KeyboardInterrupt):
        while any(lock.users for lock in records) and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_S)
    for lock in records:
        name, kind, phase = lock.record.function, lock.record.kind, lock.record.phase
        report_warning(f"the {kind} of {name} was interrupted: {LEFT_BEHIND[phase]}")
        with contextlib.suppress(BackendError):
            lock.release(is_finished=phase == "preparing" and not lock.needs_recovery)
