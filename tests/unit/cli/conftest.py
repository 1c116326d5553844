"""Fixtures that run the CLI in-process against an in-memory backend."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import pytest

from funker.backends.models import LogLine
from funker.cli import main, session
from tests.unit.cli.fake_backend import FakeBackend, ScriptedController

Typed = Callable[..., tuple[int, str, str]]


@pytest.fixture
def typed(capsys: pytest.CaptureFixture[str]) -> Typed:
    """Runs a command line, and returns the exit code, stdout and stderr."""

    def run(*words: str) -> tuple[int, str, str]:
        code = main.run(main.hoist_global_options(words))
        out, err = capsys.readouterr()
        assert not any(line.startswith("Traceback") for line in err.splitlines())
        return code, out, err

    return run


@pytest.fixture
def memory(monkeypatch: pytest.MonkeyPatch) -> FakeBackend:
    """The backend of all commands."""
    backend = FakeBackend({"add": lambda x, y: x + y, "echo": lambda body: body})
    monkeypatch.setattr(session, "open_backend", lambda *_, **__: backend)
    return backend


@pytest.fixture
def tell(memory, monkeypatch):
    """Sets what the controller reports about functions and calls."""

    def tell(functions=None, *, records=(), **about) -> None:
        status = functions
        if not isinstance(functions, Exception):
            status = {"epoch": "e", "uptime_s": 99.0, "functions": functions or {}} | about
        told = ScriptedController(status, records)
        monkeypatch.setattr(memory, "controller", lambda: contextlib.nullcontext(told))

    return tell


@pytest.fixture
def up(memory):
    """The backend in memory with its controller."""
    memory.up({})
    return memory


@pytest.fixture
def log(memory, monkeypatch):
    """The lines of the function's log."""
    written: list[LogLine] = []
    monkeypatch.setattr(memory, "logs", lambda _, **__: iter(written))
    return written
