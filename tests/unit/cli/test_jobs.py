"""`funker submit`, `jobs` and `ls` while the job service is unavailable."""

from __future__ import annotations

import pytest

from funker.backends.errors import ControllerFailed
from funker.cli import main
from funker.cli.exit_codes import OK
from tests.unit.cli.fake_backend import FakeBackend

JOBS_ERROR = "jobs wait for node2"


@pytest.fixture
def _job_service_down(fake_backend: FakeBackend) -> None:
    fake_backend.handlers["add"] = lambda x: x
    fake_backend.jobs_error = ControllerFailed(JOBS_ERROR, hint="They go on when the node is back.")


@pytest.mark.usefixtures("_job_service_down")
@pytest.mark.parametrize("words", [["jobs", "ls"], ["submit", "funker.callback"], ["publish", "a"]])
def test_commands_for_jobs_fail_at_once(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(words) == 125
    assert JOBS_ERROR in capsys.readouterr().err


@pytest.mark.usefixtures("_job_service_down")
def test_ls_lists_functions_and_warns_that_jobs_wait(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["ls"]) == OK
    assert JOBS_ERROR in capsys.readouterr().err
