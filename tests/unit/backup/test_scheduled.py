"""The decisions of scheduled backups, and the scheduler with a directory and a simulated clock."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import itertools
import logging
import time
from pathlib import Path
from typing import IO

import pyrage
import pytest

from funker.backends.errors import EngineUnavailable
from funker.backup.archive_format import ArchiveInfo, SavedVolume, Summary
from funker.backup.errors import BackupError, BadDestination
from funker.backup.scheduled import names, operations, settings
from funker.backup.scheduled.directory import Directory
from funker.backup.scheduled.names import ArchiveName
from funker.backup.scheduled.retention import Lease
from funker.backup.scheduled.scheduler import Scheduler
from funker.backup.scheduled.settings import BucketUrl, Login
from funker.backup.scheduled.state import MAX_RETRY_DELAY_S, OVERDUE_AFTER_S, RETRY_DELAY_S
from funker.backup.scheduled.task import Backup, Request, parse_output
from funker.backup.writer import write_archive
from funker.progress_log import progress_handler
from funker.protocol.status import RouterStatus
from funker.spec import SpecError
from funker.telemetry.controller_conditions import diagnose_controller
from tests.effort import combinations

HOUR = 3600
DAY = 24 * HOUR
#: 2026-01-01 at 12:00 UTC.
NOON = 1_767_268_800
#: Longer than the reconciler's, so that a simulated week is quick.
PASS_INTERVAL_S = 30
PUBLIC_KEY = str(pyrage.x25519.Identity.generate().to_public())


class Killed(BaseException):
    """The reconciler's process ends."""


class Controller:
    """A backend whose worker writes empty archives, with a reconciler that can be restarted."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.now = float(NOON)
        self.state = b""
        self.attempts: list[float] = []
        #: Raised in the middle of an archive.
        self.error: BaseException | None = None
        self.is_killed_after_upload = False
        self.restart()

    def restart(self, login_name: str = "") -> None:
        backups = settings.parse({"FUNKER_BACKUP": str(self.directory)})
        assert backups is not None
        self.scheduler = Scheduler(self, backups, login_name=login_name, clock=lambda: self.now)

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while self.now < end:
            try:
                self.scheduler.step()
                self.now += PASS_INTERVAL_S
            except Killed:
                self.now += 1
                self.restart()

    def backup_state(self) -> bytes:
        return self.state

    def save_backup_state(self, content: bytes) -> None:
        self.state = content

    def run_scheduled_backup(self, request: Request) -> Backup:
        self.attempts.append(self.now - NOON)
        backup = operations.back_up(Directory(self.directory), request, self._write, keep=3)
        if self.is_killed_after_upload:
            raise Killed
        return backup

    def _write(self, output: IO[bytes]) -> ArchiveInfo:
        if self.error:
            output.write(b"age-encryption.org/")
            raise self.error
        return write_archive(output, PUBLIC_KEY, "local", lambda _: Summary(contents={}))

    def archive_hours(self) -> list[float]:
        archives = names.archives(Directory(self.directory).file_names())
        return [round((name.created - NOON) / HOUR, 1) for name in archives]

    def problems(self) -> list[str]:
        status = RouterStatus(conditions=self.scheduler.conditions())
        return [condition.message for condition in diagnose_controller(status)]


@pytest.fixture
def controller(tmp_path: Path) -> Controller:
    return Controller(tmp_path)


def test_the_first_backup_is_made_at_once_and_the_newest_are_kept(controller: Controller) -> None:
    controller.run(1)
    assert controller.archive_hours() == [0]
    controller.run(3 * DAY)
    assert (controller.archive_hours(), controller.problems()) == ([15, 39, 63], [])


def test_restarts_neither_repeat_nor_skip_a_backup(controller: Controller) -> None:
    for _ in range(48):
        controller.run(HOUR)
        controller.restart()
    assert controller.attempts == [0, 15 * HOUR, 39 * HOUR]
    controller.now += 7 * DAY  # the machine is off
    controller.run(HOUR)
    assert controller.attempts[3:] == [9 * DAY]


def test_a_failure_backs_off_removes_nothing_and_is_a_problem_until_a_success(
    controller: Controller,
) -> None:
    controller.run(2 * DAY)
    before = sorted(controller.directory.iterdir())
    controller.error = BackupError("no room")
    controller.run(DAY)
    retries = controller.attempts[3:]
    delays = [later - earlier for earlier, later in itertools.pairwise(retries)]
    assert delays[:3] == [RETRY_DELAY_S, 2 * RETRY_DELAY_S, 4 * RETRY_DELAY_S]
    assert max(delays) == delays[-1] == MAX_RETRY_DELAY_S
    assert sorted(controller.directory.iterdir()) == before
    controller.restart()
    controller.run(1)
    assert controller.problems() == ["the scheduled backup has failed: no room"]
    controller.error = None
    controller.restart(login_name="new")
    controller.run(1)
    assert controller.problems() == []


def test_a_backup_that_kills_the_reconciler_backs_off_and_becomes_overdue(
    controller: Controller,
) -> None:
    controller.error = Killed()
    controller.run(OVERDUE_AFTER_S - 100)
    assert (len(controller.attempts), controller.problems()) == (9, [])
    controller.run(200)
    assert controller.problems() == ["the scheduled backup is overdue"]


def test_an_archive_whose_result_was_lost_is_logged_and_not_made_again(
    controller: Controller, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logging.getLogger("funker"), "propagate", True)
    controller.is_killed_after_upload = True
    controller.run(HOUR)
    controller.is_killed_after_upload = False
    with caplog.at_level(logging.INFO, "funker"):
        controller.run(HOUR)
    (archive,) = controller.directory.iterdir()
    assert hashlib.sha256(archive.read_bytes()).hexdigest() in caplog.text


def test_a_clock_that_was_set_back_does_not_stop_backups(controller: Controller) -> None:
    controller.now += 365 * DAY
    controller.run(3 * DAY)
    controller.now = NOON
    controller.run(1)
    assert controller.archive_hours()[0] == 0
    controller.run(DAY)
    assert controller.archive_hours()[:2] == [0, 15], (
        "archives from the future don't count for retention"
    )


def test_an_archive_from_the_future_is_not_taken_for_the_newest(tmp_path: Path) -> None:
    for created in (time.time() - DAY, time.time() + DAY):
        (tmp_path / str(ArchiveName(int(created), "aaaaaaaa"))).touch()
    with pytest.raises(BadDestination, match="dated in the future"):
        operations.stored(str(tmp_path), {})


@pytest.mark.parametrize("state", [b"{", b'{"format": 2}', b'{"owner": "*"}'])
def test_without_its_state_a_controller_removes_no_earlier_archive(
    controller: Controller, state: bytes
) -> None:
    controller.run(2 * DAY)
    controller.state = state
    controller.restart()
    controller.run(5 * DAY)
    assert controller.archive_hours()[:3] == [0, 15, 39]
    assert len(controller.archive_hours()) == 6


@pytest.mark.parametrize("is_listed", [True, False], ids=["listed", "as up to release 0.4.0"])
def test_the_last_archive_with_a_volume_stays_while_later_ones_lack_it(
    controller: Controller, is_listed: bool
) -> None:
    def has(summary: Summary) -> None:
        write = Controller._write
        controller._write = lambda output: write(controller, output)._replace(summary=summary)

    whole = Summary(contents={}, volumes=[SavedVolume(name="data", member="data/0", size=1)])
    has(whole if is_listed else Summary(contents={}))
    controller.run(DAY)
    has(Summary(contents={}, failed={"data": "its node is down"}, omitted=["a path"]))
    controller.restart()
    controller.run(5 * DAY)
    assert controller.archive_hours() == [15, 87, 111, 135]
    reports = {report.kind: report.message for report in controller.scheduler.conditions()}
    lacks = "the last backup lacks data: its node is down"
    assert reports == {"last_backup": "Not included: a path", "backup": lacks}
    has(whole)
    controller.run(DAY)
    assert controller.archive_hours() == [111, 135, 159]
    assert [report.kind for report in controller.scheduler.conditions()] == ["last_backup"]


@pytest.mark.parametrize(
    ("data", "empty_days", "event"),
    combinations(["volume", "local job store"], [0, 3], ["", "clock", "destination"]),
)
def test_the_last_archive_with_data_that_was_given_up_stays(controller, data, empty_days, event):
    is_listed = data == "volume"

    def run(days, *, failed=None, given_up_at=None):
        volumes = [SavedVolume(name="data", member="data/0", size=1)] * (is_listed and not failed)
        summary = Summary(
            contents={}, volumes=volumes, failed=failed or {}, given_up_at=given_up_at or {}
        )
        write = Controller._write
        controller._write = lambda output: write(controller, output)._replace(summary=summary)
        controller.run(days * DAY)

    run(1)
    run(empty_days, failed={"data": "it is empty"})
    run(2, given_up_at={"data": NOON + DAY})
    if event == "clock":
        controller.now -= 12 * HOUR
    elif event == "destination":  # another path to the same directory
        (link := controller.directory / "link").symlink_to(controller.directory)
        controller.directory = link
        controller.restart()
    run(6, given_up_at={"data": NOON + DAY})
    kept, *newest = controller.archive_hours()
    assert (kept, len(newest), min(newest) > 48) == (15, 3, True)


def test_an_archive_stays_while_a_restore_reads_it(controller):
    controller.now = time.time()
    controller.run(1)
    (first,) = controller.directory.iterdir()
    destination, write = Directory(controller.directory), controller._write
    with contextlib.ExitStack() as restore:

        def write_while_a_restore_begins(output):
            restore.enter_context(operations.leased(destination, first.name))
            return write(output)

        for number, action in enumerate([write_while_a_restore_begins, write], 1):
            at = int(controller.now) + number
            request = Request(owner=names.archives([first.name])[0].owner, due_at=at, started_at=at)
            last = operations.back_up(destination, request, action, keep=1)
            assert first.exists()
    assert {*controller.directory.iterdir()} == {first, Path(last.location)}
    controller.run(4 * DAY)
    assert not first.exists()


def test_the_lease_of_a_killed_restore_expires(controller):
    controller.run(1)
    (first,) = controller.directory.iterdir()
    (controller.directory / str(Lease(first.name, NOON + 4 * DAY, "1f"))).touch()
    controller.run(4 * DAY)
    assert (controller.archive_hours(), controller.problems()) == ([0, 39, 63, 87], [])
    controller.run(DAY)
    assert len([*controller.directory.iterdir()]) == len(controller.archive_hours()) == 3


def test_a_restore_without_write_access_goes_on_and_says_that_it_has_no_lease(tmp_path):
    warnings, name = [], str(ArchiveName(NOON, "aaaaaaaa"))
    with progress_handler(lambda _: None, warn=warnings.append):
        for each in (name, "manual.age"):
            with operations.leased(Directory(tmp_path / "unwritable"), each):
                pass
    assert [f"may remove {name}" in warning for warning in warnings] == [True]


def test_retention_removes_only_the_own_archives_and_unfinished_files(tmp_path: Path) -> None:
    old = ArchiveName(NOON - DAY, "aaaaaaaa")
    foreign = str(old._replace(owner="bbbbbbbb"))
    unrelated = [
        "shop.age",
        f"{old}.copy",
        foreign,
        f".{foreign}.x",
        "funker-99999999T999999Z-aaaaaaaa.age",
    ]
    for name in (*unrelated, str(old), f".{old}.x"):
        (tmp_path / name).touch()
    request = Request(owner=old.owner, due_at=NOON, started_at=NOON)
    backup = operations.back_up(Directory(tmp_path), request, Controller(tmp_path)._write, keep=1)
    assert backup.removed == [str(old)]
    assert {path.name for path in tmp_path.iterdir()} == {*unrelated, Path(backup.location).name}
    with pytest.raises(BadDestination, match="several controllers"):
        operations.stored(str(tmp_path), {})


@pytest.mark.parametrize(
    ("text", "url"),
    [
        ("http://10.0.0.1:9000/b/", ("http://10.0.0.1:9000", "b", "", "us-east-1")),
        (
            "https://s3.example.com/b/c/d?region=fsn1",
            ("https://s3.example.com", "b", "c/d", "fsn1"),
        ),
        (
            "https://s3.eu-central-1.amazonaws.com/b",
            ("https://s3.eu-central-1.amazonaws.com", "b", "", "eu-central-1"),
        ),
        ("https://s3.amazonaws.com/b", ("https://s3.amazonaws.com", "b", "", "us-east-1")),
        ("http://s3/b?checksum=SHA256", ("http://s3", "b", "", "us-east-1", True)),
        ("http://s3/b/?checksum=sha256&region=garage", ("http://s3", "b", "", "garage", True)),
    ],
)
def test_a_url_names_endpoint_bucket_prefix_and_region(text: str, url: tuple[str, ...]) -> None:
    assert settings.parse_destination(text) == BucketUrl(*url)


@pytest.mark.parametrize(
    "text",
    [
        "https://id:hunter2@s3.example.com/b",
        "https://s3.example.com/b?key=hunter2",
        "https://s3.example.com/b?checksum=hunter2",
        "https://s3.example.com/b?region=a&region=hunter2",
        "https://s3.example.com/b?region=a&",
        "https://s3.example.com",
        "https://s3.example.com:99999/b",
        "https://s3.example.com/b/../c",
        "s3://bucket/hunter2",
        "backups",
        "/a\nb",
        "/{{.Node.ID}}",
    ],
)
def test_an_invalid_destination_is_refused_without_being_quoted(text: str) -> None:
    with pytest.raises(BadDestination) as raised:
        settings.parse({"FUNKER_BACKUP": text})
    assert "hunter2" not in raised.value.message + raised.value.hint


@pytest.mark.parametrize(
    "text", ["", "hunter2", ":hunter2", "hunter2:", "é:hunter2", "a\nb:hunter2"]
)
def test_an_invalid_login_is_refused_without_being_quoted(text: str) -> None:
    with pytest.raises(BadDestination) as raised:
        Login.parse(text)
    assert "hunter2" not in f"{raised.value.message} {Login.parse('hunter2:hunter2')}"


def test_an_invalid_schedule_names_its_option() -> None:
    with pytest.raises(SpecError, match="backup-schedule"):
        settings.parse({"FUNKER_BACKUP_SCHEDULE": "nightly"})


def engine_is_down(*_):
    raise EngineUnavailable("no engine")


@pytest.mark.parametrize(
    ("method", "problem"),
    [
        ("backup_state", "backups can't be scheduled: no engine"),
        ("save_backup_state", "the scheduled backup has failed: no engine"),
    ],
)
def test_a_state_that_cannot_be_read_or_saved_is_a_problem_until_backups_continue(
    controller, monkeypatch, method, problem
):
    controller.run(DAY)
    controller.restart()
    with monkeypatch.context() as patch:
        patch.setattr(controller, method, engine_is_down)
        controller.run(DAY)
        assert (controller.archive_hours(), controller.problems()) == ([0, 15], [problem])
    controller.run(HOUR)
    assert (len(controller.archive_hours()), controller.problems()) == (3, [])
    archives = names.archives(Directory(controller.directory).file_names())
    assert len({name.owner for name in archives}) == 1, "retention would miss the earlier ones"


def test_an_archive_that_cannot_be_removed_is_a_problem_and_keeps_no_other(controller, monkeypatch):
    def unlink(path, *, unlink=Path.unlink, **options):
        if path == locked:
            raise PermissionError(errno.EPERM, "Operation not permitted")
        unlink(path, **options)

    controller.run(1)
    (locked,) = controller.directory.iterdir()
    monkeypatch.setattr(Path, "unlink", unlink)
    controller.run(4 * DAY)
    assert controller.archive_hours() == [0, 39, 63, 87]
    reason = f"can't remove files from {controller.directory}: Operation not permitted"
    assert controller.problems() == [f"old backups aren't removed: {reason}"]


def test_a_directory_that_has_disappeared_is_a_problem_and_is_not_created(tmp_path):
    (disk := tmp_path / "disk").mkdir()
    controller = Controller(disk)
    disk.rmdir()
    controller.run(1)
    assert controller.problems() == [
        f"the scheduled backup has failed: can't list {disk}: No such file or directory"
    ]
    assert not disk.exists()


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (['{"backup": null, "error": "no room"}', "a warning at exit"], "no room"),
        (['{"backup": {"created": 1'], "the backup process has no result: killed"),
    ],
)
def test_a_worker_that_fails_or_is_killed_has_made_no_backup(lines, message):
    with pytest.raises(BackupError, match=message):
        parse_output(lines, "killed")
