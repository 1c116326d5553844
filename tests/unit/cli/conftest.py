"""Fixtures that run the CLI in-process against an in-memory backend."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import pytest

from funker import __version__
from funker.backends.models import LogLine
from funker.cli import main, session
from tests.unit.cli.fake_backend import FakeBackend, ScriptedController

RunCli = Callable[..., tuple[int, str, str]]


@pytest.fixture
def run_cli(capsys: pytest.CaptureFixture[str]) -> RunCli:
    """Runs a command line, and returns the exit code, stdout and stderr."""

    def run(*words: str) -> tuple[int, str, str]:
        code = main.run(main.hoist_global_options(words))
        out, err = capsys.readouterr()
        assert not any(line.startswith("Traceback") for line in err.splitlines())
        return code, out, err

    return run


@pytest.fixture
def fake_backend(monkeypatch: pytest.MonkeyPatch) -> FakeBackend:
    """The backend of all commands."""
    backend = FakeBackend({"add": lambda x, y: x + y, "echo": lambda body: body})
    monkeypatch.setattr(session, "open_backend", lambda *_, **__: backend)
    return backend


@pytest.fixture
def set_status(fake_backend, monkeypatch):
    """Sets what the controller reports about functions and calls."""

    def set_status(functions=None, *, records=(), **status_fields) -> None:
        status = functions
        if not isinstance(functions, Exception):
            status = {"epoch": "e", "release": __version__, "uptime_s": 99.0}
            status |= {"functions": functions or {}} | status_fields
        controller = ScriptedController(status, records)
        monkeypatch.setattr(fake_backend, "controller", lambda: contextlib.nullcontext(controller))

    return set_status


@pytest.fixture
def running_backend(fake_backend):
    """The backend in memory with its controller."""
    fake_backend.up({})
    return fake_backend


@pytest.fixture
def log_lines(fake_backend, monkeypatch):
    """The lines of the function's log."""
    written: list[LogLine] = []
    monkeypatch.setattr(fake_backend, "logs", lambda _, **__: iter(written))
    return written
