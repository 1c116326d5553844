"""Job stores for tests, as copies of one that the product has created.

To create or open a store, the product inspects each table and index. That takes longer than most
tests. A test of creation, migration or restarts opens its store with `Store`.
"""

from __future__ import annotations

import functools
import re
import tempfile
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

from funker.jobs.db import database
from funker.jobs.db.schema import metadata
from funker.jobs.queue.store import Store
from tests.postgres import Postgres


def new_store(place: Path | Postgres) -> Store:
    """Open an empty store in this new SQLite file, or in a new schema of this server."""
    return open_current(new_location(place))


def new_location(place: Path | Postgres) -> str:
    """Like `new_store`, but return the store's location."""
    return copy_of(_create, place)[0]


def copy_of[T](fill: Callable[[str], T], place: Path | Postgres) -> tuple[str, T]:
    """Return the location of a copy of the store that `fill(location)` makes, and its result.

    `fill` runs once for each kind of database.
    """
    tables = frozenset(metadata.tables)  # importing a module can add tables
    if isinstance(place, Postgres):
        script, result = _postgresql_script(fill, place, tables)
        return place.schema(script), result
    content, result = _sqlite_file(fill, tables)
    place.write_bytes(content)
    return str(place), result


def open_current(location: str) -> Store:
    """Open a store that needs no migration."""
    with patch.object(database, "migrate", lambda *_: None):
        return Store(location)


def _create(location: str) -> None:
    Store(location).close()


@functools.cache
def _sqlite_file[T](fill: Callable[[str], T], _tables: frozenset[str]) -> tuple[bytes, T]:
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "jobs.db")
        result = fill(str(file))
        assert [*file.parent.iterdir()] == [file], "the store is still open"
        return file.read_bytes(), result


@functools.cache
def _postgresql_script[T](
    fill: Callable[[str], T], postgres: Postgres, _tables: frozenset[str]
) -> tuple[str, T]:
    location = postgres.database()
    result = fill(location)
    statements = re.findall(r"^(?:CREATE|ALTER|INSERT) .*?;$", postgres.dump(location), re.M | re.S)
    return "\n".join(statements).replace(" public.", " "), result
