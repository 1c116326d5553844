"""The transactions of a move.

Invariants:
- No job is runnable in both stores: the source commits its marks before the destination commits
  the copies. Both transactions span the whole store, so a parent is never without its children.
- No job is runnable in neither for good. With its marks, the source commits a note that names the
  move, and with the copies, the destination commits a receipt. The next move between the two
  stores, in either direction, removes the marks of a move without a receipt.

A moved job's `owner` is the ID of its move.
"""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Callable
from typing import Any

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import jobs, metadata, notes, preview_names, runners
from funker.jobs.move import merge
from funker.jobs.move.merge import IS_MOVED, MOVE_NOTES, Counts, OnProgress
from funker.jobs.move.rows import RowReader
from funker.jobs.queue.store import CLAIM_TTL_S, MOVED, State
from funker.protocol.errors import FunkerError

#: The source's note about a move that the destination may not have committed. The number is the
#: version of the format.
_PENDING = f"{MOVE_NOTES}1:pending"
#: The prefix of the destination's receipts. The move's ID follows.
_RECEIPT = f"{MOVE_NOTES}1:received:"
#: A random value, with which `is_same_store` recognizes a database under another URL.
_PROBE = f"{MOVE_NOTES}1:probe"
#: How long to wait for another transaction on PostgreSQL's tables.
_LOCK_TIMEOUT_S = 60
_CLAIM_POLL_INTERVAL_S = 0.25
_UNFINISHED = (State.WAITING, State.RUNNING)

_c = jobs.c


class CannotMove(FunkerError):
    """Raised when a move isn't safe. Neither store was changed."""


def has_tables(store: Database) -> bool:
    with store.transaction() as connection:
        return sa.inspect(connection).has_table(jobs.name)


def count_unfinished(store: Database) -> int:
    """Count the unfinished jobs in a store of any release, and those of an interrupted move."""
    with store.transaction() as connection:
        is_unfinished: sa.ColumnElement[bool] = _c.state.in_(_UNFINISHED)
        if pending := _pending(store):
            marked = _c.state.in_([MOVED + state for state in _UNFINISHED])
            is_unfinished |= marked & (_c.owner == pending["id"])
        return connection.scalar(sa.select(sa.func.count()).where(is_unfinished)) or 0


def is_same_store(source: Database, destination: Database) -> bool:
    """Whether two URLs lead to one PostgreSQL store. A stored ID would also match its dump."""
    if not (source.is_shared and destination.is_shared and has_tables(destination)):
        return False
    probe = secrets.token_hex(16)
    source.upsert(notes, [{"name": _PROBE, "value": probe}])
    return _note(destination, _PROBE) == probe


def move(
    source: Database,
    destination: Database,
    on_phase: Callable[[str], None] = lambda _: None,
    *,
    on_progress: OnProgress = lambda *_: None,
) -> Counts:
    """Move everything. No job service may use the source. Raises `FunkerError`.

    `on_phase` is called with the name of each phase that has ended.
    """
    _wait_until_unused(source)
    _settle(source, destination, is_required=True)
    is_settled = _settle(destination, source, is_required=False)
    with source.transaction() as connection:
        names = connection.scalars(sa.select(notes.c.name).where(notes.c.name.startswith(_RECEIPT)))
        received = [name.removeprefix(_RECEIPT) for name in names]
    move_id = secrets.token_hex(8)
    with destination.transaction() as writing:
        _lock(destination)
        destination.upsert(notes, [{"name": _RECEIPT + move_id, "value": str(time.time())}])
        if is_settled:  # the jobs that come back replace their originals
            merge.delete_jobs(writing, IS_MOVED, _c.owner.in_(received))
        with source.transaction() as reading:
            _lock(source)
            pending = json.dumps({"id": move_id, "to": destination.name})
            source.upsert(notes, [{"name": _PENDING, "value": pending}])  # locks an SQLite file
            reader = RowReader(reading, to_postgresql=destination.is_shared)
            counts = merge.copy_all(reader, destination, on_progress)
            on_phase("copied")
            on_progress("marking {} jobs in the old store as moved", counts.jobs)
            marks = {"state": sa.literal(MOVED) + _c.state, "owner": move_id, **merge.NOT_QUEUED}
            reading.execute(jobs.update().where(~IS_MOVED).values(marks))
            with destination.errors():  # don't commit the marks if the destination is gone by now
                writing.execute(sa.select(1))
        on_phase("marked")
    on_phase("committed")
    with source.transaction() as connection:
        # If the source is used again, its schedules start anew, and repeat no run. A sign-in code
        # works only once, and a preview's name may have had another owner by then.
        is_obsolete = notes.c.name.startswith(merge.SCHEDULE_NOTES) | (notes.c.name == _PENDING)
        connection.execute(notes.delete().where(is_obsolete))
        connection.execute(metadata.tables["sign_in_codes"].delete())
        connection.execute(preview_names.delete())
    return counts


def _settle(store: Database, other: Database, *, is_required: bool) -> bool:
    """Complete or undo an interrupted move from `store` to `other`.

    If that move went to a third store, returns False, or raises `CannotMove` if `is_required`.
    """
    if (pending := _pending(store)) is None:
        return True
    with other.transaction():
        _lock(other)  # waits for a commit that is still under way
        is_committed = _note(other, _RECEIPT + pending["id"]) is not None
    if not is_committed and pending["to"] != other.name:
        if not is_required:
            return False
        raise CannotMove(
            f"a move from {store.name} to {pending['to']} was interrupted",
            hint="Finish that one first: run `funker up --move-jobs` with that store.",
        )
    with store.transaction() as connection:
        if not is_committed:
            former = {"state": sa.func.substr(_c.state, len(MOVED) + 1), "owner": ""}
            marked = jobs.update().where(IS_MOVED, _c.owner == pending["id"])
            connection.execute(marked.values(former))
        connection.execute(notes.delete().where(notes.c.name == _PENDING))
    return True


def _wait_until_unused(store: Database) -> None:
    """Wait for the claim of a killed job service to expire. Raises `CannotMove` if it doesn't."""
    if not store.is_shared:
        return
    now = sa.extract("epoch", sa.func.clock_timestamp())
    claims = sa.select(sa.func.count()).where(runners.c.leased_until > now)
    deadline = time.monotonic() + 1.5 * CLAIM_TTL_S
    while time.monotonic() < deadline:
        with store.transaction() as connection:
            if not connection.scalar(claims):
                return
        time.sleep(_CLAIM_POLL_INTERVAL_S)
    raise CannotMove(
        f"another job service uses {store.name}", hint="Stop its controller with `funker down`."
    )


def _lock(store: Database) -> None:
    """Keep other writers out of PostgreSQL's jobs until the transaction ends."""
    if store.is_shared:
        with store.transaction() as connection:
            # The transaction is idle while the other store works.
            connection.exec_driver_sql("SET LOCAL idle_in_transaction_session_timeout = 0")
            connection.exec_driver_sql("SET LOCAL statement_timeout = 0")
            connection.exec_driver_sql(f"SET LOCAL lock_timeout = '{_LOCK_TIMEOUT_S}s'")
            connection.exec_driver_sql(f"LOCK TABLE {jobs.name} IN EXCLUSIVE MODE")


def _pending(store: Database) -> dict[str, Any] | None:
    pending: dict[str, Any] | None = json.loads(_note(store, _PENDING) or "null")
    return pending


def _note(store: Database, name: str) -> str | None:
    with store.transaction() as connection:
        value: str | None = connection.scalar(sa.select(notes.c.value).where(notes.c.name == name))
    return value
