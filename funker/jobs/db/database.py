"""The connection to the job store's database, SQLite or PostgreSQL.

This module hides the differences between the two. An SQLite file is used by a single process.
Processes that share a PostgreSQL database synchronize with `lock` (an advisory lock) and `notify`
(LISTEN/NOTIFY).
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from sqlalchemy.dialects import postgresql, sqlite

from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import jobs, migrate
from funker.protocol.errors import FunkerError, QueueFull
from funker.spec.parse.store_file import NOT_A_STORE, STORE_FORMS_HINT, is_mistaken_store
from funker.spec.parse.values import SpecError

#: How long an SQLite transaction waits for another process's lock.
SQLITE_BUSY_TIMEOUT_S = 5.0
#: Connection options. With these TCP keepalives, a dead connection is detected in about 10 seconds.
_POSTGRESQL_OPTIONS: dict[str, Any] = {
    "client_encoding": "utf8",  # otherwise a database without an encoding returns bytes
    "connect_timeout": 5,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "tcp_user_timeout": 10_000,
}
#: PostgreSQL aborts a transaction that is idle for this long, and releases its locks.
IDLE_TRANSACTION_TIMEOUT_S = 10.0
#: The first SQLite version that supports `RETURNING`.
MIN_SQLITE_VERSION = (3, 35)
#: PostgreSQL's LISTEN/NOTIFY channel. Its hash is also the key of the advisory lock.
_CHANNEL = "funker_jobs"
#: PostgreSQL's error code for a write on a read-only connection, such as to a standby.
_READ_ONLY = "25006"
#: PostgreSQL's error code for a transaction that it aborted to resolve a deadlock.
_DEADLOCK = "40P01"

_begin_sqlite = Prepared(sa.text("BEGIN").columns())
_take_lock = Prepared(sa.select(sa.func.pg_advisory_xact_lock(sa.func.hashtext(_CHANNEL))))
_notify = Prepared(sa.select(sa.func.pg_notify(_CHANNEL, sa.bindparam("payload", type_=sa.String))))


class StoreUnreachable(QueueFull):
    """Raised when the database can't be reached, or the connection is lost."""


class Deadlock(QueueFull):
    """Raised when the database has aborted a transaction in a deadlock. A retry can succeed."""


class BadStore(FunkerError):
    """Raised when the configured store is corrupt, invalid or unsupported."""


class NoStore(FunkerError):
    """Raised when a store that should exist has no tables. Creating them would hide data loss."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"the job store {name} is missing or empty",
            hint="Restore it, or start without its jobs: `funker up --new-jobs`.",
        )


class Database:
    """A database with up to three connections, which reconnect after errors. Thread-safe.

    `transaction`, `reading` and `urgent_transaction` each use their own. With SQLite, only
    `transaction` writes, so SQLite never reports a conflict between two transactions.
    """

    def __init__(self, location: str, *, migrates: bool = True, creates: bool = True) -> None:
        """Connect and migrate. `location` is a file path or `postgresql://user:password@host/name`.

        Raises `BadStore` or `NewerStore` if the store is unusable, and `QueueFull` for a transient
        error. Without `migrates`, the first transaction connects, and the tables stay as they are.
        Without `creates`, a store that has no tables raises `NoStore`, and stays as it is.
        """
        url = _url(location)
        # An existing file may have jobs, whatever its name.
        if is_mistaken_store(location) and not os.path.lexists(location):
            raise BadStore(f"FUNKER_STORE: {NOT_A_STORE}", hint=STORE_FORMS_HINT)
        self.is_shared = url.get_backend_name() == "postgresql"
        self.name = name_of(location)
        # A connection would create the file, and delete the write-ahead log of an empty one.
        if not creates and (file := file_of(location)) and _is_empty(file):
            raise NoStore(self.name)
        self._lock = threading.RLock()
        self._connection: sa.Connection | None = None
        self._idle_connections: dict[sa.Engine, sa.Connection] = {}
        self._upserts: dict[sa.Table, Prepared] = {}
        self._read_lock = threading.Lock()
        self._urgent_lock = threading.Lock()
        #: Called for each error that indicates an unhealthy store, in the query's thread.
        self.on_error: Callable[[FunkerError], None] = lambda _: None
        self._engine = _create_engine(url)
        self._read_engine = _create_engine(url)
        self._urgent_engine = _create_engine(url)
        if not migrates:
            return
        try:
            with self.transaction() as connection:
                self.lock()
                if not (creates or sa.inspect(connection).has_table(jobs.name)):
                    raise NoStore(self.name)
                migrate(connection, self.name)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        with self._lock:
            self._disconnect(self._engine)
        with self._read_lock:
            self._disconnect(self._read_engine)
        with self._urgent_lock:
            self._disconnect(self._urgent_engine)

    def close_for_exit(self) -> None:
        """Leave an SQLite store whole in its main file, and block all later transactions.

        SQLite merges and deletes its write-ahead log when the last connection closes.
        """
        if self.is_shared:
            return
        for lock, engine in ((self._lock, self._engine), (self._read_lock, self._read_engine)):
            lock.acquire()
            self._disconnect(engine)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[sa.Connection]:
        """Run a transaction that is durable on exit. Nested transactions join the outer one.

        Raises `QueueFull` if the database can't execute it. The transaction is then rolled back,
        unless the connection was lost during the commit, in which case its fate is unknown. Raises
        `SpecError` for a value that the database can't store.
        """
        with self._lock:
            if self._connection is not None:
                yield self._connection
                return
            with self._begin(self._engine) as connection:
                self._connection = connection
                try:
                    yield connection
                finally:
                    self._connection = None

    def execute(self, statement: Prepared, /, **values: object) -> list[Any]:
        """Run a prepared statement in `transaction`, and return its rows as named tuples."""
        with self._lock:
            if self._connection is not None:  # as `transaction` would, but in half the time
                return statement.execute(self._connection, values)
        with self.transaction() as connection:
            return statement.execute(connection, values)

    @contextlib.contextmanager
    def reading(self) -> Iterator[sa.Connection]:
        """Run queries on the second connection, so that a slow one doesn't delay `transaction`.

        The queries see only committed data. Not reentrant. Raises the same errors as `transaction`.
        """
        with self._read_lock, self._begin(self._read_engine) as connection:
            yield connection

    @contextlib.contextmanager
    def urgent_transaction(self) -> Iterator[sa.Connection]:
        """Run a short transaction that doesn't wait for `transaction`. Only for PostgreSQL.

        Not reentrant. Raises the same errors as `transaction`.
        """
        with self._urgent_lock, self._begin(self._urgent_engine) as connection:
            yield connection

    @contextlib.contextmanager
    def _begin(self, engine: sa.Engine) -> Iterator[sa.Connection]:
        try:
            connection = self._idle_connections.pop(engine, None) or engine.connect()
        except sa.exc.DBAPIError as error:
            raise self._translate(error, is_connected=False) from None
        with self.errors(), self._releasing(connection), connection.begin():
            if not self.is_shared:
                _begin_sqlite.execute(connection, {})
            yield connection

    @contextlib.contextmanager
    def errors(self) -> Iterator[None]:
        """Translate this database's errors, also within the transaction of another database."""
        try:
            yield
        except sa.exc.IntegrityError:
            raise  # a bug in this program
        except sa.exc.DBAPIError as error:
            raise self._translate(error, is_connected=not error.connection_invalidated) from None

    @contextlib.contextmanager
    def _releasing(self, connection: sa.Connection) -> Iterator[None]:
        """Return a connection to its pool on exit, or keep it for the next transaction."""
        try:
            yield
        except BaseException:
            connection.close()
            raise
        if self.is_shared:
            connection.close()  # the pool pings it before its next use
        else:
            # A file needs no ping, and the pool would take a fifth of a short transaction's time.
            self._idle_connections[connection.engine] = connection

    def _disconnect(self, engine: sa.Engine) -> None:
        """Close an engine's connection, unless it is in use. The next transaction opens another."""
        if connection := self._idle_connections.pop(engine, None):
            connection.close()
        engine.dispose()

    def lock(self) -> None:
        """Take a lock shared by all processes, and hold it until the transaction ends."""
        if self.is_shared:
            self.execute(_take_lock)

    def notify(self, payload: str) -> None:
        """Send a notification to all processes when the transaction commits."""
        if self.is_shared:
            self.execute(_notify, payload=payload)

    async def notifications(self) -> AsyncIterator[str]:
        """Yield the payloads of the notifications that processes send with `notify`.

        Yields "" first, to signal that earlier notifications may have been missed. Raises
        `QueueFull` when the connection is lost.
        """
        import psycopg

        _, connect_args = self._engine.dialect.create_connect_args(self._engine.url)
        options = {**connect_args, **_POSTGRESQL_OPTIONS, "autocommit": True}
        try:
            connection = await psycopg.AsyncConnection.connect(**options)
            async with connection:
                await connection.execute(f"LISTEN {_CHANNEL}")
                yield ""
                async for notification in connection.notifies():
                    yield notification.payload
        except psycopg.Error as error:
            raise StoreUnreachable(f"{self.name} stopped sending notifications: {error}") from None

    def insert(self, table: sa.Table) -> postgresql.Insert | sqlite.Insert:
        return postgresql.insert(table) if self.is_shared else sqlite.insert(table)

    def upsert(self, table: sa.Table, rows: Sequence[Mapping[str, Any]]) -> None:
        """Insert or update rows. Skips unchanged rows, because every process receives every row."""
        if not rows:
            return
        with self.transaction() as connection:
            if table not in self._upserts:
                self._upserts[table] = Prepared(self._build_upsert(table))
            self._upserts[table].execute_many(connection, rows)

    def _build_upsert(self, table: sa.Table) -> sa.Insert:
        insert = self.insert(table)
        keys = [*table.primary_key.columns]
        changed = {
            column.name: insert.excluded[column.name] for column in table.c if column not in keys
        }
        differs = sa.or_(*(table.c[name] != value for name, value in changed.items()))
        return insert.on_conflict_do_update(index_elements=keys, set_=changed, where=differs)

    def _translate(self, error: sa.exc.DBAPIError, *, is_connected: bool) -> FunkerError:
        # Neither error means that the store is unhealthy, so `on_error` isn't called.
        if isinstance(error, sa.exc.DataError):
            return SpecError("input", f"the job store rejected a value: {error.orig}")
        if getattr(error.orig, "sqlstate", "") == _DEADLOCK:
            hint = "Nothing was changed. Try again."
            return Deadlock("two transactions deadlocked in the job store", hint=hint)
        translated = self._classify(error, is_connected=is_connected)
        self.on_error(translated)
        return translated

    def _classify(self, error: sa.exc.DBAPIError, *, is_connected: bool) -> FunkerError:
        if getattr(error.orig, "sqlite_errorname", "").startswith("SQLITE_READONLY") or (
            getattr(error.orig, "sqlstate", "") == _READ_ONLY
        ):
            self._disconnect(self._engine)  # a reopened database may be writable
            self._disconnect(self._urgent_engine)
        code = getattr(error.orig, "sqlite_errorcode", None)
        if code == sqlite3.SQLITE_NOTADB:
            hint = "Move the file elsewhere, or set FUNKER_STORE to another file."
            return BadStore(f"{self.name} is not a database", hint=hint)
        if code == sqlite3.SQLITE_CORRUPT:
            hint = "Stop funker, and restore a copy, or the output of `sqlite3 FILE .recover`."
            return BadStore(f"{self.name} is damaged: {error.orig}", hint=hint)
        reason = str(error.orig).strip()
        if not is_connected:
            hint = "Funker keeps trying. Check whether the database is running and reachable."
            return StoreUnreachable(
                f"no connection to the jobs' store {self.name}: {reason}", hint=hint
            )
        hint = "Nothing was changed. Check the store's disk."
        return QueueFull(f"the jobs' store is not available: {reason}", hint=hint)


def name_of(location: str) -> str:
    """Return a store's path, or its URL without passwords, for messages. Raises `BadStore`."""
    if file := file_of(location):
        is_mistaken = is_mistaken_store(location)
        return "the file that is named like a connection string" if is_mistaken else str(file)
    url = _url(location)
    shown_url = url.difference_update_query(("password", "sslpassword"))
    return shown_url.set(drivername="postgresql").render_as_string()


def file_of(location: str) -> Path | None:
    """Return an SQLite store's file, or None for PostgreSQL. Raises `BadStore`."""
    url = _url(location)
    return None if url.get_backend_name() == "postgresql" else Path(str(url.database))


def _is_empty(file: Path) -> bool:
    return not (file.exists() and file.stat().st_size)


def distinct_values(
    column: sa.ColumnElement[str], *where: sa.ColumnElement[bool]
) -> sa.Select[str]:
    """Select the distinct values of a column, with one index lookup per value."""
    first = sa.select(sa.func.min(column).label("value")).where(*where)
    values_cte = first.cte("found", recursive=True)
    following = sa.select(sa.func.min(column)).where(*where, column > values_cte.c.value)
    all_values = values_cte.union_all(
        sa.select(following.scalar_subquery()).where(values_cte.c.value.is_not(None))
    )
    return sa.select(all_values.c.value).where(all_values.c.value.is_not(None))


def _create_engine(url: sa.URL) -> sa.Engine:
    """Return an engine with a single connection. PostgreSQL's is pinged before each use."""
    options: dict[str, Any] = {"pool_size": 1, "max_overflow": 0}
    if url.get_backend_name() == "postgresql":
        try:
            engine = sa.create_engine(
                url, connect_args=_POSTGRESQL_OPTIONS, pool_pre_ping=True, **options
            )
        except ModuleNotFoundError:
            hint = "pip install 'psycopg[binary]'"
            raise BadStore(
                "psycopg, the driver for PostgreSQL, is not installed", hint=hint
            ) from None
        sa.event.listen(engine, "connect", _set_up_postgresql)
        return engine
    _check_sqlite_version()
    arguments = {"timeout": SQLITE_BUSY_TIMEOUT_S, "check_same_thread": False}
    engine = sa.create_engine(url, poolclass=sa.QueuePool, connect_args=arguments, **options)
    sa.event.listen(engine, "connect", _set_up_sqlite)
    return engine


def _url(location: str) -> sa.URL:
    if "://" not in location:
        return sa.URL.create("sqlite", database=location)
    if is_mistaken_store(location):
        raise BadStore(f"FUNKER_STORE: {NOT_A_STORE}", hint=STORE_FORMS_HINT)
    try:
        url = sa.make_url(location)
    except sa.exc.ArgumentError, ValueError:
        url = None
    # With @ in a password, its end would be taken for the host, and appear in messages.
    if url is None or "@" in (url.host or ""):
        hint = "In a password, write /, @ and : as %2F, %40 and %3A."
        raise BadStore("FUNKER_STORE is not a valid URL", hint=hint)
    return url if url.drivername == "sqlite" else url.set(drivername="postgresql+psycopg")


def _set_up_postgresql(connection: Any, _: object) -> None:
    """Configure the server to end the session promptly if this node fails.

    By default, a dead session holds its locks until TCP keepalive times out after two hours.
    """
    settings = {
        "idle_in_transaction_session_timeout": round(IDLE_TRANSACTION_TIMEOUT_S * 1000),
        # A session that is receiving a statement or sending rows doesn't count as idle.
        "tcp_keepalives_idle": _POSTGRESQL_OPTIONS["keepalives_idle"],
        "tcp_keepalives_interval": _POSTGRESQL_OPTIONS["keepalives_interval"],
        "tcp_keepalives_count": _POSTGRESQL_OPTIONS["keepalives_count"],
        "tcp_user_timeout": _POSTGRESQL_OPTIONS["tcp_user_timeout"],
    }
    for name, value in settings.items():
        # Skips settings that this version of the server doesn't have.
        query = "SELECT set_config(name, %s, false) FROM pg_settings WHERE name = %s"
        connection.execute(query, (str(value), name))
    connection.commit()


def _check_sqlite_version() -> None:
    if sqlite3.sqlite_version_info < MIN_SQLITE_VERSION:
        required, installed = (
            ".".join(map(str, version))
            for version in (MIN_SQLITE_VERSION, sqlite3.sqlite_version_info)
        )
        raise BadStore(
            f"jobs need SQLite {required} or later, and this Python has {installed}",
            hint="Install Funker with a Python that has a newer SQLite, for example from "
            "`uv python install`, or name a PostgreSQL database in FUNKER_STORE.",
        )


def _set_up_sqlite(connection: Any, _: object) -> None:
    # Begin transactions explicitly: the `sqlite3` module would run DDL outside of them.
    connection.isolation_level = None
    # With these settings, an acknowledged job survives a power failure.
    for pragma in ("journal_mode=WAL", "synchronous=FULL"):
        connection.execute(f"PRAGMA {pragma}")
    # SQLite needs temporary files for bulk changes, and the store's directory is the only writable
    # one in a read-only container. In memory they could take gigabytes, because a migration copies
    # entire tables.
    _, _, file = connection.execute("PRAGMA database_list").fetchone()
    directory = str(Path(file).parent).replace("'", "''")
    connection.execute(f"PRAGMA temp_store_directory='{directory}'")
