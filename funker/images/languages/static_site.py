"""Static sites: the command that serves one, its packages, and the files that it may have."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path

from funker.images.errors import SourceError
from funker.images.files.selection import SourceFile
from funker.images.languages.build_step import Tree, is_within
from funker.spec.parse.build_options import BuildOptions

#: -P: the server must not import the site's files.
_SERVER = ("python3", "-P", "-m", "funker_runtime.handlers.web.static_site")
#: Older versions of Starlette need quadratic time for some `Range` headers.
REQUIREMENTS = ("starlette>=0.49.1,<2", "uvicorn>=0.30,<1")
#: Where each build tool writes files with a hash in their name. Tools that use Vite precede it.
_ASSET_DIRECTORIES = {
    "@docusaurus/core": "assets",
    "@sveltejs/kit": "_app/immutable",
    "@vue/cli-service": "css,fonts,img,js",
    "astro": "_astro",
    "next": "_next/static",
    "nuxt": "_nuxt",
    "react-scripts": "static",
    "vite": "assets",
}
#: How many files a warning names.
_MAX_NAMED = 10
#: Matches paths that the server hides.
_is_never_served = re.compile(r"(^|/)\.(?!well-known(/|$))").search
#: Matches databases, and the files of hosting platforms at the top of a source.
_is_private_name = re.compile(
    r".*\.(sqlite3?|db)(-wal|-shm|-journal)?"
    r"|Procfile|Dockerfile|(fly|netlify|railway)\.toml|(railway|vercel)\.json"
    r"|(render|(docker-)?compose)\.ya?ml"
).fullmatch


def command(directory: str, fallback: str) -> tuple[str, ...]:
    return (*_SERVER, directory, fallback) if fallback else (*_SERVER, directory)


def variables(tree: Tree) -> dict[str, str]:
    """Return the variable that tells the server where the site's build tool has hashed files."""
    manifest = tree.text(tree.function_path("package.json"))
    directories = [paths for tool, paths in _ASSET_DIRECTORIES.items() if f'"{tool}":' in manifest]
    if tree.function_path("mkdocs.yml") in tree:
        directories.append("assets/javascripts,assets/stylesheets")
    return {"FUNKER_STATIC_ASSETS": directories[0]} if directories else {}


def is_server(words: Sequence[str]) -> bool:
    return tuple(words[: len(_SERVER)]) == _SERVER


def directories(location: Path, served: str) -> set[str]:
    """Return the served directory, if any, and its target if it is a link, as Nuxt's `dist` is."""
    target = os.path.relpath(os.path.realpath(location / served), os.path.realpath(location))
    return {served, target} if served else set()


def select(
    location: Path, files: Sequence[SourceFile], options: BuildOptions
) -> tuple[tuple[SourceFile, ...], tuple[str, ...]]:
    """Return the files of a static site's source, and warnings. Raises `SourceError`."""
    if not options.command:
        _require_directory(location, files, options.static)
    linked = _linked_from_outside(location, files, options.static)
    warnings = (
        f"{path} isn't served: the link leads out of {location / options.static}"
        for path in sorted(linked)
        if path.rpartition("/")[0] not in linked
    )
    private = _private_files(files, options)
    notices = [*warnings]
    if outermost := sorted(path for path in private if path.rpartition("/")[0] not in private):
        more = f" and {len(outermost) - _MAX_NAMED} more" if outermost[_MAX_NAMED:] else ""
        notices.append(
            "the site leaves out databases and deployment files: "
            f"{', '.join(outermost[:_MAX_NAMED])}{more}. To serve one, list it in "
            f"{location / '.dockerignore'} as `!{outermost[0]}`. To leave it out without this "
            "warning, omit the `!`"
        )
    left_out = linked | private
    return tuple(file for file in files if file.path not in left_out), (*notices,)


def _private_files(files: Sequence[SourceFile], options: BuildOptions) -> set[str]:
    """Return the databases and deployment files in the served directory."""
    prefix = "" if options.static == "." else f"{options.static}/"
    confirmed = [file.path for file in files if file.origin and file.origin.is_confirmed]
    return {
        file.path
        for file in files
        if file.path.startswith(prefix)
        and _is_private_name(file.path)
        and not (_is_never_served(file.path) or is_within(file.path, confirmed))
    }


def _require_directory(location: Path, files: Sequence[SourceFile], directory: str) -> None:
    """Raise `SourceError` if a source without a build command lacks the directory to serve."""
    if directory == "." or any(is_within(file.path, [directory]) for file in files):
        return
    if (location / directory).is_dir():
        hint = f"Remove the pattern, or add the line `!{directory}`."
        raise SourceError(f"{location}: .dockerignore excludes {directory}", hint=hint)
    hint = "Write it relative to the source. If a build creates it, add `--build-command`."
    raise SourceError(f"--static: {location} has no directory {directory}", hint=hint)


def _linked_from_outside(location: Path, files: Sequence[SourceFile], directory: str) -> set[str]:
    """Return the paths in the directory that the selection has copied through links out of it.

    The server couldn't tell such a copy from the site's own files.
    """
    root = Path(os.path.realpath(location / directory))
    source_root = os.path.realpath(location)
    prefix = os.path.relpath(root, source_root) if root.is_relative_to(source_root) else directory
    return {
        file.path
        for file in files
        if file.kind != "link"
        and (prefix == "." or is_within(file.path, [prefix]))
        and not Path(os.path.realpath(location / file.path)).is_relative_to(root)
    }
