"""`--help` of commands with many options: groups and examples."""

from __future__ import annotations

import re
import shlex

import pytest
import typer

from funker.cli import main
from funker.cli.grouped_help import EXAMPLES
from tests.unit.test_public_names import loaded_by


def command_of(name):
    return typer.main.get_command(main.parser(name)).commands[name]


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
    root = typer.main.get_command(main.parser())
    # `--help` is an option, too.
    large = {name for name, command in root.commands.items() if len(options_of(command)) + 1 > 20}
    assert large == set(EXAMPLES)


@pytest.mark.parametrize("name", EXAMPLES)
def test_each_option_is_listed_exactly_once(typed, name):
    code, out, _ = typed(name, "--help")
    listed = [flag for flags in flags_by_group(out).values() for flag in flags]
    declared = [
        flag
        for option in options_of(command_of(name))
        for flag in (*option.opts, *option.secondary_opts)
    ]
    assert (code, sorted(listed)) == (0, sorted([*declared, "-h", "--help"]))


def test_deploy_groups_its_own_options_with_the_function_settings(typed):
    groups = flags_by_group(typed("deploy", "--help")[1])
    assert groups["Scaling"] == ["--replicas", "--min", "--max", "--idle", "--headroom"]
    assert {"--watch", "--canary", "--check"} <= set(groups["Rollout"])
    assert [*groups.items()][-1] == ("General", ["-o", "--output", "--json", "-h", "--help"])


@pytest.mark.parametrize("name", EXAMPLES)
def test_the_help_ends_with_three_examples_that_parse(typed, name):
    examples = typed(name, "--help")[1].partition("\nExamples:\n")[2]
    lines = [words for line in examples.splitlines() if (words := shlex.split(line, comments=True))]
    assert len(lines) == 3
    for program, *words in lines:
        words = main.hoist_global_options(words)
        assert (program, main._command_name(words)) == ("funker", name)
        command_of(name).make_context(name, words[words.index(name) + 1 :])  # raises if invalid


def test_grouped_help_does_not_import_rich_or_docker():
    statement = (
        "import contextlib, io\nfrom funker.cli import main\n"
        "with contextlib.redirect_stdout(io.StringIO()):\n"
        "    assert main.run(['deploy', '--help']) == 0"
    )
    assert loaded_by(statement, ["rich", "docker"]) == []
