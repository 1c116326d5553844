"""Generates an initial `funker.yaml` from a directory and the deployed functions."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from funker.images.source.reader import name_of
from funker.protocol.hidden_errors import HIDE_ERRORS
from funker.spec import FunctionSpec
from funker.spec.canary import LABEL
from funker.spec.environments import PROJECT_LABEL
from funker.spec.export import export_settings
from funker.spec.parse.values import similar_name

#: The `funker.yaml` of a new function whose template has none.
FUNCTION_FILE_TEMPLATE = b"""\
# The settings for `funker deploy`.
hide_errors: true  # callers without a token get the call's id instead of an exception's text
"""
#: File names that identify a function's directory.
_HANDLERS = ("handler.py", "handler.mjs", "handler.js", "handler")
#: How many directory levels to search for functions.
_MAX_SEARCH_DEPTH = 3
#: Matches the names of directories to skip.
_SKIPPED_DIRECTORIES = re.compile(r"\.|node_modules$|__pycache__$|venv$|site-packages$")


def scaffold_project(
    directory: Path, running: Mapping[str, FunctionSpec], *, warn: Callable[[str], object] = str
) -> dict[str, Any]:
    """Return the file's content: the functions by name, with the settings of the deployed ones.

    Functions of other projects and canaries are left out. `warn` is called for each directory that
    can't be included.
    """
    sources = _sources(directory, warn)
    functions: dict[str, Any] = {}
    unowned = {
        name for name, spec in running.items() if not {*spec.labels} & {PROJECT_LABEL, LABEL}
    }
    for name in sorted({*sources, *unowned}):
        fields: dict[str, Any] = {}
        if name in sources:
            fields["source"] = os.path.relpath(sources[name], directory)
        if name in running:
            spec = running[name]
            if name not in sources:
                fields["image"] = spec.image_name or spec.image
            fields |= {
                name: value for name, value in export_settings(spec).items() if name != "image"
            }
        else:
            fields[HIDE_ERRORS] = True  # callers of a deployed function may rely on the text
        functions[name] = fields
    name = _name_of(directory.resolve()) or "functions"
    return {"name": name, "functions": functions}


def _sources(directory: Path, warn: Callable[[str], object]) -> dict[str, Path]:
    """Return the directories of functions by name. Of two similar names, the exact one wins."""
    sources: dict[str, Path] = {}
    for path in sorted(_functions(directory), key=lambda path: _name_of(path) != name_of(path)):
        name = _name_of(path)
        if name and name not in sources:
            sources[name] = path
            continue
        reason = f"{sources[name]} is already called {name}" if name else "its name isn't valid"
        warn(f"{path} is left out, because {reason}. Add it to the file under another name")
    return sources


def _functions(directory: Path, depth: int = _MAX_SEARCH_DEPTH) -> Iterator[Path]:
    """Yield the directories of functions, without searching inside them."""
    if any((directory / name).is_file() for name in _HANDLERS):
        yield directory
        return
    if depth:
        for entry in sorted(directory.iterdir()):
            if entry.is_dir() and not _SKIPPED_DIRECTORIES.match(entry.name):
                yield from _functions(entry, depth - 1)


def _name_of(directory: Path) -> str:
    """Return the function name for a directory, or "" if no valid name resembles it."""
    return similar_name(name_of(directory))
