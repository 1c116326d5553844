"""Finds the directories that are functions, by the rules that a deploy applies."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from funker.images.errors import SourceError
from funker.images.languages.programs import LANGUAGES, PROGRAM
from funker.images.source.entrypoint import DEFAULT_HANDLER, Entry, find_entry
from funker.project.detection.app import App
from funker.project.detection.apps import compiled_app, detect_app
from funker.project.detection.container import read_container
from funker.project.detection.directory import detect_in
from funker.project.detection.python import MKDOCS
from funker.project.reader import function_settings_file
from funker.protocol.errors import FunkerError
from funker.spec.parse.text_files import decoded_leniently, read_bytes
from funker.spec.reserved_variables import PORT_VARIABLE

#: Directories of dependencies and build results. Hidden directories are skipped, too.
_SKIPPED_DIRECTORIES = frozenset({"node_modules", "__pycache__", "venv", "site-packages"})
#: Directories that are skipped only inside a function, where they come from its build.
_BUILD_DIRECTORIES = frozenset({"vendor", "target", "build", "dist"})
#: The directories below a function's own that may hold its handler.
_HANDLER_DIRECTORIES = ("", "src/", "handler/", "src/handler/")
#: Flags with which any directory may be a function.
_ENTRY_FLAGS = ("command", "static", "handler", "dockerfile")
#: Stands for a detected app. As below a Dockerfile, other functions may be below it.
_APP_ENTRY = Entry("exec", DEFAULT_HANDLER)


class _Enclosing(NamedTuple):
    """The nearest function above a directory."""

    directory: Path
    #: None if only its funker.yaml says what it runs.
    entry: Entry | None


def is_function(directory: Path, flags: Mapping[str, Any]) -> bool:
    """Whether a deploy with these flags finds something to run in the directory."""
    return any(flag in flags for flag in _ENTRY_FLAGS) or _entry_of(directory) is not None


def app_of(directory: Path, settings: Mapping[str, Any]) -> App | None:
    """Return the app in a directory, unless a handler or the settings say what it runs.

    Raises `ProcfileError` or `TextError`.
    """
    if any(settings.get(field) for field in (*_ENTRY_FLAGS, "runtime", "worker")):
        return None
    entry = _entry_of(directory)
    if entry is not None:
        if entry.file or settings.get("port") or PORT_VARIABLE in (settings.get("env") or ()):
            return None
        if entry.command:
            return None if _has_handler(directory) else detect_in(directory, compiled_app)
    return detect_in(directory, detect_app, target=settings.get("target") or "")


def _has_handler(directory: Path) -> bool:
    """Whether a program is named as a function's, like handler.rb, and not just by a manifest."""
    names = (PROGRAM, *(language.file for language in LANGUAGES))
    return any(name.lower().startswith(PROGRAM) and (directory / name).is_file() for name in names)


def find_functions(root: Path, warn: Callable[[str], object]) -> list[Path]:
    """Return the functions' directories at and below `root`. Calls `warn` for unreadable ones."""
    functions = [*_search(root, warn)]
    # A site of the whole directory would serve the code of the functions below it.
    if len(functions) > 1 and functions[0] == root and _is_plain_site(root):
        warn(f"{root / 'index.html'} is left out, because there are functions below it")
        return functions[1:]
    return functions


def _search(root: Path, warn: Callable[[str], object]) -> Iterator[Path]:
    visited: set[Path] = set()
    pending: list[tuple[Path, _Enclosing | None]] = [(root, None)]
    links: list[tuple[Path, _Enclosing | None]] = []
    while pending or links:  # links come last, so that a function is listed under its own path
        directory, enclosing = (pending or links).pop()
        if (real_path := directory.resolve()) in visited:
            continue
        visited.add(real_path)
        try:
            children = sorted(filter(_is_searched, directory.iterdir()), reverse=True)
            entry = _entry_of(directory)
            if enclosing and entry and _is_service_of(enclosing, directory, entry):
                warn(f"{directory} is left out, because its Dockerfile has no command and no port")
            elif _has_settings(directory) or (entry and not _is_part(directory, entry, enclosing)):
                yield directory
                enclosing = _Enclosing(directory, entry)
            elif enclosing is None and _is_app(directory, warn, is_root=directory == root):
                yield directory
                if not _is_documentation(directory):  # of the apps below it
                    enclosing = _Enclosing(directory, _APP_ENTRY)
        except OSError as error:
            warn(f"{directory} is left out: {error.strerror}")
            continue
        for child in children:
            if child.is_symlink():
                if not root.resolve().is_relative_to(child.resolve()):
                    links.append((child, enclosing))
            elif not (enclosing and child.name in _BUILD_DIRECTORIES) or _has_settings(child):
                pending.append((child, enclosing))


def _is_app(directory: Path, warn: Callable[[str], object], *, is_root: bool) -> bool:
    """Whether the directory is an app. Below the root, an index.html alone is too common."""
    try:
        app = app_of(directory, {})
    except FunkerError as error:
        if is_root:
            raise
        warn(f"{directory} is left out: {error.message}")
        return False
    return app is not None and (is_root or app.settings.keys() != {"static"})


def _is_service_of(enclosing: _Enclosing, directory: Path, entry: Entry) -> bool:
    """Whether a directory of an app only configures another image, such as nginx or PostgreSQL."""
    dockerfile = directory / "Dockerfile"
    if enclosing.entry is not _APP_ENTRY or entry.file or entry.command or _has_settings(directory):
        return False
    container = dockerfile.is_file() and read_container(decoded_leniently(read_bytes(dockerfile)))
    return bool(container and not (container.line or container.exposed_ports))


def _is_documentation(directory: Path) -> bool:
    app = app_of(directory, {})
    return app is not None and app.description == MKDOCS


def _is_plain_site(directory: Path) -> bool:
    app = None if _has_settings(directory) else app_of(directory, {})
    return app is not None and app.settings.get("static") == "."


def _is_searched(path: Path) -> bool:
    is_skipped = path.name.startswith(".") or path.name in _SKIPPED_DIRECTORIES
    # Unlike the methods of `Path`, these don't raise for a directory without permissions.
    return not is_skipped and os.path.isdir(path) and not os.path.exists(path / "pyvenv.cfg")  # noqa: PTH110, PTH112


def _has_settings(directory: Path) -> bool:
    try:
        return function_settings_file(str(directory)) is not None
    except FunkerError:  # reading the project reports the error, with its position
        return True


def _entry_of(directory: Path) -> Entry | None:
    """Return what a deploy without options would run, or None."""
    files = {
        prefix + file.name: os.access(file, os.X_OK)
        for prefix in _HANDLER_DIRECTORIES
        for file in (directory / prefix).glob("*")
        if file.is_file()
    }
    try:
        return find_entry(directory, files, handler=None, runtime=None, command=None)
    except SourceError:
        return None


def _is_part(directory: Path, entry: Entry, enclosing: _Enclosing | None) -> bool:
    """Whether a directory that looks like a function is only a part of the enclosing one.

    Examples are `src` with a handler.py, and `cmd/tool` with a main.go. Below a Dockerfile or a
    manifest, which the root of any repository may have, other kinds of functions count.
    """
    if enclosing is None:
        return False
    outer = enclosing.entry
    if outer is None or outer.file is not None:
        return True
    return bool(_languages(directory) & _languages(enclosing.directory)) and entry.file is None


def _languages(directory: Path) -> set[str]:
    return {language.name for language in LANGUAGES if (directory / language.file).is_file()}
