"""The job store's tables. `funker.migrations.job_store` says how to change them."""

from __future__ import annotations

import sqlalchemy as sa

from funker import __version__
from funker.migrations import job_store
from funker.protocol.errors import FunkerError

metadata = sa.MetaData()

jobs = sa.Table(
    "jobs",
    metadata,
    sa.Column("id", sa.String(32), primary_key=True),
    sa.Column("function", sa.Text, nullable=False),
    sa.Column("body", sa.LargeBinary, nullable=False),
    sa.Column("content_type", sa.Text, nullable=False),
    sa.Column("due_at", sa.Double, nullable=False),
    sa.Column("priority", sa.Integer, nullable=False),
    sa.Column("source", sa.Text, nullable=False),
    sa.Column("idempotency_key", sa.Text),
    sa.Column("caller", sa.Text, nullable=False),
    sa.Column("callback", sa.Text, nullable=False),
    sa.Column("retries", sa.Integer),
    sa.Column("timeout", sa.Double),
    sa.Column("idempotent", sa.Boolean, nullable=False),
    sa.Column("expires_at", sa.Double),
    sa.Column("state", sa.String(16), nullable=False),
    sa.Column("attempt", sa.Integer, nullable=False),
    sa.Column("failures", sa.Integer, nullable=False),
    sa.Column("routers", sa.Text, nullable=False),
    # The three `answer` columns hold the job's result.
    sa.Column("answer", sa.LargeBinary),
    sa.Column("answer_type", sa.Text, nullable=False),
    sa.Column("answer_http", sa.Text, nullable=False, server_default=""),
    sa.Column("error", sa.Text, nullable=False),
    sa.Column("created_at", sa.Double, nullable=False),
    sa.Column("started_at", sa.Double),
    sa.Column("ended_at", sa.Double),
    sa.Column("http", sa.Text, nullable=False),
    # Whether a waiting job's `due_at` has passed. Allows a small partial index of runnable jobs.
    sa.Column("is_due", sa.Boolean, nullable=False, server_default=sa.false()),
    # The process that is running the job, or ran it last.
    sa.Column("owner", sa.Text, nullable=False, server_default=""),
    # Whether cancellation of a running job was requested.
    sa.Column("unwanted", sa.Boolean, nullable=False, server_default=sa.false()),
    # Combined size of the body and the result, in bytes.
    sa.Column("size", sa.BigInteger, nullable=False, server_default="0"),
    # The call whose handler submitted the job, or empty.
    sa.Column("parent", sa.String(32), nullable=False, server_default=""),
    # Whether a waiting job was suspended by its handler, and the signal that it waits for, if any.
    sa.Column("is_paused", sa.Boolean, nullable=False, server_default=sa.false()),
    sa.Column("awaits", sa.Text, nullable=False, server_default=""),
    # The number of unfinished child jobs when the job was suspended.
    sa.Column("open_children", sa.Integer, nullable=False, server_default="0"),
    # The progress that the handler last reported, as JSON.
    sa.Column("progress", sa.Text, nullable=False, server_default=""),
    # The concurrency key and limit. At most `at_once` of a function's jobs per key are due or
    # running. The others are held.
    sa.Column("share", sa.Text, nullable=False, server_default=""),
    sa.Column("at_once", sa.Integer, nullable=False, server_default="0"),
    sa.Column("is_held", sa.Boolean, nullable=False, server_default=sa.false()),
    sa.Column("debounce", sa.Text, nullable=False, server_default=""),
    # Whether a later job with the same debounce key was submitted.
    sa.Column("is_superseded", sa.Boolean, nullable=False, server_default=sa.false()),
    # Whether `due_at` was postponed for an earlier job with the same debounce key, or another run.
    sa.Column("awaits_predecessor", sa.Boolean, nullable=False, server_default=sa.false()),
    # The answers of `funker.patched`, and what code without the call must do, both as JSON. See
    # `funker.jobs.queue.patches`.
    sa.Column("patches", sa.Text, nullable=False, server_default=""),
    sa.Column("patch_checks", sa.Text, nullable=False, server_default=""),
    # Whether the function's canary was the last to write to the job's journal.
    sa.Column("is_in_canary", sa.Boolean, nullable=False, server_default=sa.false()),
    # Whether `funker jobs run` has submitted the job.
    sa.Column("is_manual_run", sa.Boolean, nullable=False, server_default=sa.false()),
    # Whether the job's parent had handled its failure, and has since been removed.
    sa.Column("is_handled", sa.Boolean, nullable=False, server_default=sa.false()),
    # See `funker.jobs.queue.joint_jobs`. Only earlier releases leave this column at its default.
    sa.Column("is_joint", sa.Boolean, nullable=False, server_default=sa.true()),
    # The rows of `bodies` with a large input or result. `body` or `answer` then has only its start.
    sa.Column("body_id", sa.String(32), nullable=False, server_default=""),
    sa.Column("answer_id", sa.String(32), nullable=False, server_default=""),
    # See `funker.jobs.queue.groups`.
    sa.Column("group_id", sa.String(32), nullable=False, server_default=""),
    sa.Column("group_index", sa.Integer, nullable=False, server_default="0"),
    sa.Column("group_size", sa.Integer, nullable=False, server_default="0"),
)
_c = jobs.c
# Conditions of partial indexes. A database uses such an index only if a query contains exactly the
# same condition, so queries use these constants.
IS_DUE = _c.is_due.is_(sa.true())
IS_WAITING = _c.state == sa.literal_column("'waiting'")
IS_SCHEDULED = sa.and_(IS_WAITING, _c.is_due.is_(sa.false()), _c.is_held.is_(sa.false()))
IS_HELD = _c.is_held.is_(sa.true())
HAS_CONCURRENCY_KEY = _c.share != sa.literal_column("''")
AWAITS_SIGNAL = sa.and_(IS_WAITING, _c.awaits != sa.literal_column("''"))
IS_SUSPENDED = sa.and_(IS_WAITING, _c.is_paused.is_(sa.true()))
IS_RETRYING = sa.and_(IS_WAITING, _c.is_paused.is_(sa.false()), _c.attempt > sa.literal_column("1"))
IS_DEBOUNCED = sa.and_(IS_WAITING, _c.debounce != sa.literal_column("''"))
MAY_EXPIRE = sa.and_(IS_WAITING, _c.expires_at.is_not(None))
IS_RUNNING = _c.state == sa.literal_column("'running'")
#: Jobs that count towards the limit of their concurrency key.
IS_ADMITTED = sa.and_(HAS_CONCURRENCY_KEY, sa.or_(IS_DUE, IS_RUNNING))
IS_DONE = _c.state.in_([sa.literal_column("'done'"), sa.literal_column("'cancelled'")])
IS_DEAD = _c.state.in_([sa.literal_column("'dead'"), sa.literal_column("'lost'")])
#: Jobs created by a schedule, an event or a callback, rather than submitted directly.
IS_DERIVED = _c.source != sa.literal_column("'call'")
#: Unfinished jobs of a schedule or of `funker jobs run`.
IS_OPEN_RUN = sa.and_(
    _c.state.in_([sa.literal_column("'waiting'"), sa.literal_column("'running'")]),
    _c.is_manual_run.is_(sa.true())
    | (sa.literal_column("substr(source, 1, 9)") == sa.literal_column("'schedule:'")),
)
#: Debounced jobs in any state, unless a later one is known.
IS_UNSUPERSEDED = sa.and_(_c.debounce != sa.literal_column("''"), _c.is_superseded.is_(sa.false()))
HAS_IDEMPOTENCY_KEY = _c.idempotency_key.is_not(None)
IS_IN_GROUP = _c.group_id != sa.literal_column("''")
# Always true where they are used. Without a range condition, SQLite 3.46 sorts all jobs in the
# state instead of scanning the partial index in order.
ANY_DUE_TIME = _c.due_at > sa.literal_column("-1e300")
ANY_END_TIME = _c.ended_at > sa.literal_column("-1e300")


def _index(name: str, *columns: sa.ColumnElement[object], where: sa.ColumnElement[bool]) -> None:
    sa.Index(name, *columns, sqlite_where=where, postgresql_where=where)


_index("jobs_turn", _c.function, _c.priority.desc(), _c.due_at, where=IS_DUE)
_index("jobs_later", _c.due_at, where=IS_SCHEDULED)
_index("jobs_scheduled", _c.function, _c.is_paused, _c.due_at, where=IS_SCHEDULED)
_index("jobs_expiring", _c.expires_at, where=MAY_EXPIRE)
_index("jobs_running", _c.owner, where=IS_RUNNING)
_index("jobs_done", _c.ended_at, _c.size, where=IS_DONE)
_index("jobs_dead", _c.ended_at, where=IS_DEAD)
_index("jobs_held", _c.function, _c.share, _c.priority.desc(), _c.due_at, where=IS_HELD)
_index("jobs_shared", _c.function, _c.share, where=IS_ADMITTED)
_index("jobs_awaiting", _c.function, where=AWAITS_SIGNAL)
_index("jobs_suspended", _c.function, _c.created_at, where=IS_SUSPENDED)
# Without `state`, SQLite would prefer `jobs_by_function`, and read the whole backlog.
_index("jobs_retrying", _c.function, _c.state, _c.created_at, where=IS_RETRYING)
_index("jobs_debounced", _c.debounce, where=IS_DEBOUNCED)
_index("jobs_unsuperseded", _c.debounce, where=IS_UNSUPERSEDED)
_index("jobs_open_runs", _c.function, _c.created_at, where=IS_OPEN_RUN)
_index("jobs_by_key", _c.idempotency_key, where=HAS_IDEMPOTENCY_KEY)
_index("jobs_in_group", _c.group_id, _c.group_index, where=IS_IN_GROUP)
_index("jobs_ended_in_group", _c.group_id, _c.ended_at, _c.group_index, _c.state, where=IS_IN_GROUP)
# With `group_index`, a list skips the members of a group without reading their rows.
sa.Index("jobs_by_state", _c.state, _c.created_at, _c.group_index)
sa.Index("jobs_by_function", _c.function, _c.state, _c.created_at, _c.group_index)
sa.Index("jobs_by_caller", _c.caller, _c.state, _c.created_at, _c.size)
for _name, _columns, _where in (
    ("jobs_key", (_c.function, _c.caller, _c.idempotency_key), HAS_IDEMPOTENCY_KEY),
    ("jobs_source", (_c.source, _c.function), IS_DERIVED),
):
    sa.Index(_name, *_columns, unique=True, sqlite_where=_where, postgresql_where=_where)

#: Fixed query planner statistics, as for a million jobs: rows in the index, then average rows per
#: prefix of its columns. Without them, SQLite would plan for a small table.
_STATISTICS = {
    "sqlite_autoindex_jobs_1": "1000000 1",
    "jobs_turn": "50000 5000 1000 1",
    "jobs_later": "50000 1",
    "jobs_scheduled": "50000 5000 2500 1 noskipscan",  # leaves ranges of `due_at` to `jobs_later`
    "jobs_expiring": "1000 1",
    "jobs_running": "500 50",  # SQLite 3.46 avoids an index whose rows all have one value
    "jobs_done": "900000 1 1",
    "jobs_dead": "1000 1",
    "jobs_held": "50000 5000 100 100 1",
    "jobs_shared": "500 50 2",
    "jobs_awaiting": "1000 100",
    "jobs_suspended": "1000 100 1",
    "jobs_retrying": "1000 100 100 1",
    "jobs_debounced": "1000 1",
    "jobs_unsuperseded": "10000 2",
    "jobs_open_runs": "100 1 1",
    "jobs_by_key": "100000 1",
    "jobs_in_group": "100000 1000 1",
    "jobs_ended_in_group": "100000 1000 1 1 1",
    "jobs_by_state": "1000000 200000 1 1",
    "jobs_by_function": "1000000 20000 4000 1 1",
    "jobs_by_caller": "1000000 100000 20000 1 1",
    "jobs_key": "100000 1000 100 1",
    "jobs_source": "100000 10 1",
}

#: See `funker.jobs.queue.steps`.
steps = sa.Table(
    "steps",
    metadata,
    sa.Column("job", sa.String(32), primary_key=True),
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("kind", sa.String(16), nullable=False),
    # As for jobs: waiting, running, done, dead or cancelled.
    sa.Column("state", sa.String(16), nullable=False),
    # 1-based position in the order in which the steps began. 0 if the handler didn't report it.
    sa.Column("position", sa.Integer, nullable=False),
    # The job attempt and handler execution that last ran the step. One attempt can have several
    # executions, because a router may retry a call.
    sa.Column("attempt", sa.Integer, nullable=False),
    sa.Column("run", sa.Text, nullable=False),
    sa.Column("failures", sa.Integer, nullable=False),
    sa.Column("until", sa.Double),
    # The step's result, or the value of the signal.
    sa.Column("answer", sa.LargeBinary),
    sa.Column("answer_type", sa.Text, nullable=False),
    # The row of `bodies` with a large result. `answer` is then null.
    sa.Column("answer_id", sa.String(32), nullable=False, server_default=""),
    sa.Column("error", sa.Text, nullable=False),
    sa.Column("begun_at", sa.Double, nullable=False),
    sa.Column("ended_at", sa.Double),
    # The step's own retry policy, and the child jobs that it `starts`, as JSON.
    sa.Column("options", sa.Text, nullable=False, server_default=""),
    # The child job whose outcome this step waits for.
    sa.Column("child", sa.String(32), nullable=False, server_default=""),
    # How the suspended handler waits for the child. See `funker.jobs.queue.children.child_waits`.
    sa.Column("wait_group", sa.Text, nullable=False, server_default=""),
    # Running totals, in the row that added to them: the size of the results of the job's own
    # steps and signals, and of its children. The highest value is the current one.
    sa.Column("step_bytes", sa.BigInteger, server_default=sa.null()),
    sa.Column("child_bytes", sa.BigInteger, server_default=sa.null()),
    # The remaining columns record the replay order. See `funker.jobs.queue.journal`.
    sa.Column("sequence", sa.Integer, nullable=False, server_default="0"),
    sa.Column("begun_after", sa.Integer, server_default=sa.null()),
    sa.Column("is_cancelled", sa.Boolean, nullable=False, server_default=sa.false()),
    sa.Column("may_rerun", sa.Boolean, nullable=False, server_default=sa.false()),
)
HAS_CHILD = steps.c.child != sa.literal_column("''")
#: Steps whose outcome the handler hasn't seen, or that have none yet.
IS_UNSEEN = steps.c.sequence == sa.literal_column("0")
_index("steps_by_child", steps.c.child, where=HAS_CHILD)
# With these, no request of a handler reads the job's earlier steps.
sa.Index("steps_by_position", steps.c.job, steps.c.position)
_index(
    "steps_unseen", steps.c.job, steps.c.state, steps.c.until, steps.c.wait_group, where=IS_UNSEEN
)
for _total in (steps.c.step_bytes, steps.c.child_bytes):
    _index(f"steps_by_{_total.name}", steps.c.job, _total, where=_total.is_not(None))

#: See `funker.jobs.db.bodies`.
bodies = sa.Table(
    "bodies",
    metadata,
    sa.Column("id", sa.String(32), primary_key=True),
    sa.Column("size", sa.BigInteger, nullable=False),
    # Until then, the body is kept even if no job refers to it.
    sa.Column("kept_until", sa.Double, nullable=False),
    # The other columns are those of a file. See `funker.jobs.files.rows`.
    sa.Column("received", sa.BigInteger, nullable=False, server_default="0"),
    sa.Column("handle", sa.String(32)),
    sa.Column("secret", sa.String(32)),
    sa.Column("name", sa.Text),
    sa.Column("content_type", sa.Text),
)
_index("bodies_by_handle", bodies.c.handle, where=bodies.c.handle.is_not(None))
chunks = sa.Table(
    "chunks",
    metadata,
    sa.Column("body", sa.String(32), primary_key=True),
    # The offset of `data` in the body.
    sa.Column("start", sa.BigInteger, primary_key=True),
    sa.Column("data", sa.LargeBinary, nullable=False),
)
body_references = sa.Table(
    "body_references",
    metadata,
    sa.Column("job", sa.String(32), primary_key=True),
    sa.Column("body", sa.String(32), primary_key=True),
    sa.Index("body_references_by_body", "body"),
)

#: A key-value table for metadata, such as the schema version and each schedule's last run.
notes = sa.Table(
    "notes",
    metadata,
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.Text, nullable=False),
)

#: The ancestry of each function's images. See `funker.jobs.db.images`.
function_images = sa.Table(
    "function_images",
    metadata,
    sa.Column("function", sa.Text, primary_key=True),
    sa.Column("digest", sa.Text, primary_key=True),
    sa.Column("parent", sa.Text, nullable=False),
    # When it last became the function's image. 0 if it has only been a canary.
    sa.Column("deployed_at", sa.Double, nullable=False, server_default="0"),
)

#: See `funker.jobs.db.preview_names`.
preview_names = sa.Table(
    "preview_names",
    metadata,
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("project", sa.Text, nullable=False),
    # 0 while the function exists.
    sa.Column("removed_at", sa.Double, nullable=False),
)

#: The recent starts of the jobs of functions with a rate. See `funker.jobs.queue.scheduling.rates`.
job_starts = sa.Table(
    "job_starts",
    metadata,
    sa.Column("call", sa.String(32), primary_key=True),
    sa.Column("function", sa.Text, nullable=False),
    sa.Column("at", sa.Double, nullable=False),
    sa.Index("job_starts_by_function", "function", "at"),
)

#: The claims of the processes that share the database.
runners = sa.Table(
    "runners",
    metadata,
    sa.Column("name", sa.Text, primary_key=True),
    # Claim expiry, by the database's clock. Afterwards, other processes may take over the jobs.
    sa.Column("leased_until", sa.Double, nullable=False),
)

VERSION = job_store.VERSION
#: The version of a store from its first row in `bodies` on. Until then, releases up to 0.4.0 can
#: still use it, as they must after a failed `funker up`.
BODIES_VERSION = 4


class NewerStore(FunkerError):
    """Raised when the store's schema is from a newer release."""


def migrate(connection: sa.Connection, name: str) -> None:
    """Create or migrate the tables in one transaction. `name` identifies the store in errors.

    Raises `NewerStore`.
    """
    is_new = not sa.inspect(connection).has_table(jobs.name)
    metadata.create_all(connection)
    stored_values = {note.name: note.value for note in connection.execute(sa.select(notes))}
    version = VERSION if is_new else int(stored_values.get("version", 1))
    if version > (known := max(VERSION, BODIES_VERSION)):
        release = stored_values.get("release", "at the release that wrote the store")
        # `rolling_update` matches "and this program knows", also in the output of other releases.
        raise NewerStore(
            f"{name} is of version {version}, and this program knows {known}",
            hint=f"Use funker {release}, or a later one.",
        )
    job_store.migrate(connection, metadata, version)
    if is_new or version < VERSION:
        # After a downgrade, `NewerStore` names this release.
        version_values = {"version": str(VERSION), "release": __version__}
        connection.execute(notes.delete().where(notes.c.name.in_(version_values)))
        connection.execute(
            notes.insert(), [{"name": key, "value": value} for key, value in version_values.items()]
        )
    if connection.dialect.name == "sqlite":
        _set_statistics(connection)


def raise_version_for_bodies(connection: sa.Connection) -> None:
    """Lock out the releases that would take the start of a large body for all of it."""
    is_earlier = (notes.c.name == "version", notes.c.value == str(BODIES_VERSION - 1))
    if connection.execute(
        notes.update().where(*is_earlier).values(value=str(BODIES_VERSION))
    ).rowcount:
        connection.execute(
            notes.update().where(notes.c.name == "release").values(value=__version__)
        )


def _set_statistics(connection: sa.Connection) -> None:
    """Set the statistics of each index, as described at sqlite.org/optoverview.html."""
    schema = "SELECT name FROM sqlite_schema WHERE name = 'sqlite_stat1'"
    if connection.exec_driver_sql(schema).first() is None:
        connection.exec_driver_sql("ANALYZE notes")  # creates the table sqlite_stat1
    stored = connection.exec_driver_sql("SELECT idx, stat FROM sqlite_stat1 WHERE tbl = 'jobs'")
    if {row.idx: row.stat for row in stored} == _STATISTICS:
        return
    connection.exec_driver_sql("DELETE FROM sqlite_stat1 WHERE tbl = 'jobs'")
    insert = "INSERT INTO sqlite_stat1 (tbl, idx, stat) VALUES ('jobs', ?, ?)"
    connection.exec_driver_sql(insert, [*_STATISTICS.items()])
    connection.exec_driver_sql("ANALYZE sqlite_schema")  # loads the statistics
