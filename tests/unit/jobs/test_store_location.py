"""The job service and a move use the store that is configured, or none: never a substitute."""

import asyncio
import contextlib

import pytest

from funker.backends.job_stores import StoreReport
from funker.backends.local.control_plane.job_store import LocalJobStores
from funker.backends.local.control_plane.saved_settings import UpOptions
from funker.backends.local.state import StateDirectory
from funker.jobs import server
from funker.jobs.move import command
from funker.jobs.queue.store import NewJob, State, Store
from funker.jobs.watchdog import StoreErrors
from funker.protocol.errors import FunkerError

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


async def test_the_job_service_creates_no_store_in_an_empty_volume(tmp_path, monkeypatch):
    monkeypatch.setattr(server, "FILE", tmp_path / "jobs.db")
    monkeypatch.setattr(server, "STORE_CREATION_TIMEOUT_S", 0.0)
    with pytest.raises(server.NoStore, match="the jobs volume is empty"):
        await server._open_store(str(server.FILE), asyncio.Event(), StoreErrors())
    assert not [*tmp_path.iterdir()]


async def test_the_job_service_waits_for_a_store_that_is_unavailable(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(server, "STORE_RETRY_DELAY_S", 0.01)
    location = tmp_path / "unmounted" / "jobs.db"
    opening = asyncio.create_task(server._open_store(str(location), asyncio.Event(), StoreErrors()))
    while not (opening.done() or "no connection to the jobs' store" in caplog.text):
        await asyncio.sleep(0.01)
    location.parent.mkdir()
    (await opening).close()
    assert location.exists()
