"""The job service and a move use the store that is configured, or none: never a substitute."""

import asyncio
import contextlib
import sqlite3
from pathlib import Path

import pytest

from funker.backends.job_stores import StoreReport
from funker.backends.local.install.job_store import LocalJobStores
from funker.backends.local.install.saved_settings import UpOptions
from funker.backends.local.state import StateDirectory
from funker.backup.job_snapshot import has_store
from funker.jobs import server
from funker.jobs.db.database import NoStore
from funker.jobs.move import command
from funker.jobs.queue.store import NewJob, State, Store
from funker.jobs.watchdog import StoreErrors
from funker.protocol.errors import FunkerError
from funker.spec import SpecError
from funker.spec.parse.store_file import is_mistaken_store

#: The content of a file that names no store, and a part of the error. None for a missing file.
BAD_FILES = [(b"\n", "is empty"), (b"/d\xe4ta/jobs.db", "isn't valid UTF-8"), (None, "can't read")]


@pytest.fixture
def file(tmp_path, content):
    path = tmp_path / "store"
    if content is not None:
        path.write_bytes(content)
    return str(path)


@pytest.mark.parametrize(
    "content", ["/data/jobs.db\r\n".encode(e) for e in ("utf-8-sig", "utf-16")]
)
def test_a_store_file_may_have_been_saved_on_windows(file):
    assert server._store_location({"FUNKER_STORE_FILE": file}) == "/data/jobs.db"


@pytest.mark.parametrize(("content", "reason"), BAD_FILES)
def test_the_job_service_refuses_a_file_that_names_no_store(file, reason):
    with pytest.raises(FunkerError, match=f"FUNKER_STORE_FILE: .*{reason}"):
        server._store_location({"FUNKER_STORE_FILE": file})


@pytest.mark.parametrize(("content", "reason"), BAD_FILES)
def test_jobs_stay_in_their_store_if_the_file_names_no_new_one(tmp_path, capsys, file, reason):
    with contextlib.closing(Store(old := str(tmp_path / "jobs.db"))) as store:
        store.add([NewJob("add")], 1.0)
        command.main("move", {"OLD_STORE": old, "NEW_STORE_FILE": file})
        assert [job.state for job in store.ls()] == [State.WAITING]
    report = StoreReport.parse(capsys.readouterr().out.splitlines())
    assert report.failed == "new"
    assert reason in report.error


@pytest.mark.parametrize("content", [b""])
def test_the_local_backend_does_not_take_an_empty_file_for_the_default_store(tmp_path, file):
    saved = UpOptions(settings={"FUNKER_STORE": "/data/jobs.db"})
    new = UpOptions(settings={"FUNKER_STORE_FILE": file})
    assert not LocalJobStores(StateDirectory(tmp_path / "state"), {}, saved, new).has_new_store()


def without_tables(file):
    with contextlib.closing(sqlite3.connect(file)) as connection:
        connection.execute("PRAGMA journal_mode = WAL")


@pytest.mark.parametrize("is_volume", [True, False], ids=["volume", "marker"])
@pytest.mark.parametrize("lose", [lambda _: None, Path.touch, without_tables])
async def test_the_job_service_does_not_replace_a_lost_store(
    tmp_path, monkeypatch, lose, is_volume
):
    file, marker = tmp_path / "jobs.db", None if is_volume else tmp_path / "marker"
    monkeypatch.setattr(server, "STORE_CREATION_TIMEOUT_S", 0.0)
    if marker:
        (await server._open_store(str(file), asyncio.Event(), StoreErrors(), marker)).close()
        file.unlink()
    else:
        monkeypatch.setattr(server, "FILE", file)
    lose(file)
    with pytest.raises(NoStore, match="is missing or empty"):
        await server._open_store(str(file), asyncio.Event(), StoreErrors(), marker)
    assert not has_store(file)


def test_a_database_server_that_has_lost_its_tables_gets_no_new_ones(postgres):
    url = postgres.database()
    for _ in range(2):
        with pytest.raises(NoStore):
            Store(url, creates=False)
    Store(url).close()
    Store(url, creates=False).close()


def test_the_log_of_an_emptied_file_is_kept(tmp_path):
    file, log = tmp_path / "jobs.db", tmp_path / "jobs.db-wal"
    file.touch()
    log.write_bytes(b"frames")
    with pytest.raises(NoStore):
        Store(str(file), creates=False)
    assert not has_store(file)
    assert log.read_bytes() == b"frames"


async def test_the_job_service_waits_for_a_store_that_is_unavailable(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(server, "STORE_RETRY_DELAY_S", 0.01)
    location = tmp_path / "unmounted" / "jobs.db"
    opening = asyncio.create_task(server._open_store(str(location), asyncio.Event(), StoreErrors()))
    while not (opening.done() or "no connection to the jobs' store" in caplog.text):
        await asyncio.sleep(0.01)
    location.parent.mkdir()
    (await opening).close()
    assert location.exists()


def check_location(directory, **settings):
    state = StateDirectory(directory / "state")
    LocalJobStores(state, {}, UpOptions(), UpOptions(settings=settings)).check_location()


@pytest.mark.parametrize(
    "location",
    [
        "host=127.0.0.1 port=1 password=hunter2",
        "password = 'hunter2' host=/run/postgresql",
        "host=127.0.0.1 password=hunter2://",
        "dbname=jobs",
        "Server=127.0.0.1;User Id=me;Password=hunter2",
        "jdbc:postgresql://127.0.0.1:1/jobs?password=hunter2",
        "jdbc:postgresql:jobs",
        "postgresql+psycopg://me:hunter2@127.0.0.1:1/jobs",
        "postgress://me:hunter2@127.0.0.1:1/jobs",
        "postgresql:/me:hunter2@127.0.0.1:1/jobs",
        "postgresql//me:hunter2@127.0.0.1:1/jobs",
        '"postgresql://me:hunter2@127.0.0.1:1/jobs"',
        " postgresql://me:hunter2@127.0.0.1:1/jobs",
        "me:hunter2@127.0.0.1/jobs",
        "me:hunter2/x@127.0.0.1",
        "//me:hunter2@127.0.0.1/jobs",
        "127.0.0.1:1/jobs",
    ],
)
def test_a_connection_string_is_refused_and_not_quoted(tmp_path, monkeypatch, location):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(FunkerError) as in_job_service:
        Store(location)
    assert not [*tmp_path.iterdir()]
    Path("secret").write_text("host=127.0.0.1 password=hunter2\n")
    errors = [in_job_service.value]
    for settings in (
        {"FUNKER_STORE": location},
        {"FUNKER_STORE_FILE": str(tmp_path / "secret")},
        {"FUNKER_STORE_FILE": location},
    ):
        with pytest.raises(SpecError) as in_up:
            check_location(tmp_path, **settings)
        errors.append(in_up.value)
    assert "postgresql://USER:PASSWORD@HOST" in errors[1].hint
    assert not [error for error in errors if "hunter2" in error.message + error.hint]


@pytest.mark.parametrize(
    "location",
    [
        "jobs.db",
        "my jobs.db",
        "env=prod.db",
        "postgres/jobs.db",
        "me@work/12:00.db",
        "/mnt/nas:data/me@work/jobs.db",
        "./host=a.db",
        "sqlite:///jobs.db",
        "postgres://me:hunter2@127.0.0.1:1/jobs?sslmode=require",
    ],
)
def test_paths_and_supported_urls_are_no_mistake(location):
    assert not is_mistaken_store(location)
