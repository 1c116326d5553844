"""Schema migrations, and rejecting newer, damaged or invalid databases."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from funker.jobs.db.database import BadStore
from funker.jobs.db.schema import NewerStore
from funker.jobs.queue.store import NewJob, State, Store
from tests.due_jobs import due_jobs

NOW = 1_000_000.0
#: A store of the first version.
FIRST_SCHEMA = """
CREATE TABLE jobs (
    id VARCHAR(32) NOT NULL PRIMARY KEY, function TEXT NOT NULL, body BLOB NOT NULL,
    content_type TEXT NOT NULL, due_at DOUBLE NOT NULL, priority INTEGER NOT NULL,
    source TEXT NOT NULL, idempotency_key TEXT, caller TEXT NOT NULL, callback TEXT NOT NULL,
    retries INTEGER, timeout DOUBLE, idempotent BOOLEAN NOT NULL, expires_at DOUBLE,
    state VARCHAR(16) NOT NULL, attempt INTEGER NOT NULL, failures INTEGER NOT NULL,
    routers TEXT NOT NULL, answer BLOB, answer_type TEXT NOT NULL, error TEXT NOT NULL,
    created_at DOUBLE NOT NULL, started_at DOUBLE, ended_at DOUBLE, http TEXT NOT NULL
);
CREATE TABLE notes (name TEXT NOT NULL PRIMARY KEY, value TEXT NOT NULL);
CREATE INDEX jobs_next ON jobs (state, priority DESC, due_at);
CREATE INDEX jobs_due ON jobs (state, due_at);
CREATE INDEX jobs_created ON jobs (created_at);
CREATE UNIQUE INDEX jobs_key ON jobs (function, caller, idempotency_key);
CREATE UNIQUE INDEX jobs_source ON jobs (source, function) WHERE source != 'call';
INSERT INTO notes VALUES ('schedule:report', '["@hourly", 7]');
"""
JOB = """
INSERT INTO jobs VALUES (
    ?, 'add', x'5b5d', 'application/json', 5, 0, 'call', NULL, '', '', NULL, NULL, 0, NULL,
    ?, 1, 0, '{}', NULL, '', '', 5, NULL, NULL, ''
)
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "jobs.db"


def test_a_store_of_the_first_version_is_migrated_with_its_jobs(file: Path) -> None:
    old = sqlite3.connect(file)
    old.executescript(FIRST_SCHEMA)
    old.executemany(JOB, [("w", "waiting"), ("r", "running")])
    old.commit()
    old.close()
    for _ in range(2):
        store = Store(str(file))
        assert store.claim_running() == {"r": False}
        assert [due.id for due in due_jobs(store, NOW, limit=9)] == ["w"]
        assert store.get_metadata("schedule:report") == '["@hourly", 7]'
        assert store.trim("", 10_000) == 2 * (1024 + 2)
        store.close()
    store = Store(str(file))
    (job,) = store.begin(["w"], NOW, {})
    assert (job.body, job.state) == (b"[]", State.RUNNING)
    store.close()


def test_a_newer_store_is_refused_and_not_changed(store_location: str) -> None:
    store = Store(store_location)
    store.add([NewJob("add")], NOW)
    store.set_metadata("version", "99")
    store.set_metadata("release", "9.1")
    store.close()
    with pytest.raises(NewerStore, match="is of version 99") as refused:
        Store(store_location)
    assert "funker 9.1" in refused.value.hint


def test_an_error_names_a_file_that_is_not_a_database(file: Path) -> None:
    file.write_text("A letter, longer than the header of a database, but none at all." * 99)
    with pytest.raises(BadStore, match=f"{file} is not a database"):
        Store(str(file))


def test_an_error_names_a_damaged_file(file: Path) -> None:
    store = Store(str(file))
    store.add([NewJob("add", b"x" * 5000) for _ in range(50)], NOW)
    store.close()
    content = file.read_bytes()
    file.write_bytes(content[:4096] + b"\xff" * 60_000 + content[64_096:])
    with pytest.raises(BadStore, match=f"{file} is damaged"), closing(Store(str(file))) as damaged:
        damaged.ls()


@pytest.mark.parametrize("store_location", ["mysql://host/jobs", "postgresql://a:b@host:port/jobs"])
def test_an_invalid_location_is_refused_without_showing_a_password(store_location: str) -> None:
    with pytest.raises(BadStore, match="FUNKER_STORE") as refused:
        Store(store_location)
    assert "a:b" not in refused.value.message
