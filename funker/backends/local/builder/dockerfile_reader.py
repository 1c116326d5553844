"""Extracts the command from a function's Dockerfile, without a Docker engine.

CMD is a program for the runtime to run. ENTRYPOINT is a program that calls `funker.handle(...)`.
Instructions that would change the image, such as RUN, are errors.
"""

from __future__ import annotations

import json
import re

from funker.backends.errors import BackendError
from funker.images.files.dockerfile_instructions import parse_instructions

#: Instructions that set image metadata, which has no meaning for a plain process.
_IGNORED = {"ARG", "LABEL", "EXPOSE", "STOPSIGNAL", "USER"}
#: Matches the argument of a `FROM` that names Funker's runtime image.
_BASE = re.compile(r"(\$\{?FUNKER_BASE\}?|funker-python(:\S*)?)(\s+AS\s+\S+)?", re.IGNORECASE)
#: The ways to write the function's directory in the image.
_APP_DIRECTORIES = {".", "./", "/app", "/app/"}
#: The init process's command prefix, which is stripped from the command.
_INIT = ("/usr/bin/tini", "--")
_PYTHONS = {"python", "python3"}


class DockerfileTooMuch(BackendError):
    """The Dockerfile can only be built by a Docker engine. The message names the line."""

    exit_code = 2


def command(text: str, *, location: str) -> tuple[list[str], list[str]]:
    """Return the arguments for a Python interpreter, and the program for the runtime.

    At most one of the two is non-empty. If both are empty, the runtime calls a handler. `location`
    is the path to show in errors. Raises `DockerfileTooMuch`.
    """
    entrypoint: list[str] = []
    arguments: list[str] = []
    for number, instruction, rest in parse_instructions(text):
        try:
            match instruction:
                case "ENTRYPOINT":
                    entrypoint = _words(rest)
                    arguments = []
                case "CMD":
                    arguments = _words(rest) if rest[:1] == "[" else ["/bin/sh", "-c", rest]
                case _ if not _is_supported(instruction, rest):
                    raise ValueError(f"{instruction} {rest}")
        except ValueError as error:
            raise DockerfileTooMuch(
                f"{location}:{number}: this instruction needs a Docker engine: {error}",
                hint="Deploy to a swarm, or remove the Dockerfile: a handler doesn't need one.",
            ) from None
    if not entrypoint:
        return [], arguments
    words = [*entrypoint, *arguments]
    if tuple(words[: len(_INIT)]) == _INIT:
        words = words[len(_INIT) :]
    if not words or words[0] not in _PYTHONS:
        raise DockerfileTooMuch(
            f"{location}: its ENTRYPOINT isn't python3 with a program",
            hint='Write ENTRYPOINT ["/usr/bin/tini", "--", "python3", "PROGRAM.py"].',
        )
    return words[1:], []


def exclude_lines(text: str) -> list[int]:
    """Return the lines of the instructions that have the flag `--exclude`."""
    return [
        instruction.line
        for instruction in parse_instructions(text)
        if "exclude" in dict(instruction.flags())
    ]


def _is_supported(instruction: str, rest: str) -> bool:
    match instruction:
        case "FROM":
            return _BASE.fullmatch(rest) is not None
        case "WORKDIR":
            return rest in _APP_DIRECTORIES
        case "COPY":
            *sources, target = rest.split()
            # Allow only copies that don't move files.
            return target in _APP_DIRECTORIES and all(
                source in ("./", ".") or re.fullmatch(r"(\./)?[\w.-]+", source) is not None
                for source in sources
            )
        case _:
            return instruction in _IGNORED


def _words(rest: str) -> list[str]:
    words = json.loads(rest)
    if not isinstance(words, list) or not all(isinstance(word, str) for word in words):
        raise ValueError(rest)
    return words
