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
def start_controller(fake_backend: FakeBackend, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fake_backend, "client_key", lambda: SHARED)
    fake_backend.up({})


def test_create_prints_the_key_file_and_token_and_stores_no_secret(
    fake_backend: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    words = ["--call", "add,shop_*", "--serve", "shop_*", "--expires", "30d"]
    assert main.run(["keys", "create", "shop", *words]) == OK
    shown = capsys.readouterr()
    fields = parse(shown.out)
    token = http_token(fields["CLIENT_SECRET"])
    assert fields["ROUTER_PUBLIC"] == parse(SHARED)["ROUTER_PUBLIC"]
    assert fields["ROUTER_ADDRESS"] == "10.0.0.1:5571"
    assert token in shown.err
    (key,) = fake_backend.keys()
    assert (key.public, key.call, key.serve) == (
        fields["CLIENT_PUBLIC"],
        ("add", "shop_*"),
        ("shop_*",),
    )
    assert key.token == hashlib.sha256(token.encode()).hexdigest()
    assert fields["CLIENT_SECRET"] not in str(key)
    assert main.run(["keys", "ls"]) == OK
    assert "shop   add,shop_*   shop_*   in 29d23h" in capsys.readouterr().out


def test_create_and_ls_print_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["keys", "create", "shop", "--call", "*", "-o", "json"]) == OK
    created = json.loads(capsys.readouterr().out)
    assert created["token"] == http_token(parse(created["file"])["CLIENT_SECRET"])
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
def test_token_prints_only_the_token_and_saves_the_file(
    run_cli, directory, monkeypatch, words, file
):
    monkeypatch.setenv("FUNKER_OUTPUT", "json")
    code, out, err = run_cli("keys", "create", "shop", "--call", "add", "--token", *words)
    assert (code, out) == (OK, f"{token_of(directory / file)}\n")
    assert err == f"The key shop works now. Its file for FUNKER_KEY_FILE is {file}.\n"
    assert stat.S_IMODE((directory / file).stat().st_mode) == 0o600


def test_the_key_file_can_be_discarded(run_cli, directory):
    words = ["--call", "add", "--token", "--key-file", os.devnull]
    code, out, err = run_cli("keys", "create", "shop", *words)
    assert (code, out[:7], err) == (OK, "funker_", "The key shop works now.\n")
    assert not list(directory.iterdir())


def test_key_file_alone_leaves_the_token_on_stderr(run_cli, directory):
    code, out, err = run_cli("keys", "create", "shop", "--call", "add", "--key-file", "a")
    assert (code, out) == (OK, "")
    assert f"Its token for HTTP: {token_of(directory / 'a')}" in err


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--key-file", "tls.key"], "tls.key already exists"),
        (["--key-file", "tls.key", "--replace"], "isn't the file of the key shop"),
        (["--key-file", "missing/shop.key"], "can't write missing/shop.key"),
        (["--key-file", "."], "can't write ."),
        (["--json"], "--token and --json exclude each other"),
        (["-o", "yaml"], "--token and -o exclude each other"),
    ],
)
def test_a_refused_token_leaves_no_key_and_changes_no_file(
    run_cli, fake_backend, directory, words, message
):
    (directory / "tls.key").write_text("other")
    code, out, err = run_cli("keys", "create", "shop", "--call", "add", "--token", *words)
    assert (code, out, fake_backend.keys()) == (2, "", [])
    assert message in err
    assert {file.name: file.read_text() for file in directory.iterdir()} == {"tls.key": "other"}


def test_replace_updates_the_file_of_the_replaced_key(run_cli, directory):
    old = run_cli("keys", "create", "shop", "--call", "add", "--token")[1]
    new = run_cli("keys", "create", "shop", "--replace", "--token")[1]
    assert old != new == f"{token_of(directory / 'shop.key')}\n"
    assert [file.name for file in directory.iterdir()] == ["shop.key"]


@pytest.mark.parametrize("words", [["shop", "--replace"], ["other", "--call", "add"]])
def test_keys_and_files_are_unchanged_if_the_token_cannot_be_printed(
    run_cli, fake_backend, directory, monkeypatch, words
):
    def state():
        return fake_backend.keys(), {file.name: file.read_text() for file in directory.iterdir()}

    def fail(*_, **__):
        raise output.ReaderGone

    run_cli("keys", "create", "shop", "--call", "add", "--token")
    before = state()
    monkeypatch.setattr(output, "data", fail)
    assert run_cli("keys", "create", *words, "--token")[0] != OK
    assert state() == before


def test_a_key_is_removed_by_its_name(
    fake_backend: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["keys", "create", "shop", "--call", "*"]) == OK
    assert main.run(["keys", "rm", "shop"]) == OK
    assert fake_backend.keys() == []


@pytest.mark.parametrize(
    ("words", "call", "serve", "keeps_expiry"),
    [
        ([], ("add",), ("mail",), True),
        (["--call", "*"], ("*",), ("mail",), True),
        (["--serve", "", "--expires", "0"], ("add",), (), False),
    ],
)
def test_a_replaced_key_keeps_the_options_that_are_not_given(
    fake_backend: FakeBackend,
    words: list[str],
    call: tuple[str, ...],
    serve: tuple[str, ...],
    keeps_expiry: bool,
) -> None:
    first = ["--call", "add", "--serve", "mail", "--expires", "30d"]
    assert main.run(["keys", "create", "shop", "--replace", *first]) == OK
    (old,) = fake_backend.keys()
    assert main.run(["keys", "create", "shop", "--replace", *words]) == OK
    (new,) = fake_backend.keys()
    assert (new.call, new.serve, new.expires) == (call, serve, old.expires if keeps_expiry else 0)
    assert not {new.public, new.token} & {old.public, old.token}


def test_an_expired_key_is_replaced_only_with_a_new_expiry(
    fake_backend: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    fake_backend.add_key(Key("shop", "public", call=("add",), expires=1.0))
    assert main.run(["keys", "create", "shop", "--replace"]) != OK
    assert "--expires 90d" in capsys.readouterr().err
    assert main.run(["keys", "create", "shop", "--replace", "--expires", "1d"]) == OK


@pytest.mark.parametrize("is_removed_meanwhile", [False, True])
def test_a_failed_replacement_restores_the_old_key_unless_it_was_removed(
    fake_backend: FakeBackend, monkeypatch: pytest.MonkeyPatch, is_removed_meanwhile: bool
) -> None:
    def lose_router(*_: object, **__: object) -> None:
        if is_removed_meanwhile:
            fake_backend.remove_key("shop")
        raise RouterUnavailable("the router is gone")

    assert main.run(["keys", "create", "shop", "--call", "add"]) == OK
    before = fake_backend.keys()
    monkeypatch.setattr(fake_backend.router, "query", lose_router)
    assert main.run(["keys", "create", "shop", "--replace"]) != OK
    assert fake_backend.keys() == ([] if is_removed_meanwhile else before)


def test_a_key_is_removed_although_its_jobs_cannot_be_listed(
    fake_backend: FakeBackend, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["keys", "create", "shop", "--call", "*"]) == OK
    fake_backend.jobs_error = ControllerFailed("the jobs' node is down")
    assert main.run(["keys", "rm", "shop"]) == OK
    assert fake_backend.keys() == []
    assert "can't list the jobs of shop: the jobs' node is down" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["create", "shop"], "would have no permissions"),
        (["create", "shop", "--call", "a/b"], '"a/b" can\'t be a pattern'),
        (["create", "shop", "--call", "*", "--expires", "soon"], "isn't a duration"),
        (["create", "funker-mine", "--call", "*"], "the controller's own"),
        (["create", "My Shop", "--call", "*"], "my-shop"),
        (["create", "ci", "--call", "funker.fleet:preview"], "needs a project"),
        (["rm", "shop"], "no key shop"),
    ],
)
def test_invalid_key_commands_fail_with_a_message_and_create_nothing(
    fake_backend: FakeBackend, words: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["keys", *words]) != OK
    assert message in capsys.readouterr().err
    assert fake_backend.keys() == []


@pytest.mark.parametrize("is_key_first", [True, False])
@pytest.mark.parametrize("serves", [True, False])
def test_a_key_and_a_function_share_a_name_only_if_the_key_serves_it(
    run_cli, fake_backend, is_key_first, serves
):
    create = ["keys", "create", "shop", "--serve" if serves else "--call", "shop"]
    deploy = ["deploy", "--image", "shop"]
    first, second = (create, deploy) if is_key_first else (deploy, create)
    assert run_cli(*first)[0] == OK
    code, _, err = run_cli(*second)
    assert (code == OK, "shop is also a" in err) == (serves, not serves)
    assert len(fake_backend.keys()) + ("shop" in fake_backend.deployed()) == 1 + serves


def test_the_shared_key_is_printed_as_a_file_or_as_json(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main.run(["keys", "shared"]) == OK
    assert capsys.readouterr().out == SHARED
    assert main.run(["keys", "shared", "--json"]) == OK
    assert json.loads(capsys.readouterr().out) == parse(SHARED)


def test_init_changes_nothing_if_the_controller_s_keys_exist(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main.run(["keys", "init"]) == OK
    assert "nothing was changed" in capsys.readouterr().out
