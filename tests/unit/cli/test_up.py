"""`funker up` and `down`, against the in-memory backend."""

from __future__ import annotations

import json
from collections.abc import Mapping

import pytest

from funker.backends.errors import NoController
from funker.cli import main
from funker.cli.exit_codes import OK, USAGE
from tests.unit.cli.fake_backend import FakeBackend


@pytest.fixture
def up_calls(fake_backend: FakeBackend, monkeypatch: pytest.MonkeyPatch) -> list[Mapping[str, str]]:
    """The settings given to each `up`."""
    up_calls: list[Mapping[str, str]] = []
    up = fake_backend.up

    def record_up(overrides: Mapping[str, str], **rest) -> list[str]:
        up_calls.append(overrides)
        return up(overrides, **rest)

    monkeypatch.setattr(fake_backend, "up", record_up)
    return up_calls


def test_up_prints_its_changes_or_that_there_were_none(
    fake_backend: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["up"]) == OK
    assert capsys.readouterr().out == "the controller is up\n"
    assert main.run(["up"]) == OK
    assert "nothing was changed" in capsys.readouterr().out
    assert main.run(["up", "--json"]) == OK
    assert json.loads(capsys.readouterr().out) == {"changes": []}


def test_the_dashboard_host_cannot_be_a_function_s_default_host(
    up_calls: list[Mapping[str, str]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["up", "--dashboard-host", "add.LOCALHOST"]) == USAGE
    assert "add.LOCALHOST isn't valid" in capsys.readouterr().err
    assert main.run(["up", "--dashboard-host", "Funker.example.com"]) == OK
    assert up_calls == [{"FUNKER_PAGE_HOST": "funker.example.com"}]


def test_an_email_address_or_an_acme_url_turns_https_on(up_calls: list[Mapping[str, str]]) -> None:
    for words in (
        ["--email", "ada@example.com"],
        ["--acme", "https://ca.example.com/directory"],
        ["--no-https", "--email", "ada@example.com"],
        [],
    ):
        assert main.run(["up", *words]) == OK
    assert [overrides.get("FUNKER_HTTPS") for overrides in up_calls] == ["1", "1", "0", None]


@pytest.mark.parametrize(
    "words",
    [
        ["up", "--image", "a", "--registry", "b"],
        ["up", "--with-registry", "--registry", "b"],
        ["up", "--publish", "-1"],
        ["up", "--publish", "65536"],
        ["up", "--publish", "http"],
        ["up", "--email", "ada"],
        ["up", "--acme", "ca.example.com"],
        ["down"],  # no terminal to ask on
    ],
)
def test_invalid_options_are_a_usage_error(
    fake_backend: FakeBackend, up_calls: list[Mapping[str, str]], words: list[str]
) -> None:
    assert main.run(words) == USAGE
    assert up_calls == []


def test_down_prints_its_changes_or_that_there_were_none(
    fake_backend: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["up"]) == OK
    capsys.readouterr()
    assert main.run(["down", "-y"]) == OK
    assert capsys.readouterr().out == "the controller is down\n"
    assert main.run(["down", "-y"]) == OK
    assert "nothing was changed" in capsys.readouterr().out
    with pytest.raises(NoController):
        fake_backend.controller()
