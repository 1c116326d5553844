"""Creating the job store in a node's volume."""

import contextlib
from pathlib import Path

import pytest

from funker.jobs import volume
from funker.jobs.queue.store import NewJob, Store


@pytest.mark.parametrize("prepare", [lambda _: None, Path.touch], ids=["missing", "empty"])
def test_a_volume_without_a_store_gets_one(tmp_path, capsys, prepare):
    prepare(file := tmp_path / "jobs.db")
    volume.main(file)
    assert capsys.readouterr().out == "jobs: 0\n"
    Store(str(file), creates=False).close()


def test_jobs_are_counted_in_a_store_that_is_in_use(tmp_path, capsys):
    with contextlib.closing(Store(str(file := tmp_path / "jobs.db"))) as store:
        store.add([NewJob(function="add"), NewJob(function="add")], now=1.0)
        volume.main(file)
    assert capsys.readouterr().out == "jobs: 2\n"


def test_a_damaged_store_stays_as_it_is(tmp_path, capsys):
    (file := tmp_path / "jobs.db").write_bytes(content := b"no database at all" * 100)
    volume.main(file)
    assert (capsys.readouterr().out, file.read_bytes()) == ("jobs: unknown\n", content)
