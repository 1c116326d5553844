"""`funker config` and `funker init`: show the resolved project file, and create a new one."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any

import typer

from funker.cli import options, output
from funker.cli.commands.new import add_ignore_file
from funker.cli.exit_codes import UsageError
from funker.cli.output import as_json, as_yaml
from funker.cli.projects import project_of
from funker.cli.session import Session, backend_of
from funker.protocol.errors import FunkerError

_FILE_HEADER = """\
# The functions that `funker deploy` deploys. `funker config` shows them with all defaults.
# `funker config --schema` lists all settings.
"""


def config(
    ctx: typer.Context,
    names: options.MaybeFunctions = None,
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
    compose: Annotated[
        bool,
        typer.Option(
            "--compose",
            help="Print a stack file for `docker stack deploy`. The images are built.",
        ),
    ] = False,
    registry: Annotated[
        str | None,
        options.setting_option("registry", "With --compose: push the images to this registry."),
    ] = None,
    base: options.Base = None,
    schema: Annotated[
        bool,
        typer.Option("--schema", help="Print the JSON schema of funker.yaml, for editors."),
    ] = False,
    json: options.Json = False,
) -> None:
    """Show the resolved configuration of the project's functions.

    Defaults, environments and variables are applied.
    """
    if schema:
        from funker.project.file_schema import schema as project_schema

        output.data(as_json(project_schema()))
        return
    selection = project_of(
        file, environment, (), options.without_none(registry=registry, base=base)
    )
    if selection is None:
        hint = "`funker init` writes one."
        raise UsageError("there is no funker.yaml here or in a directory above", hint=hint)
    project, _ = selection
    functions = project.select(tuple(names or ()))
    if compose:
        session: Session = ctx.obj
        session.prefer_context(project.context)
        from funker.backends.stack_file import stack_file
        from funker.deploy.deployer import Deployer

        backend = session.backend()
        with output.progress():
            deployer = Deployer(backend)
            configs = [deployer.with_image(function) for function in functions]
        for function in configs:
            if any(mount.tmpfs_mode is not None for mount in function.mounts):
                output.warn(f"{function.name}: stack files have no `tmpfs-mode`, so it is left out")
        output.data(stack_file(configs))
        return
    from funker.spec.export import export_settings

    content: dict[str, Any] = {"name": project.name} if project.name else {}
    content["functions"] = {
        function.name: export_settings(function.config) for function in functions
    }
    output.data(as_json(content) if json else as_yaml(content))


def init(
    ctx: typer.Context,
    directory: Annotated[
        Path, typer.Argument(metavar="DIR", help="The project's directory.")
    ] = Path(),
) -> None:
    """Create a funker.yaml for this directory.

    The file lists the functions below the directory, and deployed functions that belong to no
    project. Each function's directory gets a .dockerignore, unless it has one.
    """
    from funker.project.scaffold import FUNCTION_FILE_TEMPLATE, scaffold_project

    file = directory / "funker.yaml"
    if not directory.is_dir():
        raise UsageError(f"no such directory: {directory}", hint="Give the project's directory.")
    # The project's file has the same setting as the one from `funker new`, and can replace it.
    if file.exists() and not (file.is_file() and file.read_bytes() == FUNCTION_FILE_TEMPLATE):
        raise UsageError(f"{file} exists", hint="`funker config` shows its content.")
    try:
        running = backend_of(ctx).deployed()
    except FunkerError as error:
        output.note(f"deployed functions are left out: {error.message}")
        running = {}
    content = scaffold_project(directory, running, warn=output.warn)
    if not content["functions"]:
        hint = "`funker new hello` creates one."
        raise UsageError(f"there are no functions in {directory.absolute()}", hint=hint)
    try:
        file.write_text(_FILE_HEADER + as_yaml(content), "utf-8")
    except OSError as error:
        raise UsageError(f"can't write {file}: {error.strerror}") from None
    output.data(f"{file}\n")
    names = content["functions"]
    sources = [directory / fields["source"] for fields in names.values() if "source" in fields]
    for source in sources:
        try:
            if ignore_file := add_ignore_file(source):
                output.note(f"created {ignore_file}")
        except UsageError as error:  # the project works without the file
            output.warn(error.message)
    output.note(f"{len(names)} function{'' if len(names) == 1 else 's'}: {', '.join(names)}. Next:")
    file_option = "" if directory.absolute() == Path.cwd() else f" -f {os.fspath(file)}"
    output.note(f"  funker deploy{file_option} --dry-run")
