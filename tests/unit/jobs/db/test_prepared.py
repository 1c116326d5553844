"""Prepared statements behave like `Connection.execute`, on SQLite and PostgreSQL."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest
import sqlalchemy as sa

from funker.jobs.db.database import Database, StoreUnreachable
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import metadata, notes
from funker.jobs.history import collector  # noqa: F401 - adds the history's tables to `metadata`
from funker.jobs.queue.store import State
from funker.protocol.errors import FunkerError
from tests.postgres import Postgres

TEXTS = ["", "é☃😀", "a\0b", "100%", "%s %(id)s %% ? :id", "'\"\\", "\ud800", State.DONE, 7]
INTEGERS = [0, -1, 2**31 - 1, 2**31, 2**53 + 1, 2**63 - 1, -(2**63), 2**63, True, 1.5]
#: Valid and invalid values for each column of `samples`.
VALUES: dict[str, list[Any]] = {
    "text": TEXTS,
    "string": [*TEXTS, "x" * 33],
    "integer": INTEGERS,
    "big_integer": INTEGERS,
    "double": [0.0, 3, 0.1, 1e308, 2**63, math.inf, math.nan],
    "boolean": [True, False, 0, 1, 2, "yes"],
    "bytes": [b"", b"\0%s\xff", bytes(range(256)) * 400, bytearray(b"a"), memoryview(b"a"), "a"],
}
samples = sa.Table(
    "samples",
    sa.MetaData(),
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("text", sa.Text),
    sa.Column("string", sa.String(32)),
    sa.Column("integer", sa.Integer),
    sa.Column("big_integer", sa.BigInteger),
    sa.Column("double", sa.Double),
    sa.Column("boolean", sa.Boolean),
    sa.Column("bytes", sa.LargeBinary),
)
_c = samples.c

#: Runs a statement with one set of parameters, or with a list of them, and returns the rows.
Execute = Callable[[sa.Connection, Any, Any], list[Any]]


def ordinary(connection: sa.Connection, statement, values) -> list[Any]:
    result = connection.execute(statement, values)
    return [*result] if result.returns_rows else []


def prepared(connection: sa.Connection, statement, values) -> list[Any]:
    if isinstance(values, list):
        Prepared(statement).execute_many(connection, values)
        return []
    return Prepared(statement).execute(connection, values)


@pytest.fixture
def database(store_location: str) -> Iterator[Database]:
    with closing(Database(store_location, migrates=False)) as database:
        with database.transaction() as connection:
            samples.create(connection)
        yield database


def outcome(database: Database, execute: Execute, *statements: tuple[Any, Any]) -> object:
    """Run statements on an empty table. Returns their rows or the error, and any outages."""
    outages: list[FunkerError] = []
    database.on_error = outages.append
    try:
        with database.transaction() as connection:
            connection.execute(samples.delete())
            results = [execute(connection, *statement) for statement in statements]
            results.append(ordinary(connection, sa.select(samples).order_by(_c.id), {}))
    except FunkerError as error:
        return type(error), error.message, len(outages)
    except Exception as error:  # noqa: BLE001 - the type is the outcome
        return type(error), type(getattr(error, "orig", None)), len(outages)
    # Unlike `==`, `repr` distinguishes True from 1, 3 from 3.0, and bytes from a memoryview.
    return [[repr(tuple(row)) for row in rows] for rows in results]


def assert_same_outcome(database: Database, *statements: tuple[Any, Any]) -> object:
    expected = outcome(database, ordinary, *statements)
    assert outcome(database, prepared, *statements) == expected, statements
    return expected


def test_the_samples_have_every_column_type_of_the_store() -> None:
    used = {type(column.type) for table in metadata.tables.values() for column in table.c}
    assert used <= {type(_c[name].type) for name in VALUES}


@pytest.mark.parametrize("name", VALUES)
def test_values_are_converted_or_rejected_as_by_sqlalchemy(database: Database, name: str) -> None:
    column = _c[name]
    for value in [None, *VALUES[name]]:
        row = {"id": "a", name: value}
        assert_same_outcome(database, (samples.insert(), [row, row | {"id": "b"}]))
        assert_same_outcome(
            database,
            (samples.insert().returning(column), row),
            (samples.update().returning(*samples.c), {name: value}),
            (sa.select(samples).where(column == sa.bindparam("wanted")), {"wanted": value}),
            (samples.update().values({name: value}).returning(column), {}),
        )
        is_listed = column.in_(sa.bindparam("wanted", expanding=True))
        assert_same_outcome(
            database,
            (samples.insert(), row),
            (sa.select(column).where(is_listed), {"wanted": [value, None]}),
        )


@pytest.mark.parametrize(
    "query",
    [
        sa.select(sa.func.sum(_c.big_integer), sa.func.max(_c.double), sa.func.count()),
        sa.select(sa.func.sum(sa.func.length(_c.bytes)), sa.null().label("bytes")),
        sa.select(sa.type_coerce(_c.big_integer, sa.Double), _c.integer.is_(None)),
        sa.select(_c.big_integer % 2, sa.literal_column("'%s 100%'")),
        sa.select(_c.id).where(_c.text.contains("0%", autoescape=True)).limit(1),
        sa.select(_c.id).where(_c.id.in_(["a", "b"]), _c.text.not_in([])),
    ],
)
def test_expressions_have_the_same_results(database: Database, query: sa.Select[Any]) -> None:
    row = {"id": "a", "text": "100%", "big_integer": 2**62, "double": 2, "bytes": b"ab"}
    results = assert_same_outcome(database, (samples.insert(), row), (query, {}))
    assert isinstance(results, list)
    assert len(results[1]) == 1


def test_a_constraint_violation_raises_the_same_error(database: Database) -> None:
    insert = (samples.insert(), {"id": "a"})
    assert assert_same_outcome(database, insert, insert)[0] is sa.exc.IntegrityError
    insert_twice = (samples.insert(), [{"id": "a"}, {"id": "a"}])
    assert assert_same_outcome(database, insert_twice)[0] is sa.exc.IntegrityError


def test_a_statement_can_be_reused_with_other_columns_and_lists(database: Database) -> None:
    insert = Prepared(samples.insert())
    database.execute(insert, id="a", text="first")
    database.execute(insert, text="second", id="b")
    database.execute(insert, id="c", boolean=True)
    is_listed = _c.id.in_(sa.bindparam("ids", expanding=True))
    select = Prepared(sa.select(_c.text, _c.boolean).where(is_listed).order_by(_c.id))
    assert [row.text for row in database.execute(select, ids=["a", "b"])] == ["first", "second"]
    assert database.execute(select, ids=[]) == []
    assert database.execute(select, ids=["c"]) == [(None, True)]


def test_a_missing_parameter_is_not_taken_for_null(database: Database) -> None:
    with pytest.raises(sa.exc.InvalidRequestError, match="wanted"):
        database.execute(Prepared(sa.select(_c.id).where(_c.id == sa.bindparam("wanted"))))


def test_a_client_side_default_is_refused(database: Database) -> None:
    table = sa.Table("counters", sa.MetaData(), sa.Column("value", sa.Integer, default=1))
    with pytest.raises(NotImplementedError, match="default"):
        database.execute(Prepared(table.insert()))


def test_a_statement_is_rolled_back_with_its_transaction(database: Database) -> None:
    def insert_and_fail() -> None:
        with database.transaction():
            database.execute(Prepared(samples.insert()), id="a")
            raise RuntimeError

    with pytest.raises(RuntimeError):
        insert_and_fail()
    assert database.execute(Prepared(sa.select(samples))) == []


@pytest.mark.parametrize("execute", [ordinary, prepared])
@pytest.mark.parametrize("is_batch", [False, True])
def test_a_crash_in_a_transaction_is_an_outage_until_the_server_is_back(
    postgres: Postgres, execute: Execute, is_batch: bool
) -> None:
    rows = [{"name": name, "value": ""} for name in "ab"]
    with closing(Database(postgres.schema())) as database:
        outages: list[FunkerError] = []
        database.on_error = outages.append

        def insert(*, crash: bool) -> None:
            with database.transaction() as connection:
                execute(connection, notes.insert(), {"name": "before", "value": ""})
                if crash:
                    postgres.stop("immediate")
                execute(connection, notes.insert(), rows if is_batch else rows[0])

        try:
            with pytest.raises(StoreUnreachable) as raised:
                insert(crash=True)
        finally:
            postgres.start()
        insert(crash=False)
        assert outages == [raised.value]
