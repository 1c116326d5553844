"""The stored options of `funker up`."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.backends.local.install import saved_settings
from funker.backends.local.install.saved_settings import UpOptions
from funker.backends.local.state import StateDirectory

OPTIONS = UpOptions(
    http="127.0.0.1:9000", settings={"FUNKER_REMOTE_DEPLOY": "1", "FUNKER_LOG": "json"}
)


@pytest.fixture
def state(tmp_path: Path) -> StateDirectory:
    state = StateDirectory(tmp_path)
    state.create()
    return state


def test_stored_options_are_read_again(state: StateDirectory) -> None:
    saved_settings.write(state, OPTIONS)
    assert saved_settings.read(state) == OPTIONS


def test_the_agent_gets_only_the_stored_variables() -> None:
    shell = {"PATH": "/bin", "FUNKER_LOG": "", "FUNKER_STORE": "postgresql://elsewhere"}
    environment = OPTIONS.environment(shell)
    assert (environment["PATH"], environment["FUNKER_LOG"]) == ("/bin", "json")
    assert "FUNKER_STORE" not in environment
