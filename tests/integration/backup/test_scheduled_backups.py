"""`funker up --backup` with a real local controller, and a directory or a real S3 server."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import sqlite3
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from funker.backup.errors import BackupError
from funker.backup.scheduled import names, retention
from funker.backup.scheduled.directory import Directory
from funker.backup.scheduled.task import BACKUP_MODULE, Request
from funker.notifications.alerts import FIRING_DELAY_S, RESOLVE_DELAY_S
from tests.command_line import FUNKER, Funker
from tests.integration.local.conftest import Machine, TemporaryMachine, kill
from tests.integration.local.test_backup import ADD, MEASURE
from tests.integration.notifications.test_local_controller import notifier_for
from tests.notification_servers import webhook
from tests.ports import free_port
from tests.s3_server import LOGIN, OTHER_LOGIN, READ_ONLY_LOGIN, SECRET, S3Server, s3_server
from tests.waiting import WAIT_TIMEOUT_S, until

UP = ("up", "--http", "off")
OFTEN = ("--backup-schedule", "@every 2s")


def with_login(login: str = LOGIN) -> dict[str, str]:
    return {"FUNKER_BACKUP_LOGIN": login}


def local(machine: Machine) -> Funker:
    return Funker({**machine.environ, "FUNKER_BACKEND": "local"})


@pytest.fixture
def key(tmp_path: Path) -> Path:
    return tmp_path / "backup.key"


@pytest.fixture
def machine(key: Path) -> Iterator[Machine]:
    """A machine with a backup key, and without a controller."""
    with TemporaryMachine() as machine:
        local(machine).ok("backup", "--new-key", key)
        yield machine


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


@pytest.fixture
def closed_port() -> Iterator[int]:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock.getsockname()[1]


@pytest.fixture(scope="module")
def s3() -> Iterator[S3Server]:
    with s3_server() as server:
        yield server


def logged_digests(machine: Machine) -> list[str]:
    return re.findall(r"backed up to .* SHA-256 (\w{64})", machine.state.agent_log.read_text())


def wait_for_backups(machine: Machine, count: int) -> None:
    before = len(logged_digests(machine))
    until(lambda: len(logged_digests(machine)) >= before + count, f"{count} more backups")


@pytest.mark.smoke
def test_a_scheduled_backup_is_written_to_a_directory_and_can_be_verified(
    machine: Machine, directory: Path, key: Path
) -> None:
    assert f"backups go to {directory}\n" in local(machine).ok(*UP, "--backup", directory).stdout
    (digest,) = until(lambda: logged_digests(machine), "the first backup")
    verified = local(machine).ok("backup", "--verify", directory, "--key", key, "--json").json
    assert verified["sha256"] == digest
    assert [Path(verified["archive"])] == [*directory.iterdir()]


def test_a_destination_that_fails_the_preflight_check_changes_nothing(
    machine: Machine, directory: Path, s3: S3Server, closed_port: int
) -> None:
    with TemporaryMachine() as keyless:
        assert "there is no key" in local(keyless)(*UP, "--backup", directory).stderr
        assert keyless.processes() == []
    funker = local(machine)
    funker.ok(*UP)
    before = machine.controller(), machine.state.options.read_text()
    url = s3.url("refused")
    for destination, login, message in (
        (directory / "missing", "", "No such file or directory"),
        (machine.root / "logs", "", "is in the state directory"),
        (url, "", "needs a login"),
        (url, SECRET, "isn't valid"),
        (url, f"{LOGIN}x", "HTTP status 403 (SignatureDoesNotMatch)"),
        (url, READ_ONLY_LOGIN, "can't write to"),
        (url.replace("/backups/", "/missing/"), OTHER_LOGIN, "HTTP status 404 (NoSuchBucket)"),
        (url.replace("//", f"//{SECRET}@"), LOGIN, "URL isn't valid"),
        (f"http://127.0.0.1:{closed_port}/backups", LOGIN, "the connection was refused"),
    ):
        refused = funker(*UP, "--backup", destination, env=with_login(login))
        assert refused.code in (2, 125), refused
        assert message in refused.stderr, refused
        assert SECRET not in str(refused)
    assert (machine.controller(), machine.state.options.read_text()) == before
    assert not machine.state.scheduled_backups.exists()


def test_a_restore_from_a_bucket_sends_no_backups_or_notifications_until_resumed(
    machine: Machine, key: Path, s3: S3Server
) -> None:
    funker, url, bucket = local(machine), s3.url("shop"), s3.bucket("shop")
    with bucket.writing("manual.age") as file:
        file.write(b"not ours")
    with webhook() as monitor:
        options = ("--backup", url, *OFTEN, "--backup-keep", "2", "--notify", monitor.url)
        # Variables of the user's own AWS tools must not affect the backups.
        variables = {"AWS_SESSION_TOKEN": "x", "AWS_ENDPOINT_URL_S3": monitor.url}
        variables |= with_login()
        output = [funker.ok(*UP, *options, "--heartbeat", monitor.heartbeat_url, env=variables)]
        machine.deploy(ADD)
        wait_for_backups(machine, 3)
        output += [funker.ok(*UP), funker.ok("ls", "--json")]
        assert "nothing was changed" in output[1].stdout
        output.append(funker.ok(*UP, env=with_login(OTHER_LOGIN)))
        assert len([*machine.state.scheduled_backups.glob("login-*")]) == 1
        for pid in filter(None, machine.controller().values()):
            assert SECRET.encode() not in Path(f"/proc/{pid}/environ").read_bytes()
        wait_for_backups(machine, 1)
        assert SECRET not in f"{output}{machine.state.agent_log.read_text()}"
        machine.down()
        until(lambda: not machine.processes(), "the end of the last backup")
        stored = bucket.file_names()
        assert "manual.age" in stored
        assert len(names.archives(stored)) in (2, 3)  # `down` may have preceded the retention

        requests = len(monitor.received)
        with TemporaryMachine() as other:
            restore = ("restore", url, "--key", key, "--json")
            assert "needs a login" in local(other)(*restore).stderr
            restored = local(other).ok(*restore, env=with_login(READ_ONLY_LOGIN)).json
            assert restored["archive"] == f"{url}/{names.archives(stored)[-1]}"
            assert other.call("add", x=2, y=3) == 5
            for line in ("makes no backups", "sends no notifications"):
                until(lambda: line in other.state.agent_log.read_text(), line)  # noqa: B023
            assert (bucket.file_names(), len(monitor.received)) == (stored, requests)

            local(other).ok("up", "--resume")
            until(lambda: len(monitor.received) > requests, "a heartbeat")
            until(lambda: {*bucket.file_names()} & {*stored} == {"manual.age"}, "new archives")
            assert [*other.state.notifications.glob("notify-*")]
            local(other).ok("up", "--backup", "off")
            assert not [*other.state.scheduled_backups.glob("login-*")]


@pytest.mark.parametrize("place", ["bucket", "directory", "file"])
def test_retention_spares_the_archive_that_a_restore_is_reading(
    machine: Machine, key: Path, s3: S3Server, directory: Path, place: str
) -> None:
    funker = local(machine)
    source = s3.url("leased") if place == "bucket" else str(directory)
    destination = s3.bucket("leased") if place == "bucket" else Directory(directory)
    funker.ok(*UP)  # creates the job store
    options = ("--backup", source, "--backup-keep", "1")
    funker.ok(*UP, *options, env=with_login() if place == "bucket" else {})
    (archive,) = until(lambda: names.archives(destination.file_names()), "the first backup")
    source += f"/{archive}" if place == "file" else ""
    # On a terminal, the command waits for its confirmation, between its two passes.
    keyboard, terminal = os.openpty()
    with subprocess.Popen(
        [FUNKER, "restore", source, "--key", key, "--jobs"],
        env={**machine.environ, **with_login()},
        stdin=terminal,
        stderr=terminal,
    ) as restore:
        try:
            until(lambda: any(retention.leases(destination.file_names())), "the lease")
            funker.ok(*UP, *OFTEN)
            wait_for_backups(machine, 2)
            assert archive in names.archives(destination.file_names())
            os.write(keyboard, b"y\n")
            assert restore.wait(WAIT_TIMEOUT_S) == 0, os.read(keyboard, 2**16)
        finally:
            restore.kill()
            os.close(keyboard)
            os.close(terminal)
    assert not any(retention.leases(destination.file_names()))


def test_the_last_archive_with_the_jobs_outlasts_new_jobs(
    machine: Machine, directory: Path, key: Path
) -> None:
    funker = local(machine)
    funker.ok(*UP, "--backup", directory, *OFTEN, "--backup-keep", "1")
    job = funker.ok("call", "funker.jobs", "do=submit", "function=add", "delay=3600").json["id"]
    wait_for_backups(machine, 2)
    machine.down()
    machine.state.jobs.write_bytes(b"")
    funker.ok(*UP, "--new-jobs")
    wait_for_backups(machine, 3)
    restore = ("--key", key, "--jobs", "-y")
    assert "jobs.db had until" in funker.ok("restore", directory, *restore).stderr
    oldest = names.archives(path.name for path in directory.iterdir())[0]
    funker.ok("restore", directory / str(oldest), *restore)
    assert funker.ok("jobs", "ls", "-o", "name").stdout == f"{job}\n"


def test_a_failed_backup_is_shown_everywhere_until_one_succeeds(
    machine: Machine, directory: Path
) -> None:
    funker, port = local(machine), free_port()
    funker.ok("up", "--http", str(port), "--backup", directory, *OFTEN)
    token = funker.ok("keys", "create", "monitor", "--call", "*", "--json").json["token"]

    def get(path: str) -> str:
        headers = {"Authorization": f"Bearer {token}"}
        request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
        with urllib.request.urlopen(request, timeout=WAIT_TIMEOUT_S) as response:
            return str(response.read().decode())

    until(lambda: "\nfunker_backup_age_seconds " in get("/metrics"), "the metric")
    assert "last backup: " in funker.ok("ls").stderr
    moved = directory.rename(directory.with_name("unmounted"))
    warning = f"the scheduled backup has failed: can't list {directory}: No such file or directory"
    until(lambda: warning in get("/page/controller"), "the dashboard's warning")
    assert warning in " ".join(funker.ok("ls").stderr.split())
    assert 'kind="backup"' in get("/metrics")
    kill(reconciler := machine.controller()["reconciler"])
    until(lambda: machine.controller().get("reconciler") not in (None, reconciler), "the restart")

    with webhook() as channel:
        notifier = notifier_for(machine, channel)
        assert notifier is not None
        now = time.time()

        def messages_after(seconds: float) -> list[str]:
            nonlocal now
            notifier.step(now := now + seconds)
            return channel.messages

        (message,) = until(lambda: messages_after(FIRING_DELAY_S), "the notification")
        assert message.startswith("Problem: the scheduled backup has failed")
        moved.rename(directory)
        until(lambda: get("/page/controller") == "[]", "the end of the warning")
        (resolution,) = until(lambda: messages_after(RESOLVE_DELAY_S)[1:], "the resolution")
        assert resolution.startswith("Resolved: the scheduled backup has failed")


def test_down_waits_for_a_running_backup(machine: Machine, directory: Path) -> None:
    local(machine).ok(*UP, "--backup", directory, *OFTEN)

    def stopped_worker() -> int | None:
        for pid in machine.processes():
            with contextlib.suppress(OSError):  # it has exited
                command = Path(f"/proc/{pid}/cmdline")
                if BACKUP_MODULE in command.read_text():
                    os.kill(pid, signal.SIGSTOP)
                    return pid if command.read_text() else None
        return None

    worker = until(stopped_worker, "a backup worker")
    with ThreadPoolExecutor() as pool:
        try:
            down = pool.submit(machine.down)
            until(lambda: machine.processes() == [worker], "the controller's exit")
            assert not wait([down], timeout=1).done
        finally:
            os.kill(worker, signal.SIGCONT)
        down.result()
    assert machine.is_clean()


@pytest.mark.parametrize("size", [10, 20 * 2**20])
def test_an_interrupted_upload_leaves_no_object(s3: S3Server, size: int) -> None:
    bucket = s3.bucket("interrupted")

    def upload() -> None:
        with bucket.writing("shop.age") as file:
            file.write(bytes(size))
            raise BackupError("the engine is gone")

    with pytest.raises(BackupError, match="the engine is gone"):
        upload()
    assert bucket.file_names() == []


def test_a_large_upload_that_is_refused_reports_the_server_s_reason(s3: S3Server) -> None:
    bucket = s3.bucket("denied", READ_ONLY_LOGIN)
    with pytest.raises(BackupError, match="HTTP status 403"), bucket.writing("shop.age") as file:
        file.write(bytes(40 * 2**20))


def test_a_download_that_fails_is_not_mistaken_for_a_damaged_archive(s3: S3Server) -> None:
    bucket = s3.bucket("replaced")

    def store(content: bytes) -> None:
        with bucket.writing("shop.age") as file:
            file.write(content)

    store(b"first")
    with pytest.raises(BackupError, match=r"can't read shop\.age"):  # noqa: PT012, SIM117
        with bucket.reading("shop.age") as file:
            store(b"other")
            file.read()


def test_an_upload_of_512_mb_needs_less_than_200_mb_of_memory(machine: Machine, key: Path) -> None:
    def peak_mb(*command: str | Path, variables: dict[str, str]) -> float:
        reader, writer = os.pipe()  # the worker exits when its stdin is closed
        with open(reader, "rb") as stdin, open(writer, "wb"):
            environ = {**machine.environ, "FUNKER_BACKEND": "local", **variables}
            measure = [sys.executable, "-c", MEASURE, *command]
            peak = int(subprocess.check_output(measure, env=environ, stdin=stdin)) * 1024 / 1e6
        print(f"{command[1:3]}: {peak:.0f} MB")
        return peak

    with s3_server() as s3:
        url = s3.url("large")
        local(machine).ok(*UP, "--backup", url, env=with_login() | {"FUNKER_PAUSED": "1"})
        until(lambda: "paused" in local(machine).ok("ls").stderr, "the job service")
        machine.down()
        with contextlib.closing(sqlite3.connect(machine.state.jobs)) as store, store:
            store.execute("CREATE TABLE padding (content)")
            store.executemany("INSERT INTO padding VALUES (randomblob(?))", [(2**20,)] * 512)
        (login_file,) = machine.state.scheduled_backups.glob("login-*")
        variables = {"FUNKER_BACKUP": url, "FUNKER_BACKUP_LOGIN_FILE": str(login_file)}
        request = Request(owner="0123abcd", due_at=0, started_at=0).model_dump_json()
        assert peak_mb(sys.executable, "-m", BACKUP_MODULE, request, variables=variables) < 200
        (name,) = s3.bucket("large").file_names()
        with s3.bucket("large").reading(name) as file:
            assert file.seek(0, os.SEEK_END) > 512 * 2**20
        verify = (FUNKER, "backup", "--verify", f"{url}/{name}", "--key", key)
        assert peak_mb(*verify, variables=with_login()) < 200
