"""Lists the commands of `funker` with their parameters, for tests that cover every one of them."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from typing import Any

import pytest

from funker.cli import main
from funker.cli.command_tree import root_command

#: Options of the root command that print or install something and exit, instead of setting a value.
ACTIONS = ("version", "install_completion", "show_completion")

_cached_root_command = functools.cache(root_command)


def commands() -> dict[str, Any]:
    """Return all commands and groups by their words, such as `jobs ls`. The root is ""."""
    return dict(_walk("", _cached_root_command()))


def _walk(words: str, command) -> Iterator[tuple[str, Any]]:
    yield words, command
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from _walk(f"{words} {name}".strip(), subcommand)


def options_of(command) -> list[Any]:
    options = [parameter for parameter in command.params if parameter.param_type_name == "option"]
    return [option for option in options if option.name not in ACTIONS]


def arguments_of(command) -> list[Any]:
    return [parameter for parameter in command.params if parameter.param_type_name == "argument"]


def flag_of(option) -> str:
    """Return the option's first long flag, or else its short one."""
    return min(option.opts, key=lambda flag: not flag.startswith("--"))


def reuse_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    """Build each command's parser only once, because that takes most of a short command's time."""
    monkeypatch.setattr(main, "root_command", _cached_root_command)
