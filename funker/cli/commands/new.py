"""`funker new`: creates a function directory from a template."""

from __future__ import annotations

import contextlib
import os
import shlex
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from funker import packaged
from funker.cli import output
from funker.cli.exit_codes import UsageError
from funker.protocol.errors import FunkerError

_HANDLER_TEMPLATE = '''\
"""The function `{name}`. Each call runs in a fresh container and returns one result."""

import funker


@funker.typed
def handle(name: str = "world") -> str:
    """`funker call {name} name=Ada` returns: Hello, Ada!

    Arguments are passed by keyword, and converted to the types in their annotations. The result is
    validated and filtered by the return annotation, which may also be a model, a list or `bytes`.
    Raise `funker.CallerError("no such name", status=404)` to refuse a call.
    """
    return f"Hello, {{name}}!"


# Optional files next to this one:
#   requirements.txt   Python packages, installed with pip
#   packages.txt       system packages, one per line, installed with apt-get
#   Dockerfile         your own image instead of all this (ARG FUNKER_BASE, FROM ${{FUNKER_BASE}})
'''


#: Templates that are web apps. They get no example call, since `funker deploy` prints their URL.
_WEB_APP_TEMPLATES = ("express", "fastapi")
#: Arguments of the example call, by language. The other templates convert Markdown to HTML.
_EXAMPLE_ARGUMENTS = {"bash": "name=Ada", "java": "name=Ada"}


class Language(StrEnum):
    """The languages and web frameworks that have a template in `examples/languages`."""

    BASH = "bash"
    EXPRESS = "express"
    FASTAPI = "fastapi"
    GO = "go"
    JAVA = "java"
    JAVASCRIPT = "javascript"
    PHP = "php"
    PYTHON = "python"
    RUBY = "ruby"
    RUST = "rust"
    TYPESCRIPT = "typescript"


def new(
    path: Annotated[
        str,
        typer.Argument(
            metavar="NAME|PATH", help="The function's name, or the directory to create."
        ),
    ],
    language: Annotated[
        Language | None,
        typer.Option(
            "--lang",
            help="The language or framework. The template includes a test and a dependency.",
        ),
    ] = None,
) -> None:
    """Create a new function from a template."""
    from funker.project.scaffold import FUNCTION_FILE_TEMPLATE
    from funker.spec.parse.values import check_name

    directory = Path(path).expanduser()
    name = check_name(directory.resolve().name)
    files = {"handler.py": _HANDLER_TEMPLATE.format(name=name).encode()}
    if language is not None:
        template_dir = packaged.directory("languages") / language
        files = {
            str(file.relative_to(template_dir)): file.read_bytes()
            for file in sorted(template_dir.rglob("*"))
            if file.is_file() and "__pycache__" not in file.parts
        }
    if not any(directory.glob("funker.y*ml")):  # the directory may already have a project's file
        files.setdefault("funker.yaml", FUNCTION_FILE_TEMPLATE)
    existing = next(
        (target for target in (directory / file for file in files) if target.exists()), None
    )
    if directory.exists() and not directory.is_dir():
        existing = directory
    if existing is not None:
        raise UsageError(
            f"{existing} exists", hint="Choose another name: existing files are never overwritten."
        )
    try:
        for file, content in files.items():
            (directory / file).parent.mkdir(parents=True, exist_ok=True)
            with (directory / file).open("xb") as stream:
                stream.write(content)
    except OSError as error:
        raise UsageError(f"can't write {error.filename}: {error.strerror}") from error
    created = [directory / file for file in files]
    created += filter(None, (add_dockerignore(directory), add_gitignore(directory)))
    output.data("".join(f"{file}\n" for file in created))
    _print_next_steps(path, name, language)


def _print_next_steps(path: str, name: str, language: Language | None) -> None:
    from funker.project import reader

    target = f"{'--public ' if language in _WEB_APP_TEMPLATES else ''}{shlex.quote(path)}"
    output.note("Next:")
    with contextlib.suppress(FunkerError):  # the commands that use the file report its errors
        if project_file := reader.find(Path(path).expanduser()):
            source = os.path.relpath(Path(path).expanduser(), project_file.parent)
            output.note(f"  add `{name}: {{source: {source}}}` to the functions in {project_file}")
    output.note(f"  funker dev {target}   # prints a URL, and reloads when you save")
    output.note(f"  funker deploy {target}   # after `funker up`")
    if language not in _WEB_APP_TEMPLATES:
        call = _EXAMPLE_ARGUMENTS.get(language, "-d '# Hello'") if language else "name=Ada"
        output.note(f"  funker call {name} {call}")


def add_dockerignore(directory: Path) -> Path | None:
    """Write a function's ignore file, and warn about existing files that it excludes.

    Returns the file, or None if the directory has one already. Raises `UsageError`.
    """
    from funker.images.files.default_ignore import write_default_ignore

    try:
        written = write_default_ignore(directory)
    except OSError as error:
        raise _write_error(directory, error) from error
    if written is None:
        return None
    if excluded := written.newly_excluded:
        output.warn(
            f"from now on, deploys of {directory} leave out {', '.join(excluded)}. If the function "
            f"needs one of these, add it to {written.path} like this: `!{excluded[0]}`"
        )
    return written.path


def add_gitignore(directory: Path) -> Path | None:
    """Write a .gitignore, and warn if git would commit `.env` nevertheless.

    Returns the file, or None if the directory has one already. Raises `UsageError`.
    """
    from funker.project import gitignore

    try:
        written = gitignore.write_default(directory)
    except OSError as error:
        raise _write_error(directory, error) from error
    if problem := gitignore.dotenv_problem(directory):
        output.warn(problem)
    return written


def _write_error(directory: Path, error: OSError) -> UsageError:
    problem = f"can't add an ignore file to {directory}: {error.filename}: {error.strerror}"
    return UsageError(problem)
