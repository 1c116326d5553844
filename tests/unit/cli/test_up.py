"""`funker up` and `down`, against the in-memory backend."""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Mapping

import pytest

from funker.backends.errors import JobsOnSeveralNodes, NoController
from funker.cli import main
from funker.cli.exit_codes import OK, USAGE
from tests.unit.cli.fake_backend import FakeBackend


@pytest.fixture
def asked(memory: FakeBackend, monkeypatch: pytest.MonkeyPatch) -> list[Mapping[str, str]]:
    """The settings given to each `up`."""
    asked: list[Mapping[str, str]] = []
    up = memory.up

    def note(given: Mapping[str, str], **rest) -> list[str]:
        asked.append(given)
        return up(given, **rest)

    monkeypatch.setattr(memory, "up", note)
    return asked


def test_up_prints_what_was_changed_and_says_when_nothing_was(
    memory: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["up"]) == OK
    assert capsys.readouterr().out == "the controller is up\n"
    assert main.run(["up"]) == OK
    assert "nothing was changed" in capsys.readouterr().out
    assert main.run(["up", "--json"]) == OK
    assert json.loads(capsys.readouterr().out) == {"changes": []}


def test_the_page_gets_no_host_name_that_a_function_can_have(
    asked: list[Mapping[str, str]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["up", "--dashboard-host", "add.LOCALHOST"]) == USAGE
    assert "add.LOCALHOST isn't valid" in capsys.readouterr().err
    assert main.run(["up", "--dashboard-host", "Funker.example.com"]) == OK
    assert asked == [{"FUNKER_PAGE_HOST": "funker.example.com"}]


def test_an_email_address_or_a_certifier_turns_https_on(asked: list[Mapping[str, str]]) -> None:
    for words in (
        ["--email", "ada@example.com"],
        ["--acme", "https://ca.example.com/directory"],
        ["--no-https", "--email", "ada@example.com"],
        [],
    ):
        assert main.run(["up", *words]) == OK
    assert [each.get("FUNKER_HTTPS") for each in asked] == ["1", "1", "0", None]


def test_an_example_as_email_address_is_worth_a_warning(
    asked: list[Mapping[str, str]], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["up", "--email", "ada@example.com"]) == OK
    assert "Let's Encrypt refuses ada@example.com" in capsys.readouterr().err
    assert main.run(["up", "--email", "ada@example.com", "--acme", "https://ca.example.com"]) == OK
    assert "refuses" not in capsys.readouterr().err


def test_where_several_nodes_have_jobs_somebody_chooses_one(
    memory: FakeBackend, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def up(given: Mapping[str, str], **_: object) -> list[str]:
        if "FUNKER_JOBS_ON" not in given:
            raise JobsOnSeveralNodes({"one": "2", "two": "3"})
        return [f"with the jobs of {given['FUNKER_JOBS_ON']}"]

    monkeypatch.setattr(memory, "up", up)
    assert main.run(["up"]) == 125, "there is nobody to ask"
    assert "--jobs-on NODE" in capsys.readouterr().err
    answers = io.StringIO("two\n")
    for stream in (answers, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: True)
    monkeypatch.setattr(sys, "stdin", answers)
    assert main.run(["up"]) == OK
    assert capsys.readouterr().out == "with the jobs of two\n"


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
def test_what_can_t_be_meant_is_refused(
    memory: FakeBackend, asked: list[Mapping[str, str]], words: list[str]
) -> None:
    assert main.run(words) == USAGE
    assert asked == []


def test_down_prints_what_was_changed_and_says_when_nothing_was(
    memory: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["up"]) == OK
    capsys.readouterr()
    assert main.run(["down", "-y"]) == OK
    assert capsys.readouterr().out == "the controller is down\n"
    assert main.run(["down", "-y"]) == OK
    assert "nothing was changed" in capsys.readouterr().out
    with pytest.raises(NoController):
        memory.controller()
