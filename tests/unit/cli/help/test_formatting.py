"""`--help` and `funker help`: groups, examples, and the short form."""

from __future__ import annotations

import re
import shlex

import pytest

from funker.cli import main
from funker.cli.command_tree import COMMAND_GROUPS, root_command
from funker.cli.help.common_options import COMMON_OPTIONS
from funker.cli.help.examples import EXAMPLES
from tests import command_tree
from tests.unit.test_public_names import loaded_by


def command_of(name):
    return root_command(name).commands[name]


def options_of(command):
    return [parameter for parameter in command.params if parameter.param_type_name == "option"]


def flags_by_group(text):
    """Return the flags in the first column of the section `Options`, by heading."""
    section = text.partition("\nOptions:\n")[2].partition("\n\n")[0]
    groups = {}
    for line in section.splitlines():
        if heading := re.fullmatch(r" (\w.*?) -+", line):
            flags = groups[heading[1]] = []
        elif line.startswith("  -"):
            flags += re.findall(r"(?<![\w-])--?[a-z][\w-]*", line.strip().partition("  ")[0])
    return groups


def test_every_command_with_more_than_20_options_is_grouped():
    root = root_command()
    # `--help` is an option, too.
    large = {name for name, command in root.commands.items() if len(options_of(command)) + 1 > 20}
    assert large == set(EXAMPLES)


@pytest.mark.parametrize("name", EXAMPLES)
def test_each_option_is_listed_exactly_once(run_cli, name):
    code, out, _ = run_cli("help", name)
    listed = [flag for flags in flags_by_group(out).values() for flag in flags]
    declared = [
        flag
        for option in options_of(command_of(name))
        if not option.hidden
        for flag in (*option.opts, *option.secondary_opts)
    ]
    assert (code, sorted(listed)) == (0, sorted([*declared, "-h", "--help"]))


def test_deploy_groups_its_own_options_with_the_function_settings(run_cli):
    groups = flags_by_group(run_cli("help", "deploy")[1])
    assert groups["Scaling"] == [
        "--replicas",
        "--worker",
        "--no-worker",
        "--min",
        "--max",
        "--idle",
        "--headroom",
        "--scale-cpu",
        "--awake-hours",
        "--no-wake-path",
        "--no-wake-agent",
    ]
    assert {"--watch", "--canary", "--check"} <= set(groups["Rollout"])
    assert [*groups.items()][-1] == (
        "General",
        ["--show-secrets", "-o", "--output", "--json", "-h", "--help"],
    )


@pytest.mark.parametrize("name", EXAMPLES)
def test_the_help_ends_with_three_examples_that_parse(run_cli, name):
    examples = run_cli("help", name)[1].partition("\nExamples:\n")[2]
    lines = [words for line in examples.splitlines() if (words := shlex.split(line, comments=True))]
    assert len(lines) == 3
    for program, *words in lines:
        words = main.hoist_global_options(words)
        assert (program, main._command_name(words)) == ("funker", name)
        command_of(name).make_context(name, words[words.index(name) + 1 :])  # raises if invalid


COMMANDS = command_tree.commands()


@pytest.fixture(autouse=True)
def terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    command_tree.reuse_parser(monkeypatch)


def test_every_command_is_in_one_group_with_a_summary_of_one_line(run_cli):
    section = run_cli("help")[1].partition("\nCommands:\n")[2].partition("\n\n")[0]
    groups = {}
    for line in section.splitlines():
        if heading := re.fullmatch(r" (\w.*?) -+", line):
            names = groups[heading[1]] = []
        else:
            assert re.fullmatch(r"  \w+ +[A-Z].*[^.]\.", line), "shorten the first sentence"
            names.append(line.split()[0])
    assert groups == {heading: list(group) for heading, group in COMMAND_GROUPS.items()}
    assert [name for names in groups.values() for name in names] == list(COMMANDS[""].commands)
    assert groups["Common"][:7] == ["new", "dev", "up", "deploy", "call", "logs", "ls"]


@pytest.mark.parametrize("name", [name for name in COMMANDS if hasattr(COMMANDS[name], "commands")])
def test_short_help_names_every_subcommand_without_cutting_a_summary(run_cli, name):
    text = run_cli(*name.split(), "--help")[1].partition("\n")[2]
    assert set(COMMANDS[name].commands) <= set(re.findall(r"\w+", text))
    assert "..." not in text


@pytest.mark.parametrize("name", COMMANDS)
def test_short_help_fits_on_one_screen(run_cli, name):
    code, short, err = run_cli(*name.split(), "--help")
    complete = run_cli("help", *name.split())[1]
    assert (code, err) == (0, "")
    assert len(short.splitlines()) <= 30, "list fewer options in COMMON_OPTIONS"
    assert max(map(len, short.splitlines())) <= 80
    if len(complete.splitlines()) <= 30:
        assert short == complete
    elif name:
        count = len([option for option in options_of(COMMANDS[name]) if not option.hidden])
        assert short.endswith(f"\n`funker help {name}` describes all {count} options.\n")
    else:
        assert f"`funker help` describes all {len(COMMANDS[''].commands)} commands" in short


@pytest.mark.parametrize("name", COMMON_OPTIONS)
def test_short_help_lists_the_common_options(run_cli, name):
    listed = re.findall(r"(?m)^  (?:-\w, )?(--[\w-]+)", run_cli(*name.split(), "--help")[1])
    assert set(COMMON_OPTIONS[name]) <= set(listed)


@pytest.mark.parametrize(
    ("name", "shown", "omitted"),
    [
        ("deploy", "--http-host --isolation", ""),
        ("up", "--http", "--jobs-on --new-jobs --move-jobs --resume"),
        ("call", "--data", "--address --router --repeat"),
    ],
)
def test_short_help_has_what_a_first_use_needs_and_no_expert_options(run_cli, name, shown, omitted):
    flags = set(re.findall(r"--[\w-]+", run_cli(name, "--help")[1]))
    assert flags >= set(shown.split())
    assert flags.isdisjoint(omitted.split())


@pytest.mark.parametrize("name", ["dev", "run"])
@pytest.mark.parametrize("words", ["--watch 1m", "--no-replay-check", "--url-check"])
def test_options_without_an_effect_are_accepted_but_not_listed(run_cli, name, words):
    flag = words.split()[0]
    assert flag in run_cli("help", "deploy")[1]
    assert flag not in run_cli("help", name)[1]
    command_of(name).make_context(name, words.split())  # raises if invalid


@pytest.mark.parametrize(
    ("words", "same"),
    [
        ("", "--help"),
        ("-h", "--help"),
        ("help help", "help"),
        ("--debug help deploy", "help deploy"),
        ("help jobs ls --all", "help jobs ls"),
        ("help deploy --backend local", "help deploy"),
        ("help deploy . -m", "help deploy"),
        ("help rm -- add", "help rm"),
        ("--help deploy", "deploy --help"),
        ("-h deploy", "deploy --help"),
        ("deploy . --min 0 -h", "deploy --help"),
        ("deploy -h --help", "deploy --help"),
        ("call help --help", "call --help"),
        ("help stop", "stop"),
    ],
)
def test_all_forms_of_the_help_command_print_the_same(run_cli, words, same):
    assert run_cli(*words.split()) == run_cli(*same.split())


def test_grouped_help_does_not_import_rich_or_docker():
    statement = (
        "import contextlib, io\nfrom funker.cli import main\n"
        "with contextlib.redirect_stdout(io.StringIO()):\n"
        "    assert main.run(['help', 'deploy']) == 0"
    )
    assert loaded_by(statement, ["rich", "docker"]) == []
