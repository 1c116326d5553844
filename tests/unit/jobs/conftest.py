"""Fixtures that run each job store test on SQLite and on PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.jobs.queue.store import Store
from tests.job_stores import new_location, open_current
from tests.postgres import Postgres


@pytest.fixture(params=["sqlite", "postgresql"])
def store_place(request: pytest.FixtureRequest, tmp_path: Path) -> Path | Postgres:
    """A file that doesn't exist yet, or the server."""
    if request.param == "sqlite":
        return tmp_path / "jobs.db"
    server: Postgres = request.getfixturevalue("postgres")
    return server


@pytest.fixture
def store_location(store_place: Path | Postgres) -> str:
    """An empty store, as a value of FUNKER_STORE."""
    return new_location(store_place)


@pytest.fixture
def store(store_location: str) -> Iterator[Store]:
    opened = open_current(store_location)
    yield opened
    opened.close()
