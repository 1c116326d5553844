"""`funker import`: converts an OpenFaaS stack file into one for `docker stack deploy`."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.session import backend_of
from funker.spec.settings_table import Isolation

if TYPE_CHECKING:
    from funker.backends.models import PreparedImage
    from funker.spec import FunctionConfig


def import_stack(
    ctx: typer.Context,
    path: Annotated[
        Path, typer.Argument(metavar="FILE", help="An OpenFaaS stack file, such as stack.yaml.")
    ],
    out: Annotated[
        Path | None,
        typer.Option(
            "-o",
            "--output",
            metavar="FILE",
            help="Write the stack file to FILE instead of stdout.",
        ),
    ] = None,
    public: Annotated[
        bool,
        typer.Option("--public", help="Allow unauthenticated HTTP calls, as OpenFaaS does."),
    ] = False,
    isolation: Annotated[
        Isolation | None,
        typer.Option(
            help="With none, each replica keeps its watchdog running, like OpenFaaS. By "
            "default each call has a container of its own."
        ),
    ] = None,
    registry: Annotated[
        str | None,
        options.setting_option("registry", "Push the images to this registry."),
    ] = None,
    base: options.Base = None,
    no_build: Annotated[
        bool,
        typer.Option("--no-build", help="Keep the images as they are, without Funker's runtime."),
    ] = False,
) -> None:
    """Convert an OpenFaaS stack file for `docker stack deploy`. Builds the images."""
    from funker.backends.stack_file import stack_file
    from funker.spec.openfaas import read_stack

    stack = read_stack(_read(path), lambda name: _read(path.parent / name))
    for advice, fields in stack.unsupported.items():
        output.warn(f"{', '.join(fields)}: {advice}")
    if isolation is None:
        output.note(
            "each call will start its function's watchdog; `--isolation none` keeps it "
            "running, like OpenFaaS"
        )
    overrides = {"public": public, "isolation": isolation or "container"}
    functions = [function.changed(**overrides) for function in stack.functions]
    if not no_build:
        backend = backend_of(ctx)
        with output.progress():
            prepare_existing = partial(backend.prepare_existing, base=base, registry=registry)
            functions = [_with_runtime(function, prepare_existing) for function in functions]
    text = stack_file(functions)
    if out is None:
        output.data_bytes(text.encode())  # a stack file is UTF-8 in any locale
        return
    try:
        out.write_text(text, "utf-8")
    except OSError as error:
        raise UsageError(f"can't write {out}: {error.strerror}") from None


def _with_runtime(
    function: FunctionConfig, prepare_existing: Callable[..., PreparedImage]
) -> FunctionConfig:
    prepared = prepare_existing(function.image, function.name)
    # A stack file can't refer to an image by ID, only by digest reference or name.
    image = prepared.image if "@" in prepared.image else prepared.image_name
    return function.changed(image=image)


def _read(path: Path) -> dict[str, Any]:
    """Read a YAML file, with all values as strings. Raises `UsageError` or `FileError`."""
    from funker.project.yaml_document import Document
    from funker.spec.parse.interpolation import interpolate_variables
    from funker.spec.parse.unset_variables import hint_for, problem_of

    missing: list[str] = []

    def interpolate(text: str) -> str:
        return interpolate_variables(text, os.environ, bare=False, missing=missing.append)

    content = Document(path, transform=interpolate).content
    if names := [*dict.fromkeys(missing)]:
        raise UsageError(f"{path}: {problem_of(names)}", hint=hint_for(names))
    if not isinstance(content, dict):
        raise UsageError(f"{path} has no fields", hint="Give an OpenFaaS stack file.")
    return content
