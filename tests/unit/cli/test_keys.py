"""`funker keys`, against the in-memory backend."""

from __future__ import annotations

import hashlib
import json
import os
import stat

import pytest

from funker.backends.errors import ControllerFailed
from funker.cli import main, output
from funker.cli.exit_codes import OK
from funker.protocol.errors import RouterUnavailable
from funker.protocol.http_tokens import http_token
from funker.protocol.key_files import make_keys, parse
from funker.protocol.key_permissions import Key
from tests.unit.cli.fake_backend import FakeBackend

SHARED = make_keys(address="10.0.0.1:5571")[1]


@pytest.fixture(autouse=True)
def up(memory: FakeBackend, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "client_key", lambda: SHARED)
    memory.up({})


def test_what_is_shown_once_is_the_file_and_its_token(
    memory: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    words = ["--call", "add,shop_*", "--serve", "shop_*", "--expires", "30d"]
    assert main.run(["keys", "create", "shop", *words]) == OK
    shown = capsys.readouterr()
    fields = parse(shown.out)
    token = http_token(fields["CLIENT_SECRET"])
    assert fields["ROUTER_PUBLIC"] == parse(SHARED)["ROUTER_PUBLIC"]
    assert fields["ROUTER_ADDRESS"] == "10.0.0.1:5571"
    assert token in shown.err
    (key,) = memory.keys()
    assert (key.public, key.call, key.serve) == (
        fields["CLIENT_PUBLIC"],
        ("add", "shop_*"),
        ("shop_*",),
    )
    assert key.token == hashlib.sha256(token.encode()).hexdigest()
    assert fields["CLIENT_SECRET"] not in str(key)
    assert main.run(["keys", "ls"]) == OK
    assert "shop   add,shop_*   shop_*   in 29d23h" in capsys.readouterr().out


def test_programs_get_all_of_it_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["keys", "create", "shop", "--call", "*", "-o", "json"]) == OK
    made = json.loads(capsys.readouterr().out)
    assert made["token"] == http_token(parse(made["file"])["CLIENT_SECRET"])
    assert main.run(["keys", "ls", "--json"]) == OK
    assert json.loads(capsys.readouterr().out) == [
        {"name": "shop", "call": ["*"], "serve": [], "expires": None}
    ]


@pytest.fixture
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path


def token_of(file):
    return http_token(parse(file.read_text())["CLIENT_SECRET"])


@pytest.mark.parametrize(("words", "file"), [([], "shop.key"), (["--key-file", "a"], "a")])
def test_token_prints_only_the_token_and_saves_the_file(typed, directory, monkeypatch, words, file):
    monkeypatch.setenv("FUNKER_OUTPUT", "json")
    code, out, err = typed("keys", "create", "shop", "--call", "add", "--token", *words)
    assert (code, out) == (OK, f"{token_of(directory / file)}\n")
    assert err == f"The key shop works now. Its file for FUNKER_KEY_FILE is {file}.\n"
    assert stat.S_IMODE((directory / file).stat().st_mode) == 0o600


def test_the_key_file_can_be_discarded(typed, directory):
    words = ["--call", "add", "--token", "--key-file", os.devnull]
    code, out, err = typed("keys", "create", "shop", *words)
    assert (code, out[:7], err) == (OK, "funker_", "The key shop works now.\n")
    assert not list(directory.iterdir())


def test_key_file_alone_leaves_the_token_on_stderr(typed, directory):
    code, out, err = typed("keys", "create", "shop", "--call", "add", "--key-file", "a")
    assert (code, out) == (OK, "")
    assert f"Its token for HTTP: {token_of(directory / 'a')}" in err


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["--key-file", "tls.key"], "tls.key already exists"),
        (["--key-file", "tls.key", "--replace"], "isn't the file of the key shop"),
        (["--key-file", "missing/shop.key"], "can't write missing/shop.key"),
        (["--key-file", "."], "can't write ."),
        (["--json"], "--token and --json exclude each other"),
        (["-o", "yaml"], "--token and -o exclude each other"),
    ],
)
def test_a_refused_token_leaves_no_key_and_changes_no_file(typed, memory, directory, words, says):
    (directory / "tls.key").write_text("other")
    code, out, err = typed("keys", "create", "shop", "--call", "add", "--token", *words)
    assert (code, out, memory.keys()) == (2, "", [])
    assert says in err
    assert {file.name: file.read_text() for file in directory.iterdir()} == {"tls.key": "other"}


def test_replace_updates_the_file_of_the_replaced_key(typed, directory):
    old = typed("keys", "create", "shop", "--call", "add", "--token")[1]
    new = typed("keys", "create", "shop", "--replace", "--token")[1]
    assert old != new == f"{token_of(directory / 'shop.key')}\n"
    assert [file.name for file in directory.iterdir()] == ["shop.key"]


@pytest.mark.parametrize("words", [["shop", "--replace"], ["other", "--call", "add"]])
def test_keys_and_files_are_unchanged_if_the_token_cannot_be_printed(
    typed, memory, directory, monkeypatch, words
):
    def state():
        return memory.keys(), {file.name: file.read_text() for file in directory.iterdir()}

    def fail(_):
        raise BrokenPipeError

    typed("keys", "create", "shop", "--call", "add", "--token")
    before = state()
    monkeypatch.setattr(output, "data", fail)
    monkeypatch.setattr(output, "discard_stdout", lambda: None)
    assert typed("keys", "create", *words, "--token")[0] != OK
    assert state() == before


def test_a_key_is_removed_by_its_name(
    memory: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["keys", "create", "shop", "--call", "*"]) == OK
    assert main.run(["keys", "rm", "shop"]) == OK
    assert memory.keys() == []


@pytest.mark.parametrize(
    ("words", "call", "serve", "keeps_expiry"),
    [
        ([], ("add",), ("mail",), True),
        (["--call", "*"], ("*",), ("mail",), True),
        (["--serve", "", "--expires", "0"], ("add",), (), False),
    ],
)
def test_a_replaced_key_keeps_the_options_that_are_not_given(
    memory: FakeBackend,
    words: list[str],
    call: tuple[str, ...],
    serve: tuple[str, ...],
    keeps_expiry: bool,
) -> None:
    first = ["--call", "add", "--serve", "mail", "--expires", "30d"]
    assert main.run(["keys", "create", "shop", "--replace", *first]) == OK
    (old,) = memory.keys()
    assert main.run(["keys", "create", "shop", "--replace", *words]) == OK
    (new,) = memory.keys()
    assert (new.call, new.serve, new.expires) == (call, serve, old.expires if keeps_expiry else 0)
    assert not {new.public, new.token} & {old.public, old.token}


def test_an_expired_key_is_replaced_only_with_a_new_expiry(
    memory: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    memory.add_key(Key("shop", "public", call=("add",), expires=1.0))
    assert main.run(["keys", "create", "shop", "--replace"]) != OK
    assert "--expires 90d" in capsys.readouterr().err
    assert main.run(["keys", "create", "shop", "--replace", "--expires", "1d"]) == OK


@pytest.mark.parametrize("is_removed_meanwhile", [False, True])
def test_a_failed_replacement_restores_the_old_key_unless_it_was_removed(
    memory: FakeBackend, monkeypatch: pytest.MonkeyPatch, is_removed_meanwhile: bool
) -> None:
    def lose_router(*_: object, **__: object) -> None:
        if is_removed_meanwhile:
            memory.remove_key("shop")
        raise RouterUnavailable("the router is gone")

    assert main.run(["keys", "create", "shop", "--call", "add"]) == OK
    before = memory.keys()
    monkeypatch.setattr(memory.router, "query", lose_router)
    assert main.run(["keys", "create", "shop", "--replace"]) != OK
    assert memory.keys() == ([] if is_removed_meanwhile else before)


def test_a_key_is_removed_although_its_jobs_cannot_be_listed(
    memory: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["keys", "create", "shop", "--call", "*"]) == OK
    memory.jobs_are_away = ControllerFailed("the jobs' node is down")
    assert main.run(["keys", "rm", "shop"]) == OK
    assert memory.keys() == []
    assert "can't list the jobs of shop: the jobs' node is down" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["create", "shop"], "would have no permissions"),
        (["create", "shop", "--call", "a/b"], '"a/b" can\'t be a pattern'),
        (["create", "shop", "--call", "*", "--expires", "soon"], "isn't a duration"),
        (["create", "funker-mine", "--call", "*"], "the controller's own"),
        (["create", "My Shop", "--call", "*"], "my-shop"),
        (["rm", "shop"], "no key shop"),
    ],
)
def test_what_cant_be_done_says_what_to_do(
    memory: FakeBackend, words: list[str], says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["keys", *words]) != OK
    assert says in capsys.readouterr().err
    assert memory.keys() == []


def test_the_key_that_stack_files_share_is_printed_as_a_file_and_for_programs(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main.run(["keys", "shared"]) == OK
    assert capsys.readouterr().out == SHARED
    assert main.run(["keys", "shared", "--json"]) == OK
    assert json.loads(capsys.readouterr().out) == parse(SHARED)


def test_the_controllers_own_keys_are_made_unless_they_are_there(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main.run(["keys", "init"]) == OK
    assert "nothing was changed" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("earlier", "now"),
    [
        (["keys"], ["keys", "init"]),
        (["keys", "-o", "json"], ["keys", "init", "-o", "json"]),
        (["keys", "--show", "client"], ["keys", "shared"]),
        (["keys", "--show", "client", "--json"], ["keys", "shared", "--json"]),
        (["keys", "--json", "ls"], ["keys", "ls", "--json"]),
    ],
)
def test_what_the_command_was_once_it_still_does(
    earlier: list[str], now: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(now) == OK
    said = capsys.readouterr()
    assert main.run(earlier) == OK
    assert capsys.readouterr() == said
