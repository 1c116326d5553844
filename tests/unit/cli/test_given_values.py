"""Repeated options, and the flag's name in errors. The cases come from the command tree.

`tests/integration/input` checks the errors of every option, with a controller.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import pytest
from typer.core import TyperCommand

from funker.cli.function_options import FunctionOptions
from funker.cli.session import Session
from funker.spec import FunctionConfig
from funker.spec.export import export_settings, with_implied_defaults
from funker.spec.settings_table import SETTINGS
from tests import command_tree
from tests.command_tree import arguments_of, flag_of, options_of
from tests.unit.cli.conftest import RunCli

COMMANDS = command_tree.commands()
#: Two values of each repeatable function setting. Each contains its number, 11 or 22.
REPEATABLE = {
    "env": "V{}=x",
    "env_file": "{}.env",
    "secret": "s{}",
    "config": "c{}",
    "mount": "target=/{}",
    "network": "n{}",
    "constraint": "node.labels.a=={}",
    "label": "l{}=x",
    "generic_resource": "gpu{}=1",
    "schedule": "{} 8 * * *",
    "subscribe": "e{}",
    "ulimit": ("nofile=11", "nproc=22"),
    "writable": "/{}",
    "parameter": "p{}",
    "build_arg": "A{}=x",
    "build_secret": "id=s{},env=TOKEN",
    "cap_add": ("KILL", "NET_RAW"),
    "public_path": "/{}",
    "http_host": "h{}.example",
    "allow_origin": "https://o{}.example",
    "allow_ip": "192.0.2.{}/32",
    "no_wake_path": "/{}",
    "no_wake_agent": "bot{}",
}
#: Those of them that need `--port`.
FOR_WEB_APPS = ("no_wake_path", "no_wake_agent")


@pytest.fixture
def parsed(monkeypatch: pytest.MonkeyPatch) -> dict[Any, dict[str, Any]]:
    """Parses commands without running them. Holds the last values of each command and group."""
    values: dict[Any, dict[str, Any]] = {}

    def record(_: TyperCommand, context) -> None:
        while context:
            values[context.command_path.removeprefix("funker").strip()] = context.params
            context = context.parent

    command_tree.reuse_parser(monkeypatch)
    monkeypatch.setattr(TyperCommand, "invoke", record)
    monkeypatch.setattr(Session, "of", lambda _: Session())
    return values


def two_values(option) -> tuple[str, str]:
    numbers = ("1280", "1400") if flag_of(option) == "--mtu" else ("1", "2")
    choices = option.type_descriptor.choices if option.type_descriptor.is_choice else numbers
    texts = [str(choice) for choice in choices]
    return texts[0], texts[-1]


def command_line(name: str, *options: str) -> list[str]:
    """Return a command line with these options, and with all that the command requires."""
    command = COMMANDS[name]
    if subcommands := getattr(command, "commands", None):
        return [*name.split(), *options, "ls" if "ls" in subcommands else min(subcommands)]
    required = [option for option in options_of(command) if option.required]
    missing = [flag_of(option) for option in required if flag_of(option) not in options]
    arguments = ["1" for argument in arguments_of(command) if argument.required]
    return [*name.split(), *arguments, *(f"{flag}=1" for flag in missing), *options]


def repetitions(option) -> Iterator[tuple[list[str], list[str]]]:
    """Yield the words of a first and of a second occurrence, with each spelling of the flag."""
    flag = flag_of(option)
    for negation in option.secondary_opts:
        yield [flag], [negation]
        yield [negation], [flag]
    if not option.is_flag:
        first, second = two_values(option)
        if first != second:
            yield from (([spelling, first], [flag, second]) for spelling in option.opts)


@pytest.mark.parametrize("name", COMMANDS, ids=lambda name: name or "funker")
def test_a_repeated_option_accumulates_or_the_last_one_wins_with_a_warning(
    name: str, run_cli: RunCli, parsed: dict[str, Any]
) -> None:
    def run(option, *words: str) -> tuple[Any, str]:
        code, _, err = run_cli(*command_line(name, *words))
        assert code == 0, (words, err)
        return parsed[name][option.name], err

    for option in options_of(COMMANDS[name]):
        for first, second in repetitions(option):
            both, warning = run(option, *first, *second)
            if option.multiple:
                assert ([str(value) for value in both], warning) == ([first[1], second[1]], "")
            elif option.is_flag:
                assert (both, warning) == run(option, *second)
            else:
                assert (both, "") == run(option, *second, *second)
                assert warning.startswith(f"warning: {flag_of(option)} "), (first, second)
                assert warning.count("\n") == 1


@pytest.mark.parametrize(
    "option", [option for option, row in SETTINGS.items() if row.unit in ("texts", "files")]
)
def test_both_values_of_a_repeatable_setting_reach_the_function(
    option: str, tmp_path, monkeypatch: pytest.MonkeyPatch
) -> None:
    template = REPEATABLE[option]
    values = [template.format(11), template.format(22)] if isinstance(template, str) else template
    expected = values if option == "cap_add" else ["11", "22"]
    monkeypatch.chdir(tmp_path)
    if SETTINGS[option].unit == "files":
        for file in values:
            (tmp_path / file).write_text(f"V{file}=x")
        values = [tmp_path / file for file in values]
    port = 80 if option in FOR_WEB_APPS else None
    fields = with_implied_defaults(
        FunctionOptions(isolation="process", port=port, **{option: list(values)}).settings()
    )
    settings = str(export_settings(FunctionConfig(source=".", **fields)))
    assert [text for text in expected if text in settings] == list(expected)


@pytest.mark.usefixtures("parsed")
@pytest.mark.parametrize(
    ("words", "warning"),
    [
        (
            "--timeout 5 --timeout=9",
            "--timeout is given more than once. The last value counts: '9'",
        ),
        ("--no-public --public -e A=old -eA=new", ""),
        ("--timeout 5 --timeout 5 --reset --reset", ""),
        ("-m --port --port 1", ""),
        ("--port 1 -- --port 2", ""),
    ],
)
def test_the_warning_names_the_value_that_counts(run_cli: RunCli, words: str, warning: str) -> None:
    assert run_cli("deploy", *words.split())[2] == (warning and f"warning: {warning}\n")


@pytest.mark.usefixtures("fake_backend")
@pytest.mark.parametrize(
    ("words", "start"),
    [
        ("--timeout soon", '--timeout: "soon" isn\'t a duration'),
        ("--retry-backoff 2m", "--retry-backoff: input should be less than or equal to 60"),
        ("--limit-cpu 0", "--limit-cpu: input should be greater than 0"),
        ("--ulimit as=much", '--ulimit as: "much" isn\'t a size'),
        ("--mount type=disk,target=/a", "--mount: type: expected 'bind', 'volume' or 'tmpfs'"),
    ],
)
def test_an_error_in_a_setting_names_its_flag(run_cli: RunCli, words: str, start: str) -> None:
    code, _, err = run_cli("deploy", "--image", "add", *words.split())
    assert (code, err[: len(start) + 7]) == (2, f"error: {start}")


@pytest.mark.usefixtures("fake_backend")
def test_an_error_in_an_option_s_variable_names_the_variable(
    run_cli: RunCli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FUNKER_DEADLINE", "soon")
    assert run_cli("call", "add", "x=1")[2].startswith('error: FUNKER_DEADLINE: "soon" isn\'t')


@pytest.mark.usefixtures("fake_backend")
@pytest.mark.parametrize("timeout", ["", ", timeout: 5s"])
def test_an_error_in_a_flag_is_not_blamed_on_the_project_file(
    run_cli: RunCli, tmp_path, timeout: str
) -> None:
    file = tmp_path / "funker.yaml"
    file.write_text(f"functions:\n  add: {{image: add{timeout}}}\n")
    assert run_cli("deploy", "-f", str(file), "--timeout", "soon")[2].startswith(
        "error: --timeout: "
    )


@pytest.mark.usefixtures("fake_backend")
def test_an_argument_that_is_not_utf_8_is_a_usage_error(run_cli: RunCli) -> None:
    code, _, err = run_cli("call", "add", os.fsdecode(b"name=Jos\xe9"))
    assert (code, err.splitlines()[0]) == (
        2,
        "error: the argument 'name': the byte 0xe9 isn't valid UTF-8",
    )
