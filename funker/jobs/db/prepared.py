"""Statements that SQLAlchemy compiles once, and that then run on the driver's cursor.

`Connection.execute` takes several times as long as SQLite needs to find a row by its key. So the
statements that run for each job or step are module-level `Prepared` objects, which
`Database.execute` runs. All others are built where they are needed, and use `Connection.execute`.

Both ways send the same SQL and parameters, return the same values, and raise the same errors. But
prepared statements don't trigger SQLAlchemy's connection events.
"""

from __future__ import annotations

import contextlib
from collections import namedtuple
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

import sqlalchemy as sa
from sqlalchemy.engine.interfaces import DBAPICursor

_Statement = sa.Select[Any] | sa.Insert | sa.Update | sa.Delete | sa.TextualSelect
#: Converts a value for the driver, or from the driver.
_Processor = Callable[[Any], Any]


class Prepared:
    """A statement that is compiled on first use, for each dialect and set of parameter names.

    As in `Connection.execute`, a parameter is either a `bindparam`, or a column to insert or
    update. Columns with a client-side `default` or `onupdate` aren't supported. Thread-safe.
    """

    def __init__(self, statement: _Statement) -> None:
        self._statement = statement
        self._compiled: dict[tuple[object, ...], _Compiled] = {}

    def execute(self, connection: sa.Connection, values: Mapping[str, object]) -> list[Any]:
        """Run the statement in the connection's transaction, and return its rows as named tuples.

        Raises `sa.exc.StatementError`, which is a `DBAPIError` if the driver raised it.
        """
        dialect = connection.dialect
        compiled = self._compile(dialect, values)
        sql, parameters = compiled.bind(values)
        try:
            with contextlib.closing(connection.connection.cursor()) as cursor:
                dialect.do_execute(cursor, sql, parameters)
                return compiled.fetch(cursor)
        except dialect.loaded_dbapi.Error as error:
            raise _handle_driver_error(connection, sql, error) from error

    def execute_many(self, connection: sa.Connection, rows: Sequence[Mapping[str, object]]) -> None:
        """Run the statement for each of `rows`, and raise the same errors as `execute`.

        There must be at least one row. All have the same keys, and none has a list for `IN`.
        """
        dialect = connection.dialect
        compiled = self._compile(dialect, rows[0])
        parameters = [compiled.bind(row)[1] for row in rows]
        try:
            with contextlib.closing(connection.connection.cursor()) as cursor:
                dialect.do_executemany(cursor, compiled.sql, parameters)
        except dialect.loaded_dbapi.Error as error:
            raise _handle_driver_error(connection, compiled.sql, error) from error

    def _compile(self, dialect: sa.Dialect, names: Collection[str]) -> _Compiled:
        key = (dialect, *names)
        if (compiled := self._compiled.get(key)) is None:
            compiled = self._compiled[key] = _Compiled(self._statement, dialect, names)
        return compiled


class _Compiled:
    """A statement's SQL and type conversions, for one dialect and one set of parameter names."""

    def __init__(self, statement: _Statement, dialect: sa.Dialect, names: Collection[str]) -> None:
        compiler = statement.compile(dialect=dialect, column_keys=[*names])
        if compiler.insert_prefetch or compiler.update_prefetch:
            raise NotImplementedError("a prepared statement can't compute a column's default")
        self.sql = compiler.string
        self._compiler = compiler
        self._dialect = dialect
        self._columns = statement.exported_columns
        # `construct_params` also checks that `names` has all required parameters.
        defaults = compiler.construct_params(dict.fromkeys(names))
        self._constants = {name: value for name, value in defaults.items() if name not in names}
        self._bind_processors: dict[str, _Processor] = {
            name: processor
            for parameter, name in compiler.bind_names.items()
            if not parameter.expanding
            and (processor := parameter.type.dialect_impl(dialect).bind_processor(dialect))
        }
        self._make_row: Callable[[Sequence[Any]], Any] | None = None

    def bind(self, values: Mapping[str, object]) -> tuple[str, Any]:
        """Return the SQL and the parameters for the driver."""
        sql = self.sql
        order: Sequence[str] | None = self._compiler.positiontup
        parameters = {**self._constants, **values}
        processors = self._bind_processors
        if self._compiler.post_compile_params:  # `IN` needs a placeholder for each item of its list
            expanded = self._compiler.construct_expanded_state(parameters)
            sql = expanded.statement
            order = expanded.positiontup
            parameters = {**expanded.parameters}
            processors = {**processors, **expanded.processors}
        try:
            for name, process in processors.items():
                parameters[name] = process(parameters[name])
        except Exception as error:
            raise sa.exc.StatementError(str(error), sql, None, error) from error
        return sql, parameters if order is None else [parameters[name] for name in order]

    def fetch(self, cursor: DBAPICursor) -> list[Any]:
        """Return the cursor's rows, or [] if the statement returns no columns."""
        if not self._columns:
            return []
        if self._make_row is None:
            self._make_row = self._row_factory(cursor)
        return [*map(self._make_row, cursor.fetchall())]

    def _row_factory(self, cursor: DBAPICursor) -> Callable[[Sequence[Any]], Any]:
        names = [column.key or "" for column in self._columns]
        row_type: Any = namedtuple("Row", names, rename=True)  # type: ignore[misc]
        processors: dict[int, _Processor] = {}
        # A conversion can depend on the type that the database reports, so this needs a cursor.
        described_columns = zip(self._columns, cursor.description, strict=True)
        for index, (column, (_, type_code, *_)) in enumerate(described_columns):
            column_type = column.type.dialect_impl(self._dialect)
            if processor := column_type.result_processor(self._dialect, type_code):
                processors[index] = processor

        def make_row(fetched: Sequence[Any]) -> Any:
            row = [*fetched]
            for index, process in processors.items():
                row[index] = process(row[index])
            return row_type._make(row)

        return make_row


def _handle_driver_error(connection: sa.Connection, sql: str, error: Exception) -> Exception:
    """Invalidate the connection if it is lost, and return SQLAlchemy's error for the driver's."""
    dialect = connection.dialect
    is_lost = dialect.is_disconnect(error, connection.connection, None)  # type: ignore[arg-type]
    if is_lost:
        connection.invalidate(error)
    return sa.exc.DBAPIError.instance(
        sql,
        None,
        error,
        dialect.loaded_dbapi.Error,
        connection_invalidated=is_lost,
        dialect=dialect,
    )
