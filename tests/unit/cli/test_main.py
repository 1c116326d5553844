"""The CLI entry point without an engine: argument parsing, output and exit codes."""

from __future__ import annotations

import re

import pytest

import funker
from funker.cli import main


@pytest.mark.parametrize(
    ("words", "hoisted"),
    [
        (["call", "f", "--debug"], ["--debug", "call", "f"]),
        (["call", "f", "--context", "prod", "x=1"], ["--context", "prod", "call", "f", "x=1"]),
        (["ls", "--context=prod"], ["--context=prod", "ls"]),
        (["call", "f", "--", "--debug"], ["call", "f", "--", "--debug"]),
        (["ls", "--context"], ["--context"]),
    ],
)
def test_global_options_may_stand_after_the_command(words, hoisted):
    assert main.hoist_global_options(words) == hoisted


def test_no_arguments_show_the_help(run_cli):
    code, out, err = run_cli()
    assert code == 0
    assert "Usage: funker" in out
    assert err == ""


def test_a_group_without_a_command_shows_its_help(run_cli):
    assert run_cli("jobs") == run_cli("jobs", "--help")


def test_the_version_is_alone_on_stdout_and_the_commit_goes_to_stderr(run_cli):
    code, stdout, stderr = run_cli("--version")
    assert (code, stdout) == (0, f"funker {funker.__version__}\n")
    assert re.fullmatch(r"commit ([0-9a-f]{12}(-dirty)?|unknown), code [0-9a-f]{12}\n", stderr)


@pytest.mark.parametrize(
    ("words", "error", "hint"),
    [
        (["depoly"], "no such command: depoly", "Did you mean `funker deploy`?"),
        (["lst"], "no such command: lst", "Did you mean `funker ls`?"),
        (["zzz"], "no such command: zzz", "See `funker --help`."),
        (["jobs", "list"], "no such command: list", "Did you mean `funker jobs ls`?"),
        (["jobs", "get"], "no such command: get", "Did you mean `funker jobs result`?"),
        (["delete", "add"], "no such command: delete", "Did you mean `funker rm`?"),
        (["ps"], "no such command: ps", "Did you mean `funker ls`?"),
        (["invoke", "add"], "no such command: invoke", "Did you mean `funker call`?"),
        (
            ["deploy", "--name", "a", "b"],
            "funker deploy: no such option: --name",
            "Usage: funker deploy [OPTIONS] [SRC] [NAME]...",
        ),
        (["--contxt", "a", "ls"], "funker: no such option: --contxt", "Did you mean --context?"),
        (
            ["deploy", ".", "--cron", "x"],
            "funker deploy: no such option: --cron",
            "Did you mean --schedule?",
        ),
        (
            ["deploy", ".", "--cors", "*"],
            "funker deploy: no such option: --cors",
            "Did you mean --allow-origin?",
        ),
        (["ls", "--quite"], "funker ls: no such option: --quite", "Did you mean --quiet?"),
        (
            ["deploy", ".", "--replica", "2"],
            "funker deploy: no such option: --replica",
            "Did you mean --replicas?",
        ),
        (
            ["call", "add", "--x=1"],
            "funker call: no such option: --x",
            "To pass it to the function: x=VALUE",
        ),
        (
            ["call"],
            "funker call: missing argument 'NAME'",
            "Usage: funker call [OPTIONS] NAME [X=VALUE]...",
        ),
        (["deploy"], "the source is missing", "Usage: funker deploy SRC [NAME]"),
        (
            ["deploy", "ghcr.io/me/add:1"],
            "no such directory: ghcr.io/me/add:1",
            "To deploy an existing image: funker deploy --image ghcr.io/me/add:1 NAME",
        ),
        (
            ["deploy", ".", "--image", "a", "b"],
            "'.' and --image exclude each other",
            "With --image, give only the function's name.",
        ),
        (["call", "add", "x=1", "-d", "2"], "'x=1' and -d exclude each other", ""),
        (["call", "add", "1", "2"], "the argument '1' isn't NAME=VALUE", ""),
        (["call", "add", "--timeout", "soon"], '--timeout: "soon" isn\'t a duration', ""),
        (["call", "add", "--json", "-o", "yaml"], "--json and -o yaml exclude each other", ""),
        (["logs", "add", "--tail", "many"], "--tail: 'many' isn't a number", ""),
        (
            ["inspect", "add", "-o", "table"],
            "the details don't fit into a table",
            "Use -o json or -o yaml.",
        ),
        (["scale"], "funker scale: missing argument 'NAME=N'", ""),
        (["scale", "add"], "'add' has no number of replicas", ""),
        (["scale", "add", "many"], "add: 'many' isn't a number of replicas", ""),
        (["scale", "add=-1"], "add: '-1' isn't a number of replicas", ""),
        (["scale", "add=1", "add=2"], "add is given twice", ""),
        (
            ["calls", "-n", "many"],
            "funker calls: invalid value for '-n' / '--last': Input should be a valid integer",
            "",
        ),
        (
            ["logs", "add", "--call", "a", "-f"],
            "--call and --follow exclude each other",
            "--call always prints the complete output.",
        ),
        (
            ["call", "add", "--router", "host:port"],
            "--router: 'host:port' has no port number",
            "Write HOST:PORT.",
        ),
        (["calls", "--router", "host:0"], "--router: 'host:0' has no port number", ""),
        (["ls", "--context"], "option '--context' requires an argument", ""),
    ],
)
def test_a_usage_error_prints_one_line_and_a_hint_and_exits_with_2(run_cli, words, error, hint):
    code, out, err = run_cli(*words)
    assert code == 2
    assert out == ""
    lines = err.splitlines()
    assert lines[0] == f"error: {error}"
    assert len(lines) <= 2
    if hint:
        assert lines[1] == f"hint: {hint}"


@pytest.mark.parametrize(
    "words", [["ls"], ["call", "add", "x=1"], ["inspect", "add"], ["logs", "add"], ["rm", "add"]]
)
def test_an_unreachable_engine_is_a_one_line_error_with_a_hint(funker, tmp_path, words):
    finished = funker(*words, env={"DOCKER_HOST": f"unix://{tmp_path}/none.sock"})
    assert (finished.code, finished.stdout) == (125, "")
    error, hint = finished.stderr.splitlines()
    assert error.startswith("error: can't reach ")
    assert hint.startswith("hint: ")


def test_an_unknown_context_is_an_error_and_no_other_engine(run_cli, monkeypatch, tmp_path):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for words in (["--context", "prod", "ls"], ["ls", "--context", "prod"]):
        code, out, err = run_cli(*words)
        assert (code, out) == (125, "")
        assert "prod" in err.splitlines()[0]
    monkeypatch.setenv("FUNKER_CONTEXT", "staging")
    assert "staging" in run_cli("ls")[2]
    assert "prod" in run_cli("ls", "--context", "prod")[2]
