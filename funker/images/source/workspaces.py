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

from funker.images.files.dockerignore import DOCKERIGNORE
from funker.images.files.left_out import Context, LeftOut
from funker.images.files.selection import (
    SourceFile,
    describe,
    ignore_patterns,
    select_files,
    text_of,
)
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
#: Files that package managers read at the root of a workspace.
_WORKSPACE_FILES = (
    *javascript_packages.MANIFESTS,
    "pyproject.toml",
    "uv.lock",
    "Cargo.toml",
    "Cargo.lock",
    "go.work",
    "go.work.sum",
)


class ExternalFiles(NamedTuple):
    """The workspace files and local packages of a function's source, relative to `root`."""

    root: Path
    #: The function's directory; empty if the same as `root`.
    function_dir: str = ""
    #: Directories and files of local packages.
    packages: tuple[str, ...] = ()
    #: Manifests, lock files and patches of the workspace and its members.
    workspace_files: tuple[str, ...] = ()

    def tree(self, function_files: Iterable[SourceFile], context: Context) -> Tree:
        """Return a tree of these files and those in the function's directory."""
        files = {join(self.function_dir, file.path): file for file in function_files}
        for package in self.packages:
            if package not in files:
                files = {**dict(_files_at(self.root, package, context)), **files}
        left_out = LeftOut(self.root, context, ignore_patterns(self.root / DOCKERIGNORE))
        for path in self.workspace_files:
            if path in files or path in left_out:
                continue
            if file := describe(self.root / path, path):
                files[path] = file
        return Tree(
            {path: replace(files[path], path=path) for path in sorted(files)}, self.function_dir
        )


class _Workspace(NamedTuple):
    root: Path
    #: The directories of the workspace's packages, by name.
    members: Mapping[str, Path]
    needs_all_members: bool


def find_external_files(
    location: Path, *, within: Path | None = None, for_build: bool = False
) -> ExternalFiles:
    """Find a function's workspace files and local packages, but none outside of `within`.

    `for_build` includes `devDependencies`. Raises `SourceError` for a manifest that isn't text.
    """
    function_dir = location.resolve()
    limit = within.resolve() if within else _outermost_directory(function_dir)
    workspace = _workspace(function_dir, limit)
    packages: set[Path] = set()
    pending = [function_dir]
    if workspace and workspace.needs_all_members:
        pending += workspace.members.values()
    while pending:
        package = pending.pop()
        if package != function_dir:
            packages.add(package)
        for dependency in _named_packages(package, workspace, for_build=for_build):
            if (
                dependency not in packages
                and dependency != function_dir
                and dependency.is_relative_to(limit)
            ):
                pending.append(dependency)
    outside = [path for path in packages if not path.is_relative_to(function_dir)]
    if workspace is None and not outside:
        return ExternalFiles(location, "", _relative(packages, function_dir))
    root = function_dir if workspace is None else workspace.root
    while not all(path.is_relative_to(root) for path in outside):
        root = root.parent
    workspace_files: set[Path] = set()
    if workspace is not None:
        top = workspace.root
        workspace_files = {top / name for name in _WORKSPACE_FILES}
        workspace_files |= {
            file for name in javascript_packages.DIRECTORIES for file in (top / name).rglob("*")
        }
        workspace_files |= {
            member / name for member in workspace.members.values() for name in _LOCAL_PACKAGES
        }
    return ExternalFiles(
        root,
        "/".join(function_dir.relative_to(root).parts),
        _relative(packages, root),
        _relative({file for file in workspace_files if file.is_file()}, root),
    )


def _relative(paths: set[Path], root: Path) -> tuple[str, ...]:
    return tuple(sorted("/".join(path.relative_to(root).parts) for path in paths))


def _files_at(root: Path, path: str, context: Context) -> Iterator[tuple[str, SourceFile]]:
    location = root / path
    if location.is_file():
        if (file := describe(location, path)) is not None:
            yield path, file
        return
    # Skip cache directories, such as Cargo's `target`, which can hold gigabytes.
    caches = [tag.parent.name for tag in location.glob("*/CACHEDIR.TAG")]
    for file in select_files(location, context=context, ignored=caches):
        yield join(path, file.path), file


def _outermost_directory(location: Path) -> Path:
    """Return the root of the function's repository, or else the home directory, or else `/`."""
    for directory in (location, *location.parents):
        if (directory / ".git").exists():
            return directory
    home = Path.home()
    return home if location.is_relative_to(home) else Path(location.anchor)


def _named_packages(
    package: Path, workspace: _Workspace | None, *, for_build: bool
) -> Iterator[Path]:
    """Yield the local packages and requirements files that a package's manifests refer to."""
    if package.name.endswith(_ARCHIVES):
        return
    directory = package if package.is_dir() else package.parent
    for name, pattern in _LOCAL_PACKAGES.items():
        file = package if package.is_file() and name == "requirements.txt" else directory / name
        if not file.is_file() or (package.is_file() and file != package):
            continue
        text = text_of(file)
        for match in pattern.findall(text):
            dependency = directory / match.replace("\\/", "/")
            if not match.startswith("/") and dependency.exists():
                yield dependency.resolve()
        if workspace is not None:
            for member, member_dir in workspace.members.items():
                if re.search(
                    rf"(?<![\w@/.-]){re.escape(member)}(?![\w/.-])",
                    text if for_build else _runtime_dependencies(name, text),
                ):
                    yield member_dir


def _runtime_dependencies(manifest: str, text: str) -> str:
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
            member_dirs = {
                directory.resolve()
                for pattern in patterns
                if not pattern.startswith("!")
                for directory in _matching_directories(root, pattern.strip("/"))
                if (directory / manifest).is_file() and "node_modules" not in directory.parts
            }
            if location in member_dirs or (root == location and member_dirs):
                names = {
                    _name(directory / manifest): directory for directory in sorted(member_dirs)
                }
                return _Workspace(root, names, needs_all_members)
    return None


def _matching_directories(root: Path, pattern: str) -> Iterable[Path]:
    return [root] if pattern in ("", ".") else root.glob(pattern)


def _workspaces(root: Path) -> Iterator[tuple[list[str], str, bool]]:
    """Yield each workspace's patterns, manifest, and `needs_all_members`."""
    if (file := root / "package.json").is_file():
        patterns = _json(text_of(file)).get("workspaces")
        if isinstance(patterns, dict):
            patterns = patterns.get("packages")
        if isinstance(patterns, list):
            yield [str(pattern) for pattern in patterns], "package.json", False
    if (file := root / "pnpm-workspace.yaml").is_file():
        from ruamel.yaml import YAML  # slow to import, rarely needed

        patterns = (YAML(typ="safe").load(text_of(file)) or {}).get("packages")
        if isinstance(patterns, list):
            yield [str(pattern) for pattern in patterns], "package.json", False
    if (file := root / "pyproject.toml").is_file():
        table = _toml(text_of(file)).get("tool", {}).get("uv", {}).get("workspace")
        if table:
            yield table.get("members", []), "pyproject.toml", False
    if (file := root / "Cargo.toml").is_file():
        table = _toml(text_of(file)).get("workspace")
        if table:
            root_member = ["."] if "package" in _toml(text_of(file)) else []
            yield [*table.get("members", []), *root_member], "Cargo.toml", True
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
            tables = _toml(text)
            fields = tables.get("project") or tables.get("package") or {}
    return str(fields.get("name") or manifest.parent.name)


def _json(text: str) -> dict[str, Any]:
    """Parse an object. Returns {} for invalid JSON, which the package manager reports."""
    try:
        parsed = json.loads(text)
    except ValueError:
        return {}
    return parsed if isinstance(parsed, dict) else {}


def _toml(text: str) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return {}
