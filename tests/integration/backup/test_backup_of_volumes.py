"""Backups of local functions contain their volumes, and restore them one by one."""

import contextlib
import os
import shutil
import signal
import sqlite3
import subprocess
from functools import partial

import pytest

from funker.backends.local.process import descendants_of
from funker.backends.operations.store import process_state
from funker.backup.scheduled.names import ArchiveName
from tests.command_line import FUNKER
from tests.integration.local.conftest import TemporaryMachine, machine
from tests.waiting import until

__all__ = ["machine"]

#: Adds rows all the time, and one for each call.
NOTES = """
import os, sqlite3, threading

def connect():
    db = sqlite3.connect(os.environ["FUNKER_VOLUME_DATA"] + "/db", timeout=30, isolation_level=None)
    db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS t (text)")
    return db

def churn(db):
    while True:
        db().execute("INSERT INTO t VALUES (?)", (os.urandom(1000),))

def handle(text="", busy=False):
    db = connect()
    if busy:
        threading.Thread(target=churn, args=(connect,), daemon=True).start()
    if text:
        db.execute("INSERT INTO t VALUES (?)", (text,))
    notes = db.execute("SELECT text FROM t WHERE typeof(text) = 'text'").fetchall()
    return {"notes": [note for (note,) in notes], "pid": os.getpid()}
"""


@pytest.fixture
def shop(machine, tmp_path):
    machine.up()
    deploy(machine, "notes", "data")
    machine.funker.ok("backup", "--new-key", tmp_path / "key")
    return machine


def deploy(machine, name, volume, *options):
    mount = f"--mount=source={volume},target=/data"
    machine.funker.ok("deploy", machine.write(NOTES, name), "--isolation=none", mount, *options)


def notes(machine, *words):
    return machine.funker.ok("call", "notes", *words).json["notes"]


def test_a_database_that_is_being_written_is_restored_in_place_and_on_another_machine(
    shop, tmp_path
):
    archive, key = tmp_path / "a.age", ("--key", tmp_path / "key")
    notes(shop, "text=before", "busy=true")
    assert "1 volume" in shop.funker.ok("backup", archive).stdout
    assert notes(shop, "text=after") == ["before", "after"]

    assert shop.funker("restore", archive, *key, "--volume", "data").code == 2, "it needs -y"
    assert "It has data" in shop.funker("restore", archive, *key, "--volume", "x", "-y").stderr
    shop.funker.ok("restore", archive, *key, "--volume", "data", "-y")
    assert notes(shop) == ["before"]
    (kept,) = shop.state.volumes.glob("data-before-*")
    with contextlib.closing(sqlite3.connect(kept / "db")) as database:
        assert database.execute("SELECT 1 FROM t WHERE text = 'after'").fetchone()

    with TemporaryMachine() as other:
        other.funker.ok("--backend", "local", "restore", archive, *key, "--http", "off")
        assert notes(other) == ["before"]
        with contextlib.closing(sqlite3.connect(other.state.volumes / "data/db")) as database:
            assert database.execute("PRAGMA integrity_check").fetchone() == ("ok",)


def test_the_jobs_are_restored_paused_beside_the_present_ones(shop, tmp_path):
    submit = partial(shop.funker.ok, "submit", "notes", "--delay", "1h")
    archived = submit().stdout
    shop.funker.ok("backup", tmp_path / "a.age")
    submit()
    shop.funker.ok("restore", tmp_path / "a.age", "--key", tmp_path / "key", "--jobs", "-y")
    assert shop.funker.ok("jobs", "ls", "-o", "name").stdout == archived
    until(lambda: "paused" in shop.funker.ok("ls").stderr, "the warning")
    (kept,) = shop.root.glob("jobs.db-before-*[0-9]")
    with contextlib.closing(sqlite3.connect(kept)) as store:
        assert store.execute("SELECT count(*) FROM jobs").fetchone() == (2,)


def test_a_volume_that_cannot_be_saved_costs_no_other_and_is_named(shop, tmp_path):
    deploy(shop, "cache", "cache", "--label=funker.backup=false")
    deploy(shop, "lost", "lost")
    shop.down()
    shutil.rmtree(shop.state.volumes / "lost")
    for words in ([], ["--verify", "--key", tmp_path / "key"]):
        done = shop.funker("--backend", "local", "backup", tmp_path / "a.age", *words)
        assert (done.code, "1 volume" in done.stdout) == (125, True), done
        assert "not included: the volume cache of cache" in done.stderr
        assert "lost couldn't be saved" in done.stderr
    assert "is an incomplete local backup" in done.stdout


@pytest.mark.parametrize(
    ("victim", "signum"),
    [("command", signal.SIGKILL), ("copier", signal.SIGKILL), ("copier", signal.SIGSTOP)],
)
def test_a_backup_that_is_killed_during_the_pause_leaves_nothing_paused(
    shop, tmp_path, victim, signum
):
    shop.funker.ok("call", "notes", "busy=true")
    pid = next(shop.state.run.glob("notes.*.lock")).read_text().split(",")[0].split()[1]
    command = [FUNKER, "backup", tmp_path / "a.age"]
    with subprocess.Popen(command, env=shop.environ, start_new_session=True) as backup:
        copier = until(lambda: descendants_of(backup.pid), "the copier")[0]
        while process_state(pid) != "T":
            assert backup.poll() is None, "no pause"
        os.killpg(backup.pid if victim == "command" else copier, signum)
        try:
            assert notes(shop, "text=after") == ["after"]
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(copier, signal.SIGCONT)


def test_a_restore_takes_the_newest_scheduled_archive_that_has_what_it_needs(shop, tmp_path):
    (directory := tmp_path / "archives").mkdir()
    notes(shop, "text=before")
    job = shop.funker.ok("submit", "notes", "--delay", "1h").stdout
    shop.funker.ok("backup", directory / str(ArchiveName(1, "aaaaaaaa")))
    shop.down()
    shutil.rmtree(shop.state.volumes / "data")
    shop.state.jobs.write_bytes(b"")
    local = ("--backend", "local")
    done = shop.funker(*local, "backup", directory / str(ArchiveName(2, "aaaaaaaa")))
    assert "incomplete: it lacks jobs.db, data" in done.stderr
    words = ("restore", directory, "--key", tmp_path / "key", "-y", "--jobs", "--volume=data")
    assert "is skipped" in shop.funker.ok(*local, *words).stderr
    assert notes(shop) == ["before"]
    assert shop.funker.ok("jobs", "ls", "-o", "name").stdout == job
