"""`funker backup` and `funker restore` on the local backend, and the pause."""

from __future__ import annotations

import io
import os
import pty
import random
import sqlite3
import subprocess
import sys
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

import pyrage
import pytest

from funker.backends.local.backup import files
from funker.backends.local.store import FileStore
from funker.backends.store_backend import RESTORE_MARKER
from funker.backup import archive_format, writer
from funker.backup.encryption import read_key_file
from funker.backup.restore_state import RestoreMarker
from tests.command_line import FUNKER, Finished
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.postgres import Postgres
from tests.waiting import until

ADD = "def handle(x=0, y=0): return x + y"
FILE = random.Random(1).randbytes(2_500_000)
#: Runs a command, and prints its peak memory in KiB.
MEASURE = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=subprocess.DEVNULL)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""


def run(machine: Machine, *words: str | Path) -> Finished:
    return machine.funker("--backend", "local", *words)


def ok(machine: Machine, *words: str | Path) -> Finished:
    return machine.funker.ok("--backend", "local", *words)


@dataclass
class Backup:
    archive: Path
    key: Path
    job: str
    job_with_file: str
    sha256: str

    @property
    def restore(self) -> tuple[str | Path, ...]:
        return "restore", self.archive, "--key", self.key


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Backup:
    """A backup of a machine that no longer exists, with functions, finished jobs and a file."""
    directory = tmp_path_factory.mktemp("backup")
    with TemporaryMachine() as machine:
        machine.up()
        source = machine.write(ADD)
        (source / "link.py").symlink_to("handler.py")
        machine.deploy_source(source)
        job = ok(machine, "submit", "add", "x=1", "y=2").stdout.strip()
        ok(machine, "jobs", "result", job)
        echo = machine.write("import funker\ndef handle(file: funker.File): return file", "echo")
        ok(machine, "deploy", echo, "--isolation=none")
        (directory / "file").write_bytes(FILE)
        job_with_file = ok(machine, "submit", "echo", f"file=@{directory}/file").stdout.strip()
        ok(machine, "jobs", "result", job_with_file)
        created = ok(
            machine, "backup", directory / "a.age", "--new-key", directory / "a.key", "--json"
        )
    sha256 = created.json["sha256"]
    return Backup(directory / "a.age", directory / "a.key", job, job_with_file, sha256)


@pytest.mark.smoke
@pytest.mark.promise("backup")
def test_a_restore_brings_functions_and_jobs_back(backup: Backup, machine: Machine) -> None:
    assert "paused" in ok(machine, *backup.restore).stdout
    assert machine.call("add", x=2, y=3) == 5
    assert ok(machine, "jobs", "result", backup.job).stdout == "3\n"
    assert ok(machine, "jobs", "result", backup.job_with_file).stdout_bytes == FILE


def test_verify_needs_no_backend(backup: Backup, machine: Machine) -> None:
    words = ("backup", "--verify", backup.archive, "--key", backup.key, "--json")
    verified = machine.funker.ok(*words).json
    assert (verified["format"], verified["sha256"]) == (1, backup.sha256)
    assert verified["contents"]["jobs"] == 2
    assert not machine.root.exists()


def test_unusable_archives_are_refused_before_anything_changes(
    backup: Backup, machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def written(name: str, backend: str) -> Path:
        public_key = str(read_key_file(backup.key)[0].to_public())
        with (tmp_path / name).open("wb") as file:
            summary = archive_format.Summary(contents={})
            writer.write_archive(file, public_key, backend, lambda _: summary)
        return tmp_path / name

    (tmp_path / "cut.age").write_bytes(backup.archive.read_bytes()[:-1])
    (tmp_path / "other.key").write_text(str(pyrage.x25519.Identity.generate()))
    of_a_swarm = written("swarm.age", "swarm")
    manifest = archive_format.Manifest
    monkeypatch.setattr(writer, "Manifest", lambda **fields: manifest(funker="99.0.0", **fields))
    for archive, key, message in (
        (tmp_path / "cut.age", backup.key, "truncated"),
        (backup.archive, tmp_path / "other.key", "the key doesn't decrypt"),
        (written("later.age", "local"), backup.key, "later release"),
        (of_a_swarm, backup.key, "--backend swarm"),
        (backup.key, backup.archive, "isn't a backup key"),
        (tmp_path / "missing.age", backup.key, "No such file"),
    ):
        refused = run(machine, "restore", archive, "--key", key)
        assert (refused.code, message in refused.stderr) == (2, True), refused
        assert not machine.root.exists()


def test_a_directory_in_use_is_refused_and_an_unused_one_is_not(
    backup: Backup, machine: Machine
) -> None:
    machine.up()
    machine.backend.set_secret("token", b"mine")
    assert "a running controller, the secret token" in run(machine, *backup.restore).stderr
    machine.down()
    assert run(machine, *backup.restore).code == 2
    machine.backend.remove_secret("token")
    ok(machine, *backup.restore)
    assert machine.call("add", x=2, y=3) == 5


def test_a_job_store_that_is_being_created_counts_as_none_but_a_lost_or_damaged_one_does_not(
    backup: Backup, machine: Machine, tmp_path: Path
) -> None:
    machine.up()
    machine.down()
    ok(machine, "backup", "--new-key", tmp_path / "key")
    for file in machine.root.glob("jobs.db*"):
        file.unlink()
    machine.state.jobs.write_bytes(b"not a database" * 100)
    assert "file is not a database" in run(machine, "backup", tmp_path / "a.age").stderr
    assert "a job store that can't be read" in run(machine, *backup.restore).stderr

    machine.state.jobs.unlink()
    with closing(sqlite3.connect(machine.state.jobs)) as connection:
        connection.execute("PRAGMA journal_mode = WAL")  # the first step of a new job service
    machine.state.store_marker.touch()
    assert "is missing or empty" in run(machine, "backup", tmp_path / "a.age").stderr
    machine.state.store_marker.unlink()
    assert ok(machine, "backup", tmp_path / "a.age", "--json").json["contents"]["jobs"] == 0
    ok(machine, *backup.restore)
    assert ok(machine, "jobs", "result", backup.job).stdout == "3\n"


def test_an_interrupted_restore_blocks_up_until_it_is_repeated(
    backup: Backup, machine: Machine
) -> None:
    # The state after a kill between two renames.
    ok(machine, *backup.restore)
    machine.down()
    (machine.root / files.STAGING).mkdir()
    machine.state.options.rename(machine.root / files.STAGING / "options.json")
    RESTORE_MARKER.put(FileStore(machine.state), RestoreMarker(archive=backup.sha256))

    assert "restore was interrupted" in run(machine, "up").stderr
    ok(machine, *backup.restore)
    assert machine.call("add", x=2, y=3) == 5
    until(lambda: "paused" in ok(machine, "ls").stderr, "the warning about the pause")


def test_a_paused_controller_runs_no_job_and_no_schedule(machine: Machine) -> None:
    machine.backend.up({"FUNKER_HTTP": "off", "FUNKER_PAUSED": "1"})
    ok(machine, "deploy", machine.write(ADD), "--schedule", "@every 1s")
    job = ok(machine, "submit", "add", "x=1").stdout.strip()
    ok(machine, "up", "--reset", "--http", "off")
    assert run(machine, "jobs", "result", job, "--wait", "3s").code != 0
    assert [listed["state"] for listed in ok(machine, "jobs", "ls", "--json").json] == ["waiting"]
    assert "jobs and schedules are paused" in ok(machine, "ls").stderr

    ok(machine, "up", "--resume")
    assert ok(machine, "jobs", "result", job).stdout == "1\n"
    until(lambda: len(ok(machine, "jobs", "ls", "--json").json) > 1, "a scheduled run")
    assert "paused" not in ok(machine, "ls").stderr


def test_a_restore_finds_its_jobs_in_postgresql_and_runs_none_until_it_is_resumed(
    machine: Machine, postgres: Postgres, tmp_path: Path
) -> None:
    archive, key = tmp_path / "a.age", tmp_path / "a.key"
    with TemporaryMachine() as lost:
        variables = {"FUNKER_STORE": postgres.database()}
        lost.funker.ok("--backend", "local", "up", "--http", "off", env=variables)
        lost.deploy(ADD)
        assert "PostgreSQL" in ok(lost, "backup", archive, "--new-key", key).stderr
        later_job = ok(lost, "submit", "add", "x=1", "y=2").stdout.strip()
        ok(lost, "jobs", "result", later_job)
    ok(machine, "restore", archive, "--key", key)
    assert ok(machine, "jobs", "result", later_job).stdout == "3\n"
    job = ok(machine, "submit", "add", "x=2", "y=3").stdout.strip()
    until(lambda: "paused" in ok(machine, "ls").stderr, "the warning about the pause")
    assert ok(machine, "jobs", "inspect", job, "--json").json["state"] == "waiting"
    ok(machine, "up", "--resume")
    assert ok(machine, "jobs", "result", job).stdout == "5\n"


def test_a_backup_goes_to_stdout_with_a_progress_bar_on_the_terminal(
    backup: Backup, machine: Machine, tmp_path: Path
) -> None:
    ok(machine, *backup.restore)
    terminal, device = pty.openpty()
    environ = {**machine.environ, "TERM": "xterm", "NO_COLOR": ""}
    with (tmp_path / "piped.age").open("wb") as file:
        process = subprocess.Popen([FUNKER, "backup", "-"], stdout=file, stderr=device, env=environ)
    os.close(device)
    shown = io.BytesIO()
    with open(terminal, "rb", buffering=0) as screen, suppress(OSError):  # EIO ends the output
        while chunk := screen.read(4096):
            shown.write(chunk)
    assert process.wait() == 0, shown.getvalue()
    assert "%" in shown.getvalue().decode()
    ok(machine, "backup", "--verify", tmp_path / "piped.age", "--key", backup.key)


def test_an_archive_of_512_mb_needs_less_than_200_mb_of_memory(
    backup: Backup, machine: Machine, tmp_path: Path
) -> None:
    def peak_mb(machine: Machine, *words: str | Path) -> float:
        command = [sys.executable, "-c", MEASURE, FUNKER, "--backend", "local", *words]
        peak = int(subprocess.check_output(command, env=machine.environ)) * 1024 / 1e6
        print(f"{words[:2]}: {peak:.0f} MB")
        return peak

    ok(machine, *backup.restore)
    machine.down()
    with closing(sqlite3.connect(machine.state.jobs)) as store, store:
        store.execute("CREATE TABLE padding (content)")
        store.executemany("INSERT INTO padding VALUES (randomblob(?))", [(2**20,)] * 512)
    archive = tmp_path / "large.age"
    try:
        assert peak_mb(machine, "backup", archive) < 200
        assert archive.stat().st_size > 512 * 2**20
        with TemporaryMachine() as other:
            assert peak_mb(other, "restore", archive, "--key", backup.key) < 200
            assert other.state.jobs.stat().st_size > 512 * 2**20
    finally:
        archive.unlink(missing_ok=True)
