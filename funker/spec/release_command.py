"""Release commands, such as database migrations: their syntax and time limit. Pure."""

from __future__ import annotations

import json
import re
import shlex

from funker.spec.parse.values import SpecError

#: How long a release command may run.
RELEASE_COMMAND_TIMEOUT_S = 1800.0

#: Matches shell operators, expansions, and a leading variable assignment.
_needs_shell = re.compile(r"[|&;<>()$`*?~\n]|^\s*\w+=").search


def parse_release_command(command: str | list[str]) -> str:
    """Validate a command line or a list of words, and return it as text. Raises `SpecError`."""
    text = command.strip() if isinstance(command, str) else json.dumps(command)
    if text:
        arguments_of(text)
    return text


def arguments_of(command: str) -> list[str]:
    """Return the program and its arguments. Raises `SpecError`.

    A command line runs in a shell only if it has shell syntax, because some images have no shell.
    """
    try:
        if re.match(r'\[\s*["\]]', command):  # `[ -f x ]` is a shell command
            words = json.loads(command)
        else:
            words = ["/bin/sh", "-c", command] if _needs_shell(command) else shlex.split(command)
    except (ValueError, RecursionError) as error:
        raise _invalid(f"can't read {command!r:.100}: {error}") from None
    if not (words and all(isinstance(word, str) and "\0" not in word for word in words)):
        raise _invalid(f"{command!r:.100} isn't a command")
    return [*words]


def _invalid(problem: str) -> SpecError:
    return SpecError("release-command", problem, hint="Write it like `python manage.py migrate`.")
