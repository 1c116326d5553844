"""Generates an initial `funker.yaml` from a directory and the deployed functions."""

from __future__ import annotations

import contextlib
import os
import re
import textwrap
from collections.abc import Callable, Collection, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from funker.images.source.reader import name_of
from funker.project import copies, decorated, last_applied, origins
from funker.project.copy_entries import DEV
from funker.project.detection.functions import (
    DETECTED_FIELDS,
    WEB_SERVER_FIELDS,
    describe,
    functions_of,
)
from funker.project.detection.platforms import platform_warnings
from funker.project.discovery import app_of, find_functions
from funker.project.reader import own_fields
from funker.project.variable_references import with_references
from funker.project.yaml_document import Document, FileError
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec
from funker.spec.canary import LABEL
from funker.spec.environments import PROJECT_LABEL, temporary_owner
from funker.spec.export import export_settings
from funker.spec.parse.masking import hidden_values
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, read_text
from funker.spec.parse.values import SpecError, similar_name

#: The `funker.yaml` of a new function whose template has none.
FUNCTION_FILE_TEMPLATE = b"""\
# The settings for `funker deploy`, such as:
# timeout: 30s
# env: {MODE: live}
# `funker dev` and `funker run` need their own value for each variable and secret:
# dev: {env: {MODE: test}}
"""
#: Settings of the build that a deployed function doesn't have, and that contain no paths.
_BUILD_FIELDS = (
    "handler",
    "runtime",
    "command",
    "build_command",
    "static",
    "static_fallback",
    "target",
)
#: Stands for the settings of the root's function while the other content is formatted.
_PLACEHOLDER = "funker-own-settings"

#: The settings of functions, by name.
_Entries = dict[str, Mapping[str, Any]]


def scaffold_project(
    directory: Path,
    running: Mapping[str, FunctionSpec],
    *,
    include: Collection[str] = (),
    variables: Mapping[str, str] = {},
    warn: Callable[[str], object] = str,
    note: Callable[[str], object] = str,
) -> dict[str, Any]:
    """Return the file's content: the functions by name, with the settings of the deployed ones.

    `include` has patterns for deployed functions that don't belong to the directory. Hidden values
    become references, which agree with `variables`. `warn` is called for each directory that can't
    be included, and `note` with what was found. Raises `SpecError` for a pattern without a match.
    """
    project = _name_of(directory.resolve()) or "functions"
    permanent = {
        name: spec
        for name, spec in running.items()
        if not (temporary_owner(spec.labels) or LABEL in spec.labels)
    }
    running = {
        name: spec
        for name, spec in permanent.items()
        if spec.labels.get(PROJECT_LABEL, project) == project or name in include
    }
    included = _matching(include, running)
    sources = _sources(directory, warn)
    for place in dict.fromkeys([directory, *sources.values()]):
        for warning in platform_warnings(place):
            warn(warning)
    detected: dict[str, Mapping[str, Any]] = {}
    for name, source in [*sources.items()]:
        for function, settings in _detect(name, source, running.get(name), warn, note).items():
            if sources.setdefault(function, source) == source:
                detected[function] = settings
            else:
                warn(f"a worker of {name} is left out: {sources[function]} is called {function}")
    in_code = {each.name for each in decorated.functions_in({"source": directory})} - {*sources}
    sources |= dict.fromkeys(in_code, directory)
    functions: dict[str, Any] = {}
    for name in sorted({*sources, *included}):
        fields: dict[str, Any] = {}
        if name in sources:
            fields["source"] = os.path.relpath(sources[name], directory)
        fields |= detected.get(name, {})
        if name in running and name not in in_code:  # the entry would override its decorator
            fields |= _deployed_settings(running[name], sources.get(name), detected.get(name, {}))
        if name in sources and (dropped := _production_names(fields, sources[name])):
            fields[DEV] = {"drop": dropped}
            note(f"`funker dev` runs {name} without {', '.join(dropped)}. Set its own under `dev`")
        functions[name] = fields
    for name in sorted(sources.keys() & permanent.keys() - running.keys()):
        owner = permanent[name].labels[PROJECT_LABEL]
        warn(f"the project {owner} has deployed another {name}. Rename this one in the file")
    if taken := ", ".join(sorted(sources.keys() & running.keys())):
        note(f"already deployed under these names, so a deploy replaces them: {taken}")
    if others := ", ".join(sorted(running.keys() - functions.keys())):
        note(
            f"deployed, but left out because no directory here has their name: {others}. "
            "`funker init --include NAME` writes a file that has them, too"
        )
    return {"name": project, "functions": with_references(functions, variables)}


def _production_names(fields: Mapping[str, Any], source: Path) -> list[str]:
    """Return the resources that an entry adds to the function's own file, and `dev` can lack."""
    own: set[str] = set()
    with contextlib.suppress(FunkerError):  # reading the project reports the error
        own = {each.name for each in copies.resources_of(own_fields(str(source), os.environ))}
    return [
        resource.name
        for resource in copies.resources_of(fields)
        if resource.name not in own and resource.field not in ("http_host", *copies.COMMAND_FIELDS)
    ]


def _matching(patterns: Collection[str], names: Collection[str]) -> set[str]:
    matching: set[str] = set()
    for pattern in patterns:
        if not (matches := {name for name in names if fnmatchcase(name, pattern)}):
            hint = "Name a function that `funker ls` lists."
            raise SpecError("include", f"no deployed function matches {pattern}", hint=hint)
        matching |= matches
    return matching


def _deployed_settings(
    spec: FunctionSpec, source: Path | None, detected: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a function's marked settings, without hidden ones that its own files provide."""
    exported = {field: value for field, value in export_settings(spec).items() if field != "image"}
    if source is None:
        return {"image": spec.image_name or spec.image, **origins.marked(exported, spec)}
    applied = last_applied.read(spec)
    build = {field: applied[field] for field in _BUILD_FIELDS if field in applied}
    own: Mapping[str, Any] = {}
    with contextlib.suppress(FunkerError):  # reading the project reports the error
        own = own_fields(str(source), os.environ)
    return _without_provided(origins.marked(build | exported, spec), {**detected, **own})


def _without_provided(settings: Mapping[str, Any], provided: Mapping[str, Any]) -> dict[str, Any]:
    remaining = {}
    for name, value in settings.items():
        given = provided.get(name)
        # The items of a list have several spellings, so they aren't compared.
        is_provided = bool(given) if isinstance(value, list) else given == value
        if isinstance(value, Mapping) and isinstance(given, Mapping):
            if entries := _without_provided(value, given):
                remaining[name] = entries
        elif not (is_provided and any(hidden_values(value))):
            remaining[name] = value
    return remaining


def _detect(
    name: str,
    source: Path,
    deployed: FunctionSpec | None,
    warn: Callable[[str], object],
    note: Callable[[str], object],
) -> _Entries:
    """Return a directory's functions, without the settings that its file has."""
    try:
        own = own_fields(str(source), os.environ)
    except FunkerError:  # reading the project reports the error
        return {}
    applied = last_applied.read(deployed) if deployed else {}
    if (app := app_of(source, {**applied, **own})) is None:
        return {}
    for line in describe(name, app):
        note(line)
    for warning in app.warnings:
        warn(f"{name}: {warning}")
    # Workers read the file in their source, too. None restores a default.
    not_for_workers = dict.fromkeys(sorted(own.keys() & WEB_SERVER_FIELDS))

    def entry(function: str, settings: Mapping[str, Any]) -> dict[str, Any]:
        detected = {field: value for field, value in settings.items() if field not in own}
        return detected | ({} if function == name else not_for_workers)

    return {
        function: entry(function, settings)
        for function, settings in functions_of(name, app).items()
    }


def with_own_settings(content: Mapping[str, Any], file: Path, *, dump: Callable[[Any], str]) -> str:
    """Return the text of a project's file that replaces `file`, the settings of one function.

    That function's entry gets the old text, with its comments and variables. `dump` formats YAML.
    Raises `FileError` if the entry would mean something else.
    """
    own_text = read_text(file, limit=MAX_SETTINGS_BYTES)
    own = Document(file, text=own_text).content or {}
    functions = content["functions"]
    name = min((name for name in functions if functions[name].get("source") == "."), default=None)
    refusal = FileError(
        f"{file} has the settings of one function, and can't become a project's file",
        hint="Move the function into a subdirectory, or write `functions:` by hand.",
    )
    if name is None or not isinstance(own, dict) or any(key.startswith("x-") for key in own):
        raise refusal
    entry = {
        field: value
        for field, value in functions[name].items()
        if field in ("source", *DETECTED_FIELDS) and field not in own
    }
    shared = {field: value for field, value in own.items() if field not in WEB_SERVER_FIELDS}
    functions = {  # the workers of a Procfile have the same source
        key: fields | shared if fields.get("source") == "." else fields
        for key, fields in functions.items()
    }
    text = dump({**content, "functions": {**functions, name: entry | {_PLACEHOLDER: 0}}})
    block = textwrap.indent(re.sub(r"\A---\n", "", own_text).rstrip() + "\n", "    ").lstrip("\n")
    text = text.replace(f"    {_PLACEHOLDER}: 0\n", block)
    with contextlib.suppress(FileError):
        written = Document(file, text=dump(entry)).content  # with numbers as texts
        if Document(file, text=text).content["functions"][name] == written | own:
            return text
    raise refusal


def _sources(directory: Path, warn: Callable[[str], object]) -> dict[str, Path]:
    """Return the directories of functions by name. Of two similar names, the exact one wins."""
    sources: dict[str, Path] = {}
    found = find_functions(directory, warn)
    for path in sorted(found, key=lambda path: (_name_of(path) != name_of(path), len(path.parts))):
        name = _name_of(path)
        if name and name not in sources:
            sources[name] = path
            continue
        reason = f"{sources[name]} is already called {name}" if name else "its name isn't valid"
        warn(f"{path} is left out, because {reason}. Add it to the file under another name")
    return sources


def _name_of(directory: Path) -> str:
    """Return the function name for a directory, or "" if no valid name resembles it."""
    return similar_name(name_of(directory))
