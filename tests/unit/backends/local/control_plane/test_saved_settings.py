"""The stored options of `funker up`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from funker.backends.local.control_plane import saved_settings
from funker.backends.local.control_plane.saved_settings import UpOptions
from funker.backends.local.state import NotUnderstood, StateDirectory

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
    assert saved_settings.read(state, None) == OPTIONS


@pytest.mark.parametrize(
    ("status", "http"),
    [
        ({"http": {"address": "127.0.0.1:9000", "problem": ""}}, "127.0.0.1:9000"),
        ({"http": {"address": "127.0.0.1:9000", "problem": "Address already in use"}}, ""),
        ({"http": {"address": "", "problem": ""}}, "off"),
        ({}, ""),
        (None, "[::1]:9001"),
    ],
    ids=["served", "taken", "off", "without a gateway", "down"],
)
def test_the_address_of_an_earlier_release_is_found(
    state: StateDirectory, status: dict[str, object] | None, http: str
) -> None:
    state.agent_log.write_text(
        "funker-gateway: serving http://127.0.0.1:9000\n"
        '{"logger": "funker-gateway", "message": "serving http://[::1]:9001"}\n'
    )
    assert saved_settings.read(state, status).http == http


def test_fields_of_a_later_release_stay(state: StateDirectory) -> None:
    saved_settings.write(state, OPTIONS)
    fields = json.loads(state.options.read_text())
    state.options.write_text(json.dumps({**fields, "colour": "red"}))
    saved_settings.write(state, saved_settings.read(state, None).with_variables({}))
    assert json.loads(state.options.read_text())["colour"] == "red"
    state.options.write_text(json.dumps({**fields, "format": 2, "funker": "9.0"}))
    with pytest.raises(NotUnderstood, match=r"needs funker 9\.0"):
        saved_settings.read(state, None)


def test_the_agent_gets_only_the_stored_variables() -> None:
    shell = {"PATH": "/bin", "FUNKER_LOG": "", "FUNKER_STORE": "postgresql://elsewhere"}
    environment = OPTIONS.environment(shell)
    assert (environment["PATH"], environment["FUNKER_LOG"]) == ("/bin", "json")
    assert "FUNKER_STORE" not in environment
