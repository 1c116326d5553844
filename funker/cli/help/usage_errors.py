"""Converts the parser's errors into a one-line message and a hint.

Contexts and commands are untyped because typer has no public names for their classes.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Any

import typer
from typer.core import TyperOption

from funker.cli.exit_codes import UsageError
from funker.cli.given_values import Given
from funker.cli.help import foreign_words, suggestions


def from_parser(
    error: typer.TyperException, argv: Sequence[str], *, global_options: Collection[str]
) -> UsageError:
    """Return the error to show. Every command accepts the `global_options`."""
    message = error.format_message()
    context = getattr(error, "ctx", None)
    if context is None:
        return UsageError(_simplify_message(message))
    option = getattr(error, "option_name", None)
    if message.startswith("No such command "):
        name = message.removeprefix("No such command ").rstrip(".").strip("'\"")
        message = f"no such command: {name}"
        hint = suggestions.for_command(name, _path(context), context.command.commands)
        hint = hint or f"See `{context.command_path} --help`."
    elif option and hasattr(error, "possibilities"):
        message = f"{context.command_path}: no such option: {option}"
        complete_help = f"funker help {_path(context)}".strip()
        hint = _option_hint(option, context, argv, global_options) or f"See `{complete_help}`."
    else:
        message = f"{context.command_path}: {_simplify_message(message)}"
        hint = _usage(context)
    return UsageError(message, hint=hint)


def misused_option(given: Sequence[Given], command: Any) -> UsageError | None:
    """Return an error if an option has a value that Docker's option of that name would take."""
    values = {option.label: option.values for option in given}
    for row in foreign_words.HOMONYMS:
        if any(re.search(row.pattern, str(value)) for value in values.get(row.flag, ())):
            has_option = row.intended_flag in flags_of(command)
            hint = f"Did you mean {row.intended_flag}?" if has_option else ""
            return UsageError(row.problem, hint=hint)
    return None


def _option_hint(
    option: str, context: Any, argv: Sequence[str], global_options: Collection[str]
) -> str:
    flags = [*flags_of(context.command), *global_options, "--help"]
    # The parser reads `-json` as `-j -s -o -n`.
    for word in (word.partition("=")[0] for word in argv):
        if not option.startswith("--") and word.startswith(option) and f"-{word}" in flags:
            return f"Did you mean -{word}?"
    if subcommand := _subcommand_with(option, context, argv):
        return f"Put {option} after `{subcommand}`."
    if hint := suggestions.for_option(option, _path(context), flags):
        return hint
    arguments = [each for each in context.command.params if not isinstance(each, TyperOption)]
    if option.startswith("--") and any(each.metavar == "X=VALUE" for each in arguments):
        return f"To pass it to the function: {option.lstrip('-')}=VALUE"
    names = {f"--{argument.name}" for argument in arguments}
    if names and option in (*names, *foreign_words.ARGUMENTS):
        return _usage(context)
    if option in flags_of(context.find_root().command):
        return f"Use it without a command: `funker {option}`."
    return ""


def _subcommand_with(option: str, context: Any, argv: Sequence[str]) -> str:
    """Return the subcommand on the command line that has this option, or ""."""
    command = context.command
    path: str = context.command_path
    for word in argv:
        if word in getattr(command, "commands", ()):
            command = command.commands[word]
            path += f" {word}"
            if option in flags_of(command):
                return path
    return ""


def flags_of(command: Any) -> list[str]:
    """Return all spellings of a command's options, with their negations."""
    return [
        flag
        for option in command.params
        if isinstance(option, TyperOption) and not option.hidden
        for flag in (*option.opts, *option.secondary_opts)
    ]


def _path(context: Any) -> str:
    return str(context.command_path.partition(" ")[2])


def _usage(context: Any) -> str:
    return " ".join(context.get_usage().split())


def _simplify_message(message: str) -> str:
    """Strip pydantic's additions, the initial capital and the period from a typer message."""
    message = message.replace("Value error, ", "").partition(", unable to parse")[0]
    return message[:1].lower() + message[1:].rstrip(".")
