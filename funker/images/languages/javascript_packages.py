"""Installs the dependencies of a JavaScript function with npm, yarn or pnpm.

The lock file determines the package manager and the package versions. In a workspace (monorepo),
the lock file is at the root, and packages that only other members need aren't installed.

yarn and pnpm are downloaded with `npm exec`, in the version that `packageManager` specifies or that
matches the lock file. A copy stays among the function's packages, for its commands.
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
#: The executables of the installed packages.
PROGRAMS = f"{MODULES}/.bin"
#: Has the function's Yarn or pnpm.
_MANAGER = f"{MODULES}/.package-manager"
MANAGER_PROGRAMS = f"{_MANAGER}/.bin"
#: Without these, Yarn 2 or later would look for Plug'n'Play, write to the read-only source, or read
#: settings that need the build's credentials.
_BERRY_VARIABLES = {
    "YARN_NODE_LINKER": "node-modules",
    "YARN_INSTALL_STATE_PATH": "/dev/null",
    "YARN_RC_FILENAME": ".yarnrc.unused.yml",
    "YARN_ENABLE_TELEMETRY": "false",
}
#: Without it, pnpm would install the development packages before it runs a script.
_PNPM_VARIABLES = {"pnpm_config_verify_deps_before_run": "false"}
_BERRY = "@yarnpkg/cli-dist"
_NPM_QUIET = "--no-audit --no-fund --no-update-notifier --loglevel=error"
_NODE_LINKER = "export YARN_NODE_LINKER=node-modules"
#: Leaves out directories such as `.cache` and `.prisma`, which aren't packages.
_FIND_PACKAGE_FILES = f"find . -path '*/{MODULES}/.*' -prune -o -path '*/{MODULES}/*'"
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


def packages(tree: Tree, local: Sequence[str], *, for_build: bool = False) -> Packages:
    """Return how to install a function's packages. `local` are the paths of local packages.

    `for_build` includes `devDependencies`. Raises `SourceError`.
    """
    # The manifests of the developer's installed packages aren't inputs.
    files = {path: file for path, file in tree.files.items() if MODULES not in path.split("/")}
    tree = Tree(files, tree.function_dir)
    package = _package(tree, tree.function_dir)
    has_packages = dependency_names(tree) or (for_build and package.get("devDependencies"))
    top, lock = _lock(tree)
    manager = _manager(tree, top, lock)
    needs_manager = manager.name != "npm" and bool(script_names(tree))
    if not (has_packages or needs_manager or _is_workspace(tree, tree.function_dir)):
        return Packages()
    ignored_locks = [
        name
        for name in (*_LOCKS, *_UNSUPPORTED_LOCKS)
        if join(top, name) in tree and name != lock and _LOCKS.get(name) != manager.name
    ]
    reads = None if _has_install_script(tree, top) else frozenset(_files_read(tree, local))
    member = _member(tree, top)
    command = _command(manager, lock=lock, member=member, for_build=for_build)
    if manager.name != "npm" and not for_build:
        command = f"{manager.locate()} && ({command}) && {_keep_manager(member or '.')}"
    failure = "the dependencies in package.json can't be installed"
    if manager.name == "pnpm" and not _requested_manager(_package(tree, top)):
        # Several versions of pnpm write the same version of the lock file.
        failure += f" with pnpm {manager.version}. If you use another, name it in `packageManager`"
    step = Step(
        command=command,
        manual_command=f"{manager.name} {'ci' if manager.name == 'npm' and lock else 'install'}",
        failure=failure,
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


def dependency_names(tree: Tree) -> list[str]:
    """Return the packages that the function needs at run time."""
    package = _package(tree, tree.function_dir)
    kinds = ("dependencies", "optionalDependencies")
    return [name for kind in kinds for name in package.get(kind) or ()]


def script_names(tree: Tree) -> list[str]:
    return [*(_package(tree, tree.function_dir).get("scripts") or ())]


def variables_for_scripts(tree: Tree) -> dict[str, str]:
    """Return the variables with which npm runs scripts although `devEngines` names other tools."""
    manifests = (tree.text(join(top, "package.json")) for top in tree.ancestors())
    return {"NPM_CONFIG_FORCE": "true"} if any('"devEngines"' in text for text in manifests) else {}


def variables_for_manager(tree: Tree) -> Mapping[str, str]:
    """Return the variables with which Yarn or pnpm runs scripts in a deployed function."""
    manager = _manager(tree, *_lock(tree))
    if manager.is_berry:
        return _BERRY_VARIABLES
    return _PNPM_VARIABLES if manager.name == "pnpm" else {}


def filled_by_install(tree: Tree, local: Sequence[str], modules: Sequence[str]) -> list[str]:
    """Return those of the `modules` directories that the function's installation would fill."""
    top, _ = _lock(tree)
    if _is_workspace(tree, top):
        return [*modules]
    own = (join(top, MODULES), tree.function_path(MODULES))
    return [path for path in modules if path in own or is_within(path, local)]


def is_locked(tree: Tree) -> bool:
    return bool(_lock(tree)[1])


def locked(tree: Tree, modules: Sequence[str]) -> list[str]:
    """Return those of the `modules` directories whose content a lock file describes."""
    owners = {path: Tree(tree.files, path.rpartition("/")[0]) for path in modules}
    return [
        path
        for path, owner in owners.items()
        if is_locked(owner)
        and (dependency_names(owner) or _package(tree, owner.function_dir).get("devDependencies"))
    ]


def around_build(tree: Tree, *, keep_production: bool) -> tuple[list[str], list[str]]:
    """Return the commands before and after a build command, in the function's directory.

    The first put the package manager on PATH. The others remove the development packages in place,
    which keeps what the build has generated among the others, such as Prisma's client.
    """
    top, lock = _lock(tree)
    manager = _manager(tree, top, lock)
    member = _member(tree, top)
    up = "/".join(".." for _ in PurePosixPath(member).parts) or "."
    before = [f'export PATH="$PWD/{up}/{PROGRAMS}:$PATH"'] if member else []
    if manager.name != "npm":
        before += [manager.locate(), 'export PATH="${manager%/*}:$PATH"']
    if manager.is_berry:
        before.append(_NODE_LINKER)
    if not keep_production:
        return before, [f"rm -rf {MODULES} {up}/{MODULES}"]
    keep = [] if manager.name == "npm" else [_keep_manager(".")]
    if manager.name == "npm":
        member_filter = f" --workspace={shlex.quote(member)}" if member else ""
        prune = f"npm prune --omit=dev --no-save --ignore-scripts {_NPM_QUIET}{member_filter}"
    elif manager.name == "pnpm":
        if _is_workspace(tree, top):  # `pnpm prune` doesn't support workspaces
            return before, keep
        prune = "CI=true pnpm prune --prod --config.ignore-scripts=true"
    elif _has_install_script(tree, top):  # Yarn would undo it, or repeat it without its tools
        return before, keep
    elif manager.is_berry:
        prune = _focus(manager, member)
    else:
        install = f"{_command(manager, lock=lock, member=member, for_build=False)} --ignore-scripts"
        # Yarn 1 would restore the packages that the build has edited, so then all packages stay.
        before.insert(0, 'started="$(mktemp)"')
        edited = f'edited="$({_FIND_PACKAGE_FILES} -cnewer "$started" -print)"'
        prune = f'if {edited} && [ -z "$edited" ]; then {install}; fi && rm "$started"'
    return before, [f"(cd {up} && {prune})", *keep]


def _keep_manager(function_dir: str) -> str:
    """Return the command that copies what `_Manager.locate` has found, with its dependencies."""
    modules, copy = (shlex.quote(f"{function_dir}/{path}") for path in (MODULES, _MANAGER))
    return f'mkdir -p {modules} && rm -rf {copy} && cp -a "${{manager%/.bin/*}}" {copy}'


class _Manager(NamedTuple):
    name: str
    #: Such as `10` or `4.5.0`. Empty for the installed or latest version.
    version: str = ""

    @property
    def major(self) -> int:
        """The major version of Yarn."""
        return int("".join(re.findall(r"\d+", self.version)[:1]) or _FIRST_YARN_WITH_FOCUS)

    @property
    def is_berry(self) -> bool:
        """Whether this is Yarn 2 or later."""
        return self.name == "yarn" and self.major > 1

    def locate(self) -> str:
        """Return a command that downloads pnpm or Yarn, and sets `$manager` to its path."""
        find = self.run(f"sh -c 'command -v {self.name}'")
        return f'manager="$({find})"'

    def run(self, command: str) -> str:
        """Return a command that runs `command` with pnpm or Yarn, which `npm exec` downloads."""
        package = _BERRY if self.is_berry else self.name
        version = self.version or (_FIRST_YARN_WITH_FOCUS if self.is_berry else "latest")
        requirement = shlex.quote(f"{package}@{version}")
        return f"npm exec --yes --loglevel=error --package={requirement} -- {command}"


def _has_install_script(tree: Tree, top: str) -> bool:
    scripts = {*script_names(tree), *_package(tree, top).get("scripts", {})}
    return not scripts.isdisjoint(_INSTALL_SCRIPTS)


def _member(tree: Tree, top: str) -> str:
    """Return the function's directory in its workspace, or "" for the root."""
    return "" if top == tree.function_dir else tree.function_dir.removeprefix(join(top, ""))


def _is_workspace(tree: Tree, directory: str) -> bool:
    settings = tree.text(join(directory, "pnpm-workspace.yaml"))
    return "workspaces" in _package(tree, directory) or "\npackages:" in f"\n{settings}"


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
            return _Manager("pnpm", _pnpm_version(text, _package(tree, top)))
        case "yarn":
            lock_version = re.search(r"(?m)^__metadata:\n\s+version: (\d+)", text)
            return _Manager(
                "yarn",
                _YARN_BY_LOCK_VERSION.get(lock_version[1], "4") if lock_version else "1.22.22",
            )
    return _Manager("npm")


def _pnpm_version(lock: str, package: Mapping[str, Any]) -> str:
    match = re.search(r"lockfileVersion: '?(\d+)", lock)
    lock_version = match[1] if match else ""
    engines = package.get("engines")
    wanted = str(engines.get("pnpm")) if isinstance(engines, dict) else ""
    # All versions from 9 on write this lock file, but only 9 runs the scripts of all packages.
    if lock_version == "9" and re.fullmatch(r"[\^~]?(9|\d\d)(\.[\dx]+)*", wanted):
        return wanted
    return _PNPM_BY_LOCK_VERSION.get(lock_version, "latest")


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


def _command(manager: _Manager, *, lock: str, member: str, for_build: bool) -> str:
    """Return the command that installs all packages, or those of a workspace member.

    Development packages are asked for explicitly, because NODE_ENV changes the default.
    """
    if manager.name == "npm":
        kinds = "--include=dev" if for_build else "--omit=dev"
        member_filter = f" --workspace={shlex.quote(member)}" if member else ""
        if member and for_build:
            member_filter += " --include-workspace-root"
        install = "ci" if lock else "install --no-package-lock"
        return f"npm {install} {kinds} {_NPM_QUIET}{member_filter}"
    frozen = "--frozen-lockfile" if lock else "--no-lockfile"
    if manager.name == "pnpm":
        kinds = "--no-prod" if for_build else "--prod"  # pnpm 12 refuses `--prod=false`
        member_filter = f" --filter {shlex.quote(f'{{{member}}}...')}" if member else ""
        options = f"{kinds} --config.package-import-method=copy{member_filter}"
        return manager.run(f"pnpm install {frozen} {options}")
    if not manager.is_berry:
        kinds = "--production=false" if for_build else "--production"
        return manager.run(f"yarn install {frozen} {kinds} --non-interactive --silent")
    install = f"yarn install {'--immutable' if lock else '--no-immutable'}"
    if for_build:
        return f"{_NODE_LINKER} && {manager.run(install)}"
    # `workspaces focus` doesn't verify the lock file, so run a full install first.
    skip_builds = "--skip-builds" if manager.major == 2 else "--mode=skip-build"
    check = manager.run(f"{install} {skip_builds}")
    return f"{_NODE_LINKER} && {check} && {_focus(manager, member)}"


def _focus(manager: _Manager, member: str) -> str:
    """Return the command with which Yarn 2 or later leaves only the production packages."""
    enter_member = f"cd {shlex.quote(member)} && " if member else ""
    focus = f"sh -c {shlex.quote(f'{enter_member}yarn workspaces focus --production')}"
    if manager.major >= int(_FIRST_YARN_WITH_FOCUS):
        return manager.run(focus)
    return f"export YARN_IGNORE_PATH=1 && {_Manager('yarn', _YARN_FOR_FOCUS).run(focus)}"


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
