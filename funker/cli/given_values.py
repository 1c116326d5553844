"""The values on a command line, by option, for warnings and errors that name an option.

Typer keeps only the last value of a repeated option, and errors from lower layers name a setting
instead of its flag. This module covers both for all commands, so that no command has to.
"""

from __future__ import annotations

import copy
import errno
import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import typer
from typer.core import TyperGroup, TyperOption

from funker.backends.controller_settings import CONTROLLER_SETTINGS, HIDDEN
from funker.cli.exit_codes import USAGE, UsageError
from funker.cli.output import truncate
from funker.protocol.errors import CallError, FunkerError
from funker.spec.settings_table import field_of

#: Maximum length of a value that a warning quotes, in characters.
_MAX_QUOTED_CHARS = 60


class Given(NamedTuple):
    """An option or argument, with all of its values in the order of the command line."""

    #: A `TyperOption` or `TyperArgument`. Typer has no public name for their base class.
    parameter: Any
    #: Strings, or booleans for a switch.
    values: Sequence[Any]
    #: Whether the value is from the option's environment variable.
    is_from_variable: bool = False

    @property
    def label(self) -> str:
        """The name by which users know the value: `--timeout`, `FUNKER_TIMEOUT` or `NAME`."""
        if self.is_from_variable:
            return str(self.parameter.envvar)
        if not isinstance(self.parameter, TyperOption):
            return str(self.parameter.metavar)
        flags: list[str] = self.parameter.opts
        return next((flag for flag in flags if flag.startswith("--")), flags[0])


def given_values(
    command: Any, arguments: Sequence[str], parent: typer.Context | None = None
) -> Iterator[Given]:
    """Yield the options and arguments of a command and its subcommand, without validating them."""
    # A command caches the names of its help option, so the context needs the real settings.
    context = typer.Context(command, parent, resilient_parsing=True, **command.context_settings)
    parser = command.make_parser(context)
    for parameter in command.params:
        if isinstance(parameter, TyperOption):
            repeatable = copy.copy(parameter)
            repeatable.multiple = True
            repeatable.add_to_parser(parser, context)
    values, remaining, _ = parser.parse_args(list(arguments))
    for parameter in command.params:
        if (value := values.get(parameter.name)) is not None:
            yield Given(parameter, [value] if isinstance(value, str) else value)
        elif parameter.envvar and os.environ.get(parameter.envvar):
            yield Given(parameter, [os.environ[parameter.envvar]], is_from_variable=True)
    if isinstance(command, TyperGroup) and remaining and remaining[0] in command.commands:
        yield from given_values(command.commands[remaining[0]], remaining[1:], context)


def overridden_values(given: Sequence[Given]) -> Iterator[str]:
    """Yield a warning for each option that takes one value, and has got different ones."""
    for option in given:
        parameter = option.parameter
        if not isinstance(parameter, TyperOption) or parameter.multiple or parameter.is_flag:
            continue
        if len(set(option.values)) > 1:
            last = option.values[-1]
            quoted = HIDDEN if _may_be_secret(last) else truncate(repr(last), _MAX_QUOTED_CHARS)
            yield f"{option.label} is given more than once. The last value counts: {quoted}"


def _may_be_secret(value: str) -> bool:
    """Whether a value has a URL, which may hold a token, or was probably expanded by the shell."""
    from funker.spec.parse.masking import exported_values_in

    return "://" in value or bool(exported_values_in(value, os.environ))


def with_flag(error: FunkerError, given: Sequence[Given]) -> FunkerError:
    """Return a usage error with the flag first, if it starts with a flag's setting or file."""
    if error.exit_code != USAGE or isinstance(error, CallError):
        return error
    setting = re.match(r"([\w-]+)(?:\.\S+)?(?=(?: \w+)?: )", error.message)
    for option in given:
        if not isinstance(option.parameter, TyperOption):
            continue
        if setting and _is_named(option.parameter, setting[1]):
            return UsageError(option.label + error.message[setting.end() :], hint=error.hint)
        path = Path(str(option.values[-1]))
        problems = (f"can't read {path}: ", f"can't write {path}: ", f"{path} already exists")
        if error.message.startswith(problems):
            return UsageError(f"{option.label}: {error.message}", hint=error.hint)
    return error


def as_usage_error(error: Exception, given: Sequence[Given]) -> UsageError | None:
    """Return a usage error if a value caused `error` by not being UTF-8, or as too long a path.

    Values aren't rejected in advance, because any bytes are valid as a path or a request body, and
    any length is valid as a text. Return None for all other errors.
    """
    if isinstance(error, UnicodeEncodeError) and _is_escaped_byte(error.object[error.start]):
        cause = error.object[error.start]
        problem = f"the byte 0x{os.fsencode(cause).hex()} isn't valid UTF-8"
        hint = "Convert the value, or set the terminal's encoding to UTF-8."
    elif isinstance(error, OSError) and error.errno == errno.ENAMETOOLONG and error.filename:
        cause = max(Path(os.fsdecode(error.filename)).parts, key=len)
        problem = "the value is too long for a file name"
        hint = "Give a shorter name or path."
    else:
        return None
    for option in given:
        if any(cause in str(value) for value in option.values):
            return UsageError(f"{option.label}: {problem}", hint=hint)
    return None


def _is_escaped_byte(character: str) -> bool:
    """Whether the character stands for a byte that Python couldn't decode (PEP 383)."""
    return "\udc80" <= character <= "\udcff"


def _is_named(option: TyperOption, name: str) -> bool:
    """Whether `name` is the option's flag, its field in a function's settings, or its variable."""
    names = {
        *(flag.lstrip("-").replace("-", "_") for flag in option.opts),
        field_of(option.name).rpartition(".")[2],
        *(row.variable for row in CONTROLLER_SETTINGS.values() if row.option == option.name),
    }
    return name.replace("-", "_") in names
