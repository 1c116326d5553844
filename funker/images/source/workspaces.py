"""Finds the files that a function needs from a workspace (monorepo) and from local packages.

    shop/package.json, package-lock.json      the workspace root, with the lock file
    shop/packages/api/handler.mjs             the function
    shop/packages/money/                      a package that the function uses

The source is then a tree that contains the function's directory, so that relative paths in
manifests stay valid.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from funker.images.files.selection import SourceFile, describe, select_files, text_of
from funker.images.languages import javascript_packages
from funker.images.languages.build_step import Tree, join

#: For each manifest, a pattern that matches its references to local packages.
_LOCAL_PACKAGES: Mapping[str, re.Pattern[str]] = {
    "package.json": re.compile(r'"(?:file|link|portal):([^"]+)"'),
    "requirements.txt": re.compile(
        r"(?m)^\s*(?:(?:-[ecr]|--(?:constraint|editable|requirement))[\s=]*)?"
        r"(?:[^\s@#]+\s*@\s*)?(?:file:)?(\.\.?(?:/[^\s;\[#]*)?(?=[\s;\[#]|$)|[\w-]+/[^\s;\[#]*)"
    ),
    "pyproject.toml": re.compile(r"""\bpath\s*=\s*["']([^"']+)["']"""),
    "Cargo.toml": re.compile(r"""\bpath\s*=\s*["']([^"']+)["']"""),
    "go.mod": re.compile(r"=>\s*(\.\.?/\S+)"),
    "composer.json": re.compile(r'"url"\s*:\s*"(\.\.?\\?/[^"*]+)"'),
    "Gemfile": re.compile(r"""\bpath:?\s*(?:=>)?\s*["']([^"']+)["']"""),
}
#: Extensions of package archives. Any other file that a manifest refers to is a requirements file.
_ARCHIVES = (".whl", ".zip", ".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tar.xz")
#: Files at the top of a workspace, for the package managers.
_WORKSPACE_FILES = (
    *javascript_packages.MANIFESTS,
    *("pyproject.toml", "uv.lock", "Cargo.toml", "Cargo.lock", "go.work", "go.work.sum"),
)


class Surroundings(NamedTuple):
    """The workspace files and local packages of a function's source, relative to `root`."""

    root: Path
    #: The function's directory; empty if the same as `root`.
    inside: str = ""
    #: Directories and files of local packages.
    packages: tuple[str, ...] = ()
    #: Manifests, lock files and patches of the workspace and its members.
    others: tuple[str, ...] = ()

    def tree(self, own: Iterable[SourceFile]) -> Tree:
        """Return a tree of these files and those in the function's directory."""
        found = {join(self.inside, file.path): file for file in own}
        for place in self.packages:
            if place not in found:
                found = {**dict(_files_at(self.root, place)), **found}
        for path in self.others:
            if path not in found and (file := describe(self.root / path, path)):
                found[path] = file
        return Tree({path: replace(found[path], path=path) for path in sorted(found)}, self.inside)


class _Workspace(NamedTuple):
    root: Path
    #: The directories of the workspace's packages, by name.
    members: Mapping[str, Path]
    needs_all_members: bool


def find_surroundings(location: Path, *, within: Path | None = None) -> Surroundings:
    """Find a function's workspace files and local packages, but none outside of `within`.

    Raises `SourceError` for a manifest that isn't text.
    """
    own = location.resolve()
    limit = within.resolve() if within else _outermost_directory(own)
    workspace = _workspace(own, limit)
    packages: set[Path] = set()
    waiting = [own]
    if workspace and workspace.needs_all_members:
        waiting += workspace.members.values()
    while waiting:
        place = waiting.pop()
        if place != own:
            packages.add(place)
        for found in _named_packages(place, workspace):
            if found not in packages and found != own and found.is_relative_to(limit):
                waiting.append(found)
    outside = [place for place in packages if not place.is_relative_to(own)]
    if workspace is None and not outside:
        return Surroundings(location, "", _relative(packages, own))
    root = own if workspace is None else workspace.root
    while not all(place.is_relative_to(root) for place in outside):
        root = root.parent
    others: set[Path] = set()
    if workspace is not None:
        top = workspace.root
        others = {top / name for name in _WORKSPACE_FILES}
        others |= {
            file for name in javascript_packages.DIRECTORIES for file in (top / name).rglob("*")
        }
        others |= {place / name for place in workspace.members.values() for name in _LOCAL_PACKAGES}
    return Surroundings(
        root,
        "/".join(own.relative_to(root).parts),
        _relative(packages, root),
        _relative({file for file in others if file.is_file()}, root),
    )


def _relative(places: set[Path], root: Path) -> tuple[str, ...]:
    return tuple(sorted("/".join(place.relative_to(root).parts) for place in places))


def _files_at(root: Path, path: str) -> Iterator[tuple[str, SourceFile]]:
    place = root / path
    if place.is_file():
        if (file := describe(place, path)) is not None:
            yield path, file
        return
    # Skip cache directories, such as Cargo's `target`, which can hold gigabytes.
    caches = [tag.parent.name for tag in place.glob("*/CACHEDIR.TAG")]
    for file in select_files(place, ignored=caches):
        yield join(path, file.path), file


def _outermost_directory(location: Path) -> Path:
    """Return the root of the function's repository, or else the home directory, or else `/`."""
    for place in (location, *location.parents):
        if (place / ".git").exists():
            return place
    home = Path.home()
    return home if location.is_relative_to(home) else Path(location.anchor)


def _named_packages(place: Path, workspace: _Workspace | None) -> Iterator[Path]:
    """Yield the local packages and requirements files that a package's manifests refer to."""
    if place.name.endswith(_ARCHIVES):
        return
    directory = place if place.is_dir() else place.parent
    for name, pattern in _LOCAL_PACKAGES.items():
        file = place if place.is_file() and name == "requirements.txt" else directory / name
        if not file.is_file() or (place.is_file() and file != place):
            continue
        text = text_of(file)
        for match in pattern.findall(text):
            found = directory / match.replace("\\/", "/")
            if not match.startswith("/") and found.exists():
                yield found.resolve()
        if workspace is not None:
            for member, home in workspace.members.items():
                if re.search(
                    rf"(?<![\w@/.-]){re.escape(member)}(?![\w/.-])", _run_time_packages(name, text)
                ):
                    yield home


def _run_time_packages(manifest: str, text: str) -> str:
    if manifest != "package.json":
        return text
    fields = _json(text)
    return " ".join(
        name
        for kind in ("dependencies", "optionalDependencies", "peerDependencies")
        for name in (fields.get(kind) or {})
    )


def _workspace(location: Path, limit: Path) -> _Workspace | None:
    # A Go program may be in any directory of its module: cmd/server/main.go.
    has_module = not any(location.glob("*.go")) or (location / "go.mod").is_file()
    for root in (location, *location.parents):
        if not root.is_relative_to(limit):
            return None
        if not has_module and (root / "go.mod").is_file():
            return _Workspace(root, {"": root}, needs_all_members=True)
        for patterns, manifest, needs_all_members in _workspaces(root):
            places = {
                place.resolve()
                for pattern in patterns
                if not pattern.startswith("!")
                for place in _matching_directories(root, pattern.strip("/"))
                if (place / manifest).is_file() and "node_modules" not in place.parts
            }
            if location in places or (root == location and places):
                names = {_name(place / manifest): place for place in sorted(places)}
                return _Workspace(root, names, needs_all_members)
    return None


def _matching_directories(root: Path, pattern: str) -> Iterable[Path]:
    return [root] if pattern in ("", ".") else root.glob(pattern)


def _workspaces(root: Path) -> Iterator[tuple[list[str], str, bool]]:
    """Yield each workspace's patterns, manifest, and `needs_all_members`."""
    if (file := root / "package.json").is_file():
        found = _json(text_of(file)).get("workspaces")
        if isinstance(found, dict):
            found = found.get("packages")
        if isinstance(found, list):
            yield [str(pattern) for pattern in found], "package.json", False
    if (file := root / "pnpm-workspace.yaml").is_file():
        from ruamel.yaml import YAML  # slow to import, rarely needed

        found = (YAML(typ="safe").load(text_of(file)) or {}).get("packages")
        if isinstance(found, list):
            yield [str(pattern) for pattern in found], "package.json", False
    if (file := root / "pyproject.toml").is_file():
        table = _toml(text_of(file)).get("tool", {}).get("uv", {}).get("workspace")
        if table:
            yield table.get("members", []), "pyproject.toml", False
    if (file := root / "Cargo.toml").is_file():
        table = _toml(text_of(file)).get("workspace")
        if table:
            own = ["."] if "package" in _toml(text_of(file)) else []
            yield [*table.get("members", []), *own], "Cargo.toml", True
    if (file := root / "go.work").is_file():
        used = re.findall(r'(?m)^\s*(?:use\s+)?"?(\.(?:/[^\s"]+)?)(?=["\s]|$)', text_of(file))
        yield used, "go.mod", True


def _name(manifest: Path) -> str:
    """Return a package's name, or that of its directory."""
    text = text_of(manifest)
    match manifest.name:
        case "go.mod":
            fields = dict(zip(["name"], re.findall(r"(?m)^module\s+(\S+)", text), strict=False))
        case "package.json":
            fields = _json(text)
        case _:
            found = _toml(text)
            fields = found.get("project") or found.get("package") or {}
    return str(fields.get("name") or manifest.parent.name)


def _json(text: str) -> dict[str, Any]:
    """Parse an object. Returns {} for invalid JSON, which the package manager reports."""
    try:
        found = json.loads(text)
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}


def _toml(text: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return {}
