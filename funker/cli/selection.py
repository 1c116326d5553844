"""Resolves a command's arguments to functions and their settings.

Every command that takes a source or a project's function goes through `select_functions`, so all of
them see the same settings:

    no argument              all functions of the project, or else the function in this directory
    a name or path           that function of its project, with the settings of the project's file
    a project's directory    its function of the same name, or else all its functions
    any other source         one function, or those with `@funker.function`, with the settings of
                             the funker.yaml in its directory

Flags override the files. If nothing says what a source runs, its settings are detected.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from funker.cli import output
from funker.cli.copy_prompt import complete_entries
from funker.cli.exit_codes import UsageError
from funker.cli.projects import is_source, project_of
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.project.detection.app import App
    from funker.project.kept_options import Previous, Removals
    from funker.project.reader import DesiredFunction, Keep, Project


class Request(NamedTuple):
    """What the user has typed to select functions."""

    #: The command's usage line, for errors.
    usage: str
    #: Functions of the project, or a source and optionally its name. With `image`, only the name.
    arguments: Sequence[str] = ()
    #: The settings from flags.
    flags: Mapping[str, Any] = {}
    #: The name from an option, which also renames a function of the project.
    name: str | None = None
    image: str | None = None
    file: Path | None = None
    environment: str | None = None
    #: Whether `--prune` is given, for which a detected app is a project even without workers.
    prune: bool = False


class Selection(NamedTuple):
    functions: tuple[DesiredFunction, ...]
    #: None for a single function outside of a project.
    project: Project | None = None
    #: False if all functions of the project are selected because the user has named none.
    is_named: bool = True
    #: Describes the detected settings, if there are any.
    findings: str = ""

    @property
    def app(self) -> str:
        """The name of the detected app, if that is what is selected."""
        return self.functions[0].name if self.findings else ""

    @property
    def left_out(self) -> list[str]:
        """The names of the project's functions that aren't selected."""
        keys = {function.key for function in self.functions}
        others = self.project.functions if self.project else ()
        return [function.name for function in others if function.key not in keys]

    def only(self) -> DesiredFunction:
        """Return the function, for commands that take one. Raises `UsageError` for several."""
        if len(self.functions) != 1 and not self.findings:  # the others are a Procfile's workers
            names = ", ".join(function.key for function in self.functions) or "none"
            raise UsageError("this command takes one function", hint=f"Name one of these: {names}.")
        return self.functions[0]


def select_functions(
    request: Request,
    *,
    is_strict: bool = False,
    project_flag: str = "",
    may_ask: bool = True,
    needs_variables: bool = True,
    keep: Keep | None = None,
    warn: Callable[[str], object] = output.warn,
    note: Callable[[str], object] = output.note,
) -> Selection:
    """Return the selected functions. Raises `UsageError`, `SpecError` or `FileError`.

    `--file` and `--environment` may come from variables that were set for `deploy`. So unless
    `is_strict` is set, those variables don't apply to a source outside of the project.
    `project_flag` names an option that is an error without a project. `keep` is for a deploy, which
    keeps earlier options. With `may_ask`, a terminal is asked for what an
    environment's entry lacks. Without `needs_variables`, the caller refuses unset variables.

    From here on, messages mask the functions' values that came from variables.
    """
    from funker.project import origins
    from funker.project.reader import require_variables
    from funker.spec.parse.masking import hidden

    request = request._replace(flags=origins.marked_flags(request.flags, os.environ))
    select = partial(_select, request, keep, warn, is_strict=is_strict, project_flag=project_flag)
    selection = with_complete_entries(select, may_ask=may_ask)
    if needs_variables:
        require_variables(selection.functions)
    values: list[str] = []
    for function in selection.functions:
        secrets = [hidden(content.secret_variable) for content in function.contents.values()]
        settings = {**function.settings, "contents": secrets}
        values += origins.values_to_hide(settings, function.name, os.environ)
    output.hide(values)
    sources = (function.config.source for function in selection.functions)
    output.set_sources(map(Path, dict.fromkeys(filter(None, sources))))
    if selection.findings:
        note(selection.findings)
    return selection


def with_complete_entries(select: Callable[[], Selection], *, may_ask: bool) -> Selection:
    """Return a selection whose copies name all resources of production. Raises `FileError`."""
    selection = select()
    if omissions := [each for function in selection.functions for each in function.omissions]:
        complete_entries(omissions, may_ask=may_ask)
        return with_complete_entries(select, may_ask=False)
    return selection


def _select(
    request: Request,
    keep: Keep | None,
    warn: Callable[[str], object],
    *,
    is_strict: bool,
    project_flag: str,
) -> Selection:
    if not request.image and (selection := _from_project(request, keep, warn, is_strict=is_strict)):
        return _renamed(selection, request.name)
    if project_flag:
        raise no_project_error(project_flag)
    selection = _single_source(request, keep, warn)
    if request.prune and selection.project is None:
        raise no_project_error("--prune")
    if request.environment:
        if request.environment != os.environ.get("FUNKER_ENVIRONMENT"):
            raise no_project_error("--environment")
        if is_strict:
            raise UsageError(
                f"FUNKER_ENVIRONMENT is {request.environment}, but no project has this function, "
                "so it would be deployed outside of that environment",
                hint="Add it to funker.yaml, or unset the variable.",
            )
    return selection


def no_project_error(flag: str) -> UsageError:
    hint = "Run this in the project's directory, or add `--file`. `funker init` writes one."
    return UsageError(f"{flag} needs a project, and there is no funker.yaml", hint=hint)


def name_of_directory() -> str | None:
    """Return the name that `funker deploy .` gives, or None if there is nothing to deploy."""
    from funker.images.source.git import default_name
    from funker.project.discovery import is_function
    from funker.project.reader import function_settings_file

    has_function = is_function(Path(), {}) or function_settings_file(".") or _app_of(".", {})
    return default_name(".") if has_function else None


def image_basename(reference: str) -> str:
    """Return the default function name for an image: `add` for `ghcr.io/me/add:1`."""
    repository = reference.partition("@")[0].rpartition("/")[2]
    return repository.partition(":")[0]


def _from_project(
    request: Request, keep: Keep | None, warn: Callable[[str], object], *, is_strict: bool = True
) -> Selection | None:
    arguments = request.arguments
    found = project_of(request.file, request.environment, arguments, request.flags, keep=keep)
    if found is None:
        return _from_other_project(request, keep, warn) if len(arguments) == 1 else None
    project, names = found
    is_optional = not is_strict and request.file == Path(os.environ.get("FUNKER_FILE", ""))
    if is_optional and project.names_of(arguments) is None and is_source(arguments[0]):
        return None
    functions = project.select(names)
    if not (request.environment or request.flags.keys() & {"command", "release_command"}):
        from funker.project.procfile_drift import procfile_warnings

        for warning in procfile_warnings(project, functions):
            warn(warning)
    return Selection(functions, project, is_named=bool(names))


def _from_other_project(
    request: Request, keep: Keep | None, warn: Callable[[str], object]
) -> Selection | None:
    """Select from the project that has the directory which the argument names, if there is one."""
    from funker.images.source.git import default_name
    from funker.project import discovery, reader

    (source,) = request.arguments
    if os.path.isfile(source):  # noqa: PTH113  # never raises
        _warn_of_unused_settings(Path(source), warn)
    if not os.path.isdir(source) or (file := reader.find(Path(source))) is None:  # noqa: PTH112
        return None
    in_project = request._replace(file=file)
    is_root = file.parent.samefile(source)
    if is_root and not discovery.is_function(Path(source), request.flags):
        return _from_project(in_project._replace(arguments=()), keep, warn)
    project = reader.read_project(file, os.environ, environment=request.environment or "")
    if not (names := project.names_of([os.path.abspath(source)])):  # noqa: PTH100
        return None
    if is_root and (name := default_name(source) + project.suffix) in names:
        names = (name,)
    return _from_project(in_project._replace(arguments=names), keep, warn)


def _warn_of_unused_settings(file: Path, warn: Callable[[str], object]) -> None:
    """Warn if a source that is a single file lies in a directory for which there are settings."""
    from funker.project import reader

    directory = os.path.abspath(file.parent)  # noqa: PTH100
    with contextlib.suppress(FunkerError):  # the source doesn't depend on those files
        project_file = reader.find(file.parent)
        if reader.function_settings_file(directory) or (
            project_file and reader.read_project(project_file, os.environ).names_of([directory])
        ):
            warn(
                f"{file} runs alone, without the settings of funker.yaml. To use them, name the "
                f"directory: {file.parent}"
            )


def _renamed(selection: Selection, name: str | None) -> Selection:
    if not name:
        return selection
    if len(selection.functions) != 1:
        raise UsageError(
            f"--name {name} has no effect, because there are several functions",
            hint="Leave it out, or select one function.",
        )
    (function,) = selection.functions
    renamed = function._replace(config=function.config.changed(name=name))
    return selection._replace(functions=(renamed,))


def _single_source(
    request: Request,
    keep: Keep | None,
    warn: Callable[[str], object],
) -> Selection:
    """Select the function of an image or a source, and the workers of its Procfile."""
    from funker.project.detection.functions import WEB_SERVER_FIELDS, describe, functions_of
    from funker.project.kept_options import NO_REMOVALS, Previous
    from funker.project.reader import Project, read_function
    from funker.spec.parse.build_options import SOURCE_FIELDS

    if not request.image and (selection := _from_decorators(request, keep)):
        return selection
    origin = _image_origin(request, request.image) if request.image else _source_origin(request)
    previous = keep.read([origin["name"]], "", "").get(origin["name"], Previous()) if keep else None
    if previous and request.image:
        previous = previous.without((*SOURCE_FIELDS, "static", "static_fallback"))
    removals = keep.removals if keep else NO_REMOVALS
    read = partial(read_function, environ=os.environ, flags=request.flags, removals=removals)
    earlier = _kept_fields(origin, previous, removals)
    app = _app_of(origin["source"], {**earlier, **request.flags}) if "source" in origin else None
    if "source" in origin and "command" not in {**earlier, **request.flags}:
        _warn_of_other_platforms(origin["source"], warn)
    if app is None or app.is_optional:
        return Selection((read(origin, previous=previous),))
    (name, settings), *workers = functions_of(origin["name"], app).items()
    # A new worker starts with the options of its app.
    own = keep.read([worker for worker, _ in workers], "", "") if keep and workers else {}
    functions = (
        read(origin, previous=previous, detected=settings),
        *(
            read(
                origin | {"name": worker},
                previous=own.get(worker, previous),
                detected=detected,
                ignored=WEB_SERVER_FIELDS,
            )
            for worker, detected in workers
        ),
    )
    for warning in app.warnings:
        warn(f"{name}: {warning}")
    procfile = Path(origin["source"], "Procfile")
    project = Project(procfile, "", "", "", "", (), functions) if workers or request.prune else None
    return Selection(functions, project, findings="\n".join(describe(name, app)))


def _from_decorators(request: Request, keep: Keep | None) -> Selection | None:
    """Select the functions with `@funker.function`, unless the source is something else."""
    from funker.project import decorated
    from funker.project.kept_options import NO_REMOVALS, Previous
    from funker.project.reader import Project, own_fields, read_function

    # As in a project, names alone refer to the current directory.
    has_source = bool(request.arguments) and is_source(request.arguments[0])
    source, *names = request.arguments if has_source else [".", *request.arguments]
    if not os.path.exists(source):  # noqa: PTH110  # never raises
        return None
    settings = {**own_fields(source, os.environ), **request.flags, "source": source}
    found = {each.name: each for each in decorated.functions_in(settings)}
    if not found or _app_of(source, request.flags):
        return None
    names = [request.name] if request.name else names
    if len(names) == 1 and "handler" in settings:  # as for any handler, the name is free
        found = dict.fromkeys(names, *found.values())
    if unknown := [name for name in names if name not in found]:
        hint = f"It has {', '.join(found)}."
        raise UsageError(f"{Path(source).absolute()} has no function {unknown[0]}", hint=hint)
    if request.prune:
        raise no_project_error("--prune")
    names = [*dict.fromkeys(names or found)]
    previous = keep.read(names, "", "") if keep else {}
    functions = tuple(
        read_function(
            {"source": source, "name": name},
            os.environ,
            flags=request.flags,
            previous=previous.get(name, Previous()) if keep else None,
            removals=keep.removals if keep else NO_REMOVALS,
            decorator=found[name].document,
        )
        for name in names
    )
    project = Project(Path(source), "", "", "", "", (), functions) if len(functions) > 1 else None
    return Selection(functions, project, is_named=len(names) < len(found) or project is None)


def _kept_fields(
    origin: Mapping[str, str], previous: Previous | None, removals: Removals
) -> Mapping[str, Any]:
    """Return the earlier settings that detection has to respect, such as a `command`."""
    from funker.project import kept_options
    from funker.project.reader import function_settings_file

    if previous is None or "source" not in origin:
        return {}
    file: Mapping[str, Any] | None = {} if function_settings_file(origin["source"]) else None
    return kept_options.decide({}, previous, flags={}, removals=removals, file=file).settings


def _warn_of_other_platforms(source: str, warn: Callable[[str], object]) -> None:
    """Name the files of other platforms, unless a funker.yaml has taken their place."""
    from funker.project.detection.platforms import platform_warnings
    from funker.project.reader import function_settings_file

    if not function_settings_file(source):
        for warning in platform_warnings(Path(source)):
            warn(warning)


def _app_of(source: str, settings: Mapping[str, Any]) -> App | None:
    """Return the detected app of a source that is a directory on this machine."""
    from funker.project.discovery import app_of
    from funker.project.reader import own_fields

    if not os.path.isdir(source):  # noqa: PTH112  # never raises
        return None
    return app_of(Path(source), {**own_fields(source, os.environ), **settings})


def _image_origin(request: Request, image: str) -> dict[str, str]:
    """Return the config fields `name` and `image`. Raises `UsageError`."""
    if len(request.arguments) > 1:
        raise UsageError(
            f"{request.arguments[0]!r} and --image exclude each other",
            hint="With --image, give only the function's name.",
        )
    for option in ("runtime", "command"):
        if option in request.flags:
            raise UsageError(f"--{option} and --image exclude each other")
    name = request.name or next(iter(request.arguments), image_basename(image))
    return {"image": image, "name": name}


def _source_origin(request: Request) -> dict[str, str]:
    """Return the config fields `name` and `source`. Raises `UsageError`."""
    from funker.images.source.git import default_name
    from funker.project.reader import function_settings_file

    if not (request.arguments or function_settings_file(".") or _app_of(".", {})):
        raise UsageError("the source is missing", hint=f"Usage: {request.usage}")
    path, *names = request.arguments or ["."]
    if len(names) > 1:
        raise UsageError("too many arguments", hint=f"Usage: {request.usage}")
    if not is_source(path) and ("/" in path or ":" in path):
        raise UsageError(
            f"no such directory: {path}",
            hint=f"To deploy an existing image: funker deploy --image {path} NAME",
        )
    return {"source": path, "name": request.name or (names[0] if names else default_name(path))}
