"""Hints for unknown commands and options."""

from __future__ import annotations

import re
import shlex

import pytest

from funker.cli import main
from funker.cli.command_tree import GLOBAL_OPTIONS
from funker.cli.help import foreign_words, suggestions
from funker.cli.help.usage_errors import flags_of
from tests import command_tree

COMMANDS = command_tree.commands()
FLAGS = {path: [*flags_of(command), *GLOBAL_OPTIONS] for path, command in COMMANDS.items()}


@pytest.fixture
def hint(run_cli, monkeypatch, tmp_path):
    """Runs a command line that doesn't parse, and returns the hint."""
    command_tree.reuse_parser(monkeypatch)
    monkeypatch.chdir(tmp_path)

    def run(line):
        code, out, err = run_cli(*line.split())
        assert (code, out) == (2, "")
        _, hint = err.splitlines()
        return hint.removeprefix("hint: ")

    return run


def parse(words, *, is_complete):
    """Parse a command line without running it. Raises if it is invalid."""
    command, words = COMMANDS[""], main.hoist_global_options(words)
    while hasattr(command, "commands"):
        context = command.context_class(command, **command.context_settings)
        _, words, _ = command.make_parser(context).parse_args(words)
        if not words:
            return
        command = command.commands[words.pop(0)]
    if is_complete:
        command.make_context(command.name, words)
    else:
        command.make_parser(command.context_class(command)).parse_args(words)


def parse_command_lines(sentence):
    for line in re.findall(r"`funker ([^`]+)`", sentence):
        parse(shlex.split(line), is_complete=True)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("stop add", "`funker scale NAME=0`"),
        ("start", "`funker up`"),
        ("res", "Did you mean `funker restart`?"),  # and never the destructive `restore`
        ("reload add", "Did you mean `funker restart`?"),
        ("test", "pytest"),
        ("url add", "`funker ls -o wide`"),
        ("status", "Did you mean `funker ls`?"),
        ("stauts", "Did you mean `funker ls`?"),
        ("LS", "Did you mean `funker ls`?"),
        ("version", "Did you mean `funker --version`?"),
        ("dep", "Did you mean `funker deploy`?"),
        ("rollbakc", "Did you mean `funker rollback`?"),
        ("secret set a", "Did you mean `funker secret create`?"),
        ("jobs submit add", "Did you mean `funker submit`?"),
        ("jobs help", "Did you mean `funker jobs --help`?"),
        ("deploy --stage prod", "Did you mean --environment?"),
        ("deploy --memory=1g", "Did you mean --limit-memory?"),
        ("deploy --memroy 1g", "Did you mean --limit-memory?"),
        ("deploy --cpus 1", "Did you mean --limit-cpu?"),
        ("deploy --min-instances 1", "Did you mean --min?"),
        ("deploy --allow-unauthenticated", "Did you mean --public?"),
        ("deploy --concurrency 8", "`--slots N`"),
        ("deploy -v a:/b", "`--mount "),
        ("deploy -p 80:80", "`--port 8000`"),
        ("deploy --domain a", "Did you mean --http-host?"),
        ("deploy --env_file a", "Did you mean --env-file?"),
        ("deploy --reserve 1", "Did you mean --reserve-cpu or --reserve-memory?"),
        ("deploy --no-cache", "`docker builder prune --all` and change a source file"),
        ("up --domain a", "Did you mean --dashboard-host?"),
        ("up -p 80", "Did you mean --http?"),
        ("up -d", "always runs in the background"),
        ("ls -json", "Did you mean --json?"),
        ("call add --name Ada", "To pass it to the function: name=VALUE"),
        ("logs --app add", "Usage: funker logs"),
        ("rollback add --version 2", "Usage: funker rollback"),
        ("-v", "Did you mean --version?"),
        ("ls --contxt a", "Did you mean --context?"),
        ("ls --version", "Use it without a command: `funker --version`."),
        ("--json ls", "Put --json after `funker ls`."),
        ("-f a.yaml deploy", "Put -f after `funker deploy`."),
        ("jobs --json ls", "Put --json after `funker jobs ls`."),
    ],
)
def test_the_hint_suggests_the_intended_command_or_option(hint, line, expected):
    assert expected in hint(line)


@pytest.mark.parametrize(
    "line",
    [
        *("net", "rn", "roll", "town", "remote", "store", "whoami", "secret rn"),
        *("deploy --prun", "up --res", "up --new", "ls --memory", "jobs ls --stage", "ls -x"),
    ],
)
def test_nothing_unrelated_or_destructive_is_suggested(hint, line):
    assert re.fullmatch(
        r"See `funker (help[\w ]*|[\w ]*--help)`\.|Did you mean --resume\?", hint(line)
    )


@pytest.mark.parametrize("path", COMMANDS)
def test_two_swapped_letters_lead_to_the_right_word(path):
    def swapped(word):
        return word[:-2] + word[-1] + word[-2]

    commands = getattr(COMMANDS[path], "commands", {})
    for name in (name for name in commands if len(name) > 2):
        assert f"{name}`" in suggestions.for_command(swapped(name), path, commands)
    for flag in (flag for flag in FLAGS[path] if len(flag) > len("--to")):
        assert flag in suggestions.for_option(swapped(flag), path, FLAGS[path])


@pytest.mark.parametrize("path", foreign_words.COMMANDS)
def test_every_suggested_command_line_parses(path):
    rows = foreign_words.COMMANDS[path]
    words = [word for row in rows for word in row.words.split()]
    assert len(words) == len(set(words) - set(COMMANDS[path].commands)), "a word is unreachable"
    for word in words:
        hint = suggestions.for_command(word, path, COMMANDS[path].commands)
        if bare := re.fullmatch(r"Did you mean `funker (.+)`\?", hint):
            parse(bare[1].split(), is_complete=False)
        else:
            assert "`funker " in hint or "`docker " in hint
            parse_command_lines(hint)


@pytest.mark.parametrize("row", foreign_words.OPTIONS, ids=lambda row: row.words)
def test_every_suggested_option_parses(row):
    paths = [path for path in COMMANDS if suggestions.applies(row, path, FLAGS[path])]
    assert paths
    assert not row.commands or set(paths) == set(row.commands.split(","))
    parse_command_lines(row.hint)
    for path in paths:
        for option in re.findall(r"`(-[^`]+)`", row.hint):
            parse([*path.split(), *shlex.split(option)], is_complete=False)


@pytest.mark.parametrize("file", ["Dockerfile", "docker/api.Dockerfile", "Containerfile.prod"])
def test_a_dockerfile_is_not_a_project_file(run_cli, monkeypatch, tmp_path, file):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    error = "error: --file names the project file, not a Dockerfile\n"
    assert run_cli("deploy", ".", "-f", file) == (
        2,
        "",
        f"{error}hint: Did you mean --dockerfile?\n",
    )
    assert run_cli("config", "-f", file) == (2, "", error)


def test_a_build_secret_is_not_a_secret_of_replicas(hint, fake_backend, tmp_path):
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    assert hint("deploy . app --secret id=npm,src=.npmrc") == "Did you mean --build-secret?"


def test_docker_s_build_options_lead_to_ours():
    flags = ["--build-secret", "--build-arg", "--environment"]
    assert suggestions.for_option("--secret", "build", flags) == "Did you mean --build-secret?"
    assert suggestions.for_option("--env", "build", flags) == "Did you mean --build-arg?"


def test_rm_explains_that_f_is_not_force(run_cli, fake_backend, hint):
    assert hint("rm -f add").startswith("-f names the project file")
    code, _, err = run_cli("rm", "-f", "add", "echo", "-y")
    assert (code, "`funker rm -y add echo`" in err) == (2, True)
    assert sorted(fake_backend.deployed()) == ["add", "echo"]
