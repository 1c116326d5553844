"""`funker config` and `funker init`: show the resolved project file, and create a new one."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from funker.cli import options, output
from funker.cli.commands.new import add_dockerignore, add_gitignore
from funker.cli.exit_codes import UsageError
from funker.cli.output import as_json, as_yaml
from funker.cli.projects import is_source
from funker.cli.selection import Request, select_functions
from funker.cli.session import Session, backend_of
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.spec import FunctionConfig

_FILE_HEADER = """\
# The functions that `funker deploy` deploys. `funker config` shows them with all defaults.
# `funker config --schema` lists all settings.
"""
_NO_SOURCE_HINT = (
    "For a web app, set the `command` that starts its server, and `port: 8000`, in funker.yaml. "
    "`funker new hello` creates a function."
)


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
    """Show the resolved settings of a project or a directory.

    Defaults, environments and variables are applied.
    """
    if schema:
        from funker.project.file_schema import schema as project_schema

        output.data(as_json(project_schema()))
        return
    from funker.project import reader

    if not (names or file or reader.find(Path()) or reader.function_settings_file(".")):
        hint = "`funker init` writes one."
        raise UsageError("there is no funker.yaml here or in a directory above", hint=hint)
    request = Request(
        "funker config [NAME]...",
        arguments=names or (),
        flags=options.without_none(registry=registry, base=base),
        file=file,
        environment=environment,
    )
    functions, project, *_ = select_functions(
        request, is_strict=True, project_flag="--environment" if environment else ""
    )
    if project is None:
        _require_source(functions[0].config, names or ())
    if compose:
        session: Session = ctx.obj
        session.prefer_context(project.context if project else "")
        from funker.backends.stack_file import stack_file
        from funker.deploy.deployer import Deployer

        backend = session.backend()
        with output.progress():
            deployer = Deployer(backend)
            configs = [deployer.with_image(function) for function in functions]
        for function in configs:
            if any(mount.tmpfs_mode is not None for mount in function.mounts):
                raise UsageError(
                    f"{function.name}: stack files have no `tmpfs-mode`",
                    hint="Remove it from the mount, which then has the mode 1777.",
                )
        output.data_bytes(stack_file(configs).encode())
        return
    from funker.spec.export import export_settings

    content: dict[str, Any] = {"name": project.name} if project and project.name else {}
    content["functions"] = {
        function.name: export_settings(function.config) for function in functions
    }
    output.data(as_json(content) if json else as_yaml(content))


def _require_source(function: FunctionConfig, names: Sequence[str]) -> None:
    """Raise `UsageError` unless the arguments are one existing source."""
    if len(names) > 1 or not is_source(str(function.source)):
        hint = "Name one directory, or functions of a project. `funker init` writes its file."
        raise UsageError(f"there is no project with the function {names[-1]}", hint=hint)


def init(
    ctx: typer.Context,
    directory: Annotated[
        Path, typer.Argument(metavar="DIR", help="The project's directory.")
    ] = Path(),
    include: Annotated[
        list[str] | None,
        typer.Option(
            "--include",
            metavar="NAME",
            help="Also list this deployed function. '*' lists all that no other project has.",
        ),
    ] = None,
) -> None:
    """Create a funker.yaml for this directory.

    The file lists each directory at or below this one that `funker deploy` accepts. If a function
    of that name is deployed, the file gets its settings, with references to variables in place of
    values that may be secret. The settings of web apps come from their Procfile, package.json or
    framework. A missing .gitignore or .dockerignore is created.
    """
    from funker.backends.errors import EngineUnavailable
    from funker.project import reader, scaffold
    from funker.project.variable_references import unset_references

    if not directory.is_dir():
        raise UsageError(f"no such directory: {directory}", hint="Give the project's directory.")
    own_file = reader.function_settings_file(str(directory))
    existing = [directory / name for name in reader.FILES if (directory / name).exists()]
    if other := next((file for file in existing if file != own_file), None):
        hint = "`funker config` shows its content. To write a new one, rename it first."
        raise UsageError(f"{other} exists", hint=hint)
    try:
        running = backend_of(ctx).deployed()
    except FunkerError as error:
        if include:
            raise
        reason = "no controller is up" if isinstance(error, EngineUnavailable) else error.message
        output.note(f"deployed functions can't be included: {reason}")
        running = {}
    try:
        variables = reader.variables_in(directory, os.environ)
    except FunkerError as error:
        output.warn(error.message)
        variables = dict(os.environ)
    content = scaffold.scaffold_project(
        directory,
        running,
        include=include or (),
        variables=variables,
        warn=output.warn,
        note=output.note,
    )
    if not content["functions"]:
        raise UsageError(f"there are no functions in {directory.absolute()}", hint=_NO_SOURCE_HINT)
    file = own_file or directory / reader.FILES[0]
    if own_file:
        text = scaffold.with_own_settings(content, own_file, dump=as_yaml)
        output.note(f"the settings in {file} are now an entry of the project")
    else:
        text = as_yaml(content)
    try:
        file.write_text(_FILE_HEADER + text, "utf-8")
    except OSError as error:
        raise UsageError(f"can't write {file}: {error.strerror}") from None
    output.data(f"{file}\n")
    if unset := ", ".join(unset_references(text, variables)):
        output.warn(
            f"{file} refers to variables in place of values that may be secret. Set these in "
            f"{directory / '.env'}: {unset}. `funker inspect NAME` shows the deployed values"
        )
    names = content["functions"]
    sources = [directory / fields["source"] for fields in names.values() if "source" in fields]
    ignore_files = [(add_dockerignore, source) for source in dict.fromkeys(sources)]
    for add, place in (*ignore_files, (add_gitignore, directory)):
        try:
            if ignore_file := add(place):
                output.note(f"created {ignore_file}")
        except FunkerError as error:  # the project works without the file
            output.warn(error.message)
    output.note(f"{len(names)} function{'' if len(names) == 1 else 's'}: {', '.join(names)}. Next:")
    file_option = "" if directory.absolute() == Path.cwd() else f" -f {os.fspath(file)}"
    output.note(f"  funker dev{file_option}")
    output.note(f"  funker deploy{file_option} --dry-run")
