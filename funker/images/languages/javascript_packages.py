"""Installs the dependencies of a JavaScript function with npm, yarn or pnpm.

The lock file determines the package manager and the package versions. In a workspace (monorepo),
the lock file is at the root, and packages that only other members need aren't installed.

yarn and pnpm are downloaded with `npm exec`, in the version that `packageManager` specifies or that
matches the lock file.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from funker.images.files.selection import SourceFile, generated
from funker.images.languages.build_step import Packages, Step, Tree, is_within, join

MODULES = "node_modules"
#: The package manager for each lock file.
_LOCKS = {
    "package-lock.json": "npm",
    "npm-shrinkwrap.json": "npm",
    "pnpm-lock.yaml": "pnpm",
    "yarn.lock": "yarn",
}
_UNSUPPORTED_LOCKS = ("bun.lock", "bun.lockb", "deno.lock")
#: Manifests and config files that package managers read.
MANIFESTS = (
    *_LOCKS,
    "package.json",
    "pnpm-workspace.yaml",
    ".npmrc",
    ".yarnrc",
    ".yarnrc.yml",
    ".pnpmfile.cjs",
)
#: Directories with plugins and patches that package managers read.
DIRECTORIES = (".yarn", "patches")
#: Lifecycle scripts that run during installation.
_INSTALL_SCRIPTS = ("preinstall", "install", "postinstall")
#: Lifecycle scripts that are removed before installing, because they usually need dev dependencies.
_DEV_SCRIPTS = ("prepublish", "preprepare", "prepare", "postprepare")
#: The pnpm version for each lock file version. Unlisted versions use the latest pnpm.
_PNPM_BY_LOCK_VERSION = {"5": "7", "6": "8", "9": "10"}
#: For each lock file version, the newest Yarn that doesn't rewrite the lock file.
_YARN_BY_LOCK_VERSION = {"4": "2", "5": "3", "6": "3", "8": "4.13", "9": "4.14"}
#: The first major version of Yarn that has `yarn workspaces focus` without a plugin.
_FIRST_YARN_WITH_FOCUS = "4"
#: The Yarn that runs `yarn workspaces focus` for projects on Yarn 2 or 3.
_YARN_FOR_FOCUS = "4.13"


def packages(tree: Tree, local: Sequence[str]) -> Packages:
    """Return how to install a function's packages. `local` are the paths of local packages.

    Raises `SourceError`.
    """
    package = _package(tree, tree.function_dir)
    if not any(package.get(kind) for kind in ("dependencies", "optionalDependencies")):
        return Packages()
    top, lock = _lock(tree)
    manager = _manager(tree, top, lock)
    ignored_locks = [
        name
        for name in (*_LOCKS, *_UNSUPPORTED_LOCKS)
        if join(top, name) in tree and name != lock and _LOCKS.get(name) != manager.name
    ]
    scripts = {*package.get("scripts", {}), *_package(tree, top).get("scripts", {})}
    reads = None if scripts & {*_INSTALL_SCRIPTS} else frozenset(_files_read(tree, local))
    step = Step(
        command=_command(
            manager,
            lock=lock,
            member=""
            if top == tree.function_dir
            else tree.function_dir.removeprefix(join(top, "")),
        ),
        manual_command=f"{manager.name} {'ci' if manager.name == 'npm' and lock else 'install'}",
        failure="the dependencies in package.json can't be installed",
        directory=top,
        inputs=reads,
        output_dir=MODULES,
        variables=tuple(sorted(_variables(tree))),
        overrides=tuple(_production_manifests(tree, manager.name)),
    )
    reason = f"{lock} takes precedence" if lock else "the newest versions are installed"
    return Packages(
        step, tuple(f"{join(top, name)} is ignored: {reason}" for name in ignored_locks)
    )


class _Manager(NamedTuple):
    name: str
    #: Such as `10` or `4.5.0`. Empty for the installed or latest version.
    version: str = ""


def _package(tree: Tree, directory: str) -> dict[str, Any]:
    path = join(directory, "package.json")
    return tree.json(path) if tree.text(path) else {}


def _lock(tree: Tree) -> tuple[str, str]:
    """Return the directory to install in, and its lock file, or "".

    The nearest lock file wins. Without one, packages are installed at the root of the workspace, so
    that members can resolve each other.
    """
    for directory in tree.ancestors():
        locks = [name for name in _LOCKS if join(directory, name) in tree]
        if locks:
            requested = _requested_manager(_package(tree, directory)) or _Manager("")
            return directory, next(
                (name for name in locks if _LOCKS[name] == requested.name), locks[0]
            )
    for directory in tree.ancestors():
        is_top = join(directory, "pnpm-workspace.yaml") in tree
        if is_top or "workspaces" in _package(tree, directory):
            return directory, ""
    return tree.function_dir, ""


def _manager(tree: Tree, top: str, lock: str) -> _Manager:
    requested = _requested_manager(_package(tree, top))
    is_usable = requested is not None and _LOCKS.get(lock, requested.name) == requested.name
    if requested is not None and is_usable and (requested.version or not lock):
        return requested
    if not lock and join(top, "pnpm-workspace.yaml") in tree:
        return _Manager("pnpm", "10")
    text = tree.text(join(top, lock)) if lock else ""
    match _LOCKS.get(lock, "npm"):
        case "pnpm":
            lock_version = re.search(r"lockfileVersion: '?(\d+)", text)
            return _Manager(
                "pnpm", _PNPM_BY_LOCK_VERSION.get(lock_version[1] if lock_version else "", "latest")
            )
        case "yarn":
            lock_version = re.search(r"(?m)^__metadata:\n\s+version: (\d+)", text)
            return _Manager(
                "yarn",
                _YARN_BY_LOCK_VERSION.get(lock_version[1], "4") if lock_version else "1.22.22",
            )
    return _Manager("npm")


def _requested_manager(package: Mapping[str, Any]) -> _Manager | None:
    name, _, version = str(package.get("packageManager", "")).partition("+")[0].partition("@")
    if name in _LOCKS.values():
        return _Manager(name, version)
    engines = package.get("devEngines")
    requested = engines.get("packageManager") if isinstance(engines, dict) else None
    for entry in requested if isinstance(requested, list) else [requested]:
        if isinstance(entry, dict) and entry.get("name") in _LOCKS.values():
            return _Manager(entry["name"], str(entry.get("version") or ""))
    return None


def _command(manager: _Manager, *, lock: str, member: str) -> str:
    """Return the command that installs all packages, or those of a workspace member."""
    if manager.name == "npm":
        quiet = "--omit=dev --no-audit --no-fund --no-update-notifier --loglevel=error"
        member_filter = f" --workspace={shlex.quote(member)}" if member else ""
        return f"npm {'ci' if lock else 'install --no-package-lock'} {quiet}{member_filter}"
    if manager.name == "pnpm":
        frozen = "--frozen-lockfile" if lock else "--no-lockfile"
        member_filter = f" --filter {shlex.quote(f'{{{member}}}...')}" if member else ""
        run = f"pnpm install {frozen} --prod --config.package-import-method=copy{member_filter}"
        return _run_with("pnpm", manager.version or "latest", run)
    version = manager.version or _FIRST_YARN_WITH_FOCUS
    major = int("".join(re.findall(r"\d+", version)[:1]) or _FIRST_YARN_WITH_FOCUS)
    if major == 1:
        frozen = "--frozen-lockfile" if lock else "--no-lockfile"
        run = f"yarn install {frozen} --production --non-interactive --silent"
        return _run_with("yarn", version, run)
    # `workspaces focus` doesn't verify the lock file, so run a full install first.
    skip_builds = "--skip-builds" if major == 2 else "--mode=skip-build"
    check = f"yarn install {'--immutable' if lock else '--no-immutable'} {skip_builds}"
    enter_member = f"cd {shlex.quote(member)} && " if member else ""
    focus = f"{enter_member}yarn workspaces focus --production"
    settings = "export YARN_NODE_LINKER=node-modules"
    berry = "@yarnpkg/cli-dist"
    if major >= int(_FIRST_YARN_WITH_FOCUS):
        both = f"sh -c {shlex.quote(f'{check} && {focus}')}"
        return f"{settings} && {_run_with(berry, version, both)}"
    check = _run_with(berry, version, check)
    focus = _run_with(berry, _YARN_FOR_FOCUS, f"sh -c {shlex.quote(focus)}")
    return f"{settings} && {check} && export YARN_IGNORE_PATH=1 && {focus}"


def _run_with(package: str, version: str, run: str) -> str:
    """Return a command that runs `run` with a package's executables, which `npm exec` downloads."""
    requirement = shlex.quote(f"{package}@{version}")
    return f"npm exec --yes --loglevel=error --package={requirement} -- {run}"


def _files_read(tree: Tree, local: Sequence[str]) -> Iterator[str]:
    """Yield the files that a package manager reads, which excludes the function's own code."""
    for path in tree.files:
        parts = PurePosixPath(path).parts
        if parts[-1] in MANIFESTS or {*parts} & {*DIRECTORIES} or is_within(path, local):
            yield path


def _production_manifests(tree: Tree, manager: str) -> Iterator[SourceFile]:
    """Yield copies of package.json files without `devEngines` and development scripts.

    npm refuses to run if `devEngines` requires a different package manager or Node.js.
    """
    for path, file in tree.files.items():
        if PurePosixPath(path).name != "package.json":
            continue
        fields = _package(tree, path.removesuffix("package.json").rstrip("/"))
        stripped = {name: value for name, value in fields.items() if name != "devEngines"}
        if isinstance(scripts := fields.get("scripts"), dict):
            stripped["scripts"] = {
                name: run for name, run in scripts.items() if name not in _DEV_SCRIPTS
            }
        engines = fields.get("devEngines")
        if manager == "pnpm" and isinstance(engines, dict) and "runtime" in engines:
            # pnpm's lock file includes the runtime.
            stripped["devEngines"] = {"runtime": engines["runtime"]}
        if stripped != fields:
            yield generated(path, json.dumps(stripped), file)


def _variables(tree: Tree) -> Iterator[str]:
    """Yield the variables used in config files, as in `//host/:_authToken=${TOKEN}`."""
    for path in tree.files:
        if PurePosixPath(path).name in (".npmrc", ".yarnrc.yml"):
            yield from re.findall(r"\$\{(\w+)", tree.text(path))
