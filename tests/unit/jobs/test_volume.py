"""Inspecting and initializing the job store on a node's volume."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from funker.jobs import volume
from funker.jobs.queue.store import NewJob, Store


@pytest.mark.parametrize("has_empty_file", [False, True])
def test_an_empty_volume_gets_a_store_only_on_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], has_empty_file: bool
) -> None:
    file = tmp_path / "jobs.db"
    if has_empty_file:
        file.touch()
    volume.main([], file)
    assert json.loads(capsys.readouterr().out) == {}
    assert file.exists() == has_empty_file
    volume.main(["--new"], file)
    report = json.loads(capsys.readouterr().out)
    assert (report["jobs"], report["open"]) == (0, 0)


def test_jobs_are_counted_in_a_store_that_is_in_use(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "jobs.db"
    store = Store(str(file))
    store.add([NewJob(function="add"), NewJob(function="add")], now=1.0)
    volume.main(["--new"], file)
    report = json.loads(capsys.readouterr().out)
    assert (report["jobs"], report["open"]) == (2, 2)
    store.close()


def test_an_unreadable_store_is_still_reported(tmp_path: Path) -> None:
    file = tmp_path / "jobs.db"
    file.write_bytes(b"no database at all" * 100)
    assert volume.contents(file)["jobs"] is None
    assert volume.contents(file)["changed"]
