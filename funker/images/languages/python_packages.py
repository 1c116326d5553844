"""Installs the dependencies of a Python function.

The handler's file can declare them as inline script metadata (PEP 723):

    # /// script
    # dependencies = ["pillow==11.0"]
    # ///

These `dependencies` are added to requirements.txt.

The order of precedence is requirements.txt, a lock file, then pyproject.toml. pip installs the
first, and uv the others. The project itself isn't installed: a handler imports modules from its
directory and from `src`, and `python_project` gives a command the same.
"""

from __future__ import annotations

import posixpath
import re
import shlex
import tomllib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Any

from funker.images.errors import SourceError
from funker.images.languages import python_ranges
from funker.images.languages.build_step import Packages, Step, Tree, is_within, join
from funker.images.languages.requested_versions import required_python

#: The pattern of a prefix that runs a command in a package manager's environment.
LAUNCHER_PATTERN = "(?:uv|poetry|pipenv) run "
#: Matches lines of a requirements.txt that refer to other files: options, `file:` URLs, and
#: anything that pip treats as a path because it has a slash or an archive extension.
_REFER_TO_FILES = re.compile(
    r"(?m)^\s*(?:-[cefr]|--(?:constraint|editable|find-links|requirement)\b"
    r"|\.\s*$|\.\[|file:|[^#\n]*@\s*file:"
    r"|[^-#\s:@;][^\s:@;]*\.(?:whl|zip|tar|tgz|tbz|txz|tlz)\b|[^-#\s:@;]?[^\s:@;]*/)"
)
#: Matches a line that includes a requirements file or a constraints file, and captures its path.
_INCLUDE = re.compile(r"(?m)^[ \t]*(?:-[rc]|--(?:requirement|constraint)[ =])[ \t]*(\S+).*")
#: Matches a `${NAME}` reference to an environment variable in a requirements file or Pipfile.
_VARIABLE = re.compile(r"\$\{(\w+)\}")
#: The reference pattern from PEP 723, restricted to `script` blocks.
_SCRIPT_METADATA = re.compile(r"(?m)^# /// script$\n(?P<content>(?:^#(?:| .*)$\n)+)^# ///$")

REQUIREMENTS = "requirements.txt"
#: The temporary lock file that `uv export` writes during the build.
_EXPORTED = "pylock.funker.toml"
PROJECT = "pyproject.toml"
_UV_SETTINGS = "uv.toml"
# Installs the requirements that a command exports. Two commands, because a pipe would hide a failed
# export. The export doesn't record each package's index, so uv has to search all indexes.
_INSTALL_EXPORTED = (
    'listed="$({})" && echo "$listed" '
    "| uv pip install --index-strategy unsafe-best-match --requirements -"
)
#: Passes pip's index settings, such as a company mirror, to uv, unless uv's variables are set.
_USE_PIP_INDEXES = 'eval "$(PIP_QUIET=0 python3 -m pip config list | sed -n {})"'.format(
    " ".join(
        rf"-e 's/\\n/ /g; s/^[a-z:]*\.{name}=\(.*\)/: ${{{variable}:=\1}}; export {variable}/p'"
        for name, variable in (
            ("index-url", "UV_INDEX_URL"),
            ("extra-index-url", "UV_EXTRA_INDEX_URL"),
            ("trusted-host", "UV_INSECURE_HOST"),
        )
    )
)
#: The command that installs the packages of each lock file, without development packages.
_LOCKS: Mapping[str, str] = {
    # This format includes the index of each package.
    "uv.lock": (
        "uv export --quiet --locked --no-dev --no-editable --no-emit-project{member} "
        f"--output-file {_EXPORTED} && uv pip install --requirements {_EXPORTED} && rm {_EXPORTED}"
    ),
    "poetry.lock": _INSTALL_EXPORTED.format(
        # An extra index of pip may have Poetry's dependencies only for another Python.
        "uvx --quiet --index-strategy unsafe-first-match --from poetry --with poetry-plugin-export "
        "poetry export --only main --with-credentials"
    ),
    "Pipfile.lock": _INSTALL_EXPORTED.format(
        "uvx --quiet pipenv verify >&2 && uvx --quiet pipenv requirements --hash"
    ),
    "pylock.toml": "uv pip install --requirements pylock.toml",
}
_UNSUPPORTED_LOCK = "pdm.lock"
#: Has no lower bound, so that pip never replaces the version that the function has chosen.
PYDANTIC = "pydantic<3"
#: Unsupported manifests, each with a pattern that matches if the file declares dependencies.
_UNSUPPORTED = {
    "Pipfile": r"\[packages\]\s+\w",
    "environment.yml": "dependencies:",
    "requirements.in": r"(?m)^\w",
    "setup.cfg": "install_requires",
    "setup.py": "install_requires",
}
#: Matches Gunicorn 19 or 20 in a requirements.txt or a Pipfile.lock.
_OLD_GUNICORN = re.compile(
    r"""(?im)(^gunicorn(\[.*\])?\s*|"gunicorn": \{[^}]*"version": ")[=~]=\s*(19|20)\."""
)


def packages(tree: Tree, local: Sequence[str], *, requirements_only: bool = False) -> Packages:
    """Return how to install a function's packages. `local` are the paths of local packages.

    JavaScript handlers can only have a requirements.txt, for programs that they start.
    Raises `SourceError`.
    """
    lock_paths = [
        join(top, name) for top in tree.ancestors() for name in (*_LOCKS, _UNSUPPORTED_LOCK)
    ]
    locks = [path for path in lock_paths if path in tree]
    if tree.text(tree.function_path(REQUIREMENTS)).strip():
        paths, requirements = _with_included(tree)
        # Only pip knows which other files, such as local packages, the requirements need.
        reads = None if refers_to_files(requirements) else paths
        warnings = (
            () if requirements_only or reads is None else _missing_requirements(requirements, tree)
        )
        command = "python3 -m pip install -r requirements.txt"
        step = _step(command, tree.function_dir, reads, _VARIABLE.findall(requirements))
        lines = re.findall(r"(?m)^\w.*", requirements)
        if lines and all(re.search(r"==.*; *python_(full_)?version", line) for line in lines):
            step = _with_version_check(step, tree)  # the output of `poetry export`
        return Packages(step, (*_ignored(locks, REQUIREMENTS), *warnings))
    if requirements_only:
        return Packages()
    project = tree.toml(tree.function_path(PROJECT))
    manifests = frozenset(_files_read(tree, local))
    lock = next((path for path in locks if not path.endswith(_UNSUPPORTED_LOCK)), None)
    if lock is not None:
        top, _, name = lock.rpartition("/")
        member = (
            "" if top == tree.function_dir else f" --package {shlex.quote(_name(tree, project))}"
        )
        command = _LOCKS[name].replace("{member}", member)
        step = _step(command, top, manifests, _credentials(tree))
        if name == "poetry.lock" and _has_dependencies(project):
            step = _with_version_check(step, tree)
        return Packages(step, _ignored([path for path in locks if path != lock], name))
    if project.get("project", {}).get("dependencies"):
        command = f"uv pip install --requirements {PROJECT}"
        step = _step(command, tree.function_dir, manifests, _credentials(tree))
        return Packages(step, _ignored(locks, PROJECT))
    return Packages(None, tuple(_not_installed(tree, project)))


def _with_included(tree: Tree) -> tuple[frozenset[str], str]:
    """Return the paths of requirements.txt and of the files that it includes, and their text."""
    paths = [tree.function_path(REQUIREMENTS)]
    lines = []
    for path in paths:  # grows during the loop
        for line in tree.text(path).splitlines():
            match = _INCLUDE.match(line)
            included = posixpath.normpath(posixpath.join(path, "..", match[1])) if match else ""
            if included not in tree or tree.files[included].kind != "file":
                lines.append(line)
            elif included not in paths:
                paths.append(included)
    return frozenset(paths), "\n".join(lines)


def _has_dependencies(project: dict[str, Any]) -> bool:
    of_poetry = project.get("tool", {}).get("poetry", {}).get("dependencies", {})
    return bool(project.get("project", {}).get("dependencies") or of_poetry.keys() - {"python"})


def _with_version_check(step: Step, tree: Tree) -> Step:
    """Make a step fail outside of the project's range, which Poetry adds to each package."""
    if not (required := required_python(tree.text(tree.function_path(PROJECT)))):
        return step
    problem = f"{PROJECT} requires Python {required}, so no package would be installed on Python "
    code = (
        "import sys; any(first <= sys.version_info[:3] < end for first, end in "
        f"{python_ranges.intervals(required)}) or sys.exit({problem!r} + sys.version.split()[0])"
    )
    return replace(step, command=f"python3 -I -c {shlex.quote(code)} && {step.command}")


def with_requirements(step: Step | None, *requirements: str) -> Step:
    """Return a step that also installs these, unless the function's own packages include them."""
    install = f"python3 -m pip install {shlex.join(requirements)}"
    if step is None:
        return _step(install, "", frozenset(), ())
    return replace(step, command=f"{step.command} && {install}")


def with_pkg_resources(step: Step | None, tree: Tree) -> Step | None:
    """Add the module that Gunicorn imports up to version 20, and that setuptools 82 has dropped."""
    text = _with_included(tree)[1] + tree.text(tree.function_path("Pipfile.lock"))
    if step and _OLD_GUNICORN.search(text) and not re.search(r"(?im)^setuptools\s*[=~<>]", text):
        return with_requirements(step, "setuptools<81")
    return step


def may_require_project(tree: Tree) -> bool:
    """Whether requirements.txt may install the project itself, or a package with the same name."""
    requirements = tree.text(tree.function_path(REQUIREMENTS))
    if not requirements.strip():
        return False
    try:
        name = _name(tree, tree.toml(tree.function_path(PROJECT)))
    except SourceError:  # requirements.txt takes precedence over an invalid pyproject.toml
        return True
    required = re.findall(r"(?m)^\s*([\w.-]+)", _normalised(requirements))
    return refers_to_files(requirements) or _normalised(name) in required


def _step(
    command: str, directory: str, reads: frozenset[str] | None, variables: Iterable[str]
) -> Step:
    # uv.lock records each package's index, and uv considers it outdated if the index differs.
    uses_pip_indexes = "uv " in command and "pylock" not in command
    return Step(
        command=f"{_USE_PIP_INDEXES} && {command}" if uses_pip_indexes else command,
        manual_command=command.removeprefix("python3 -m "),
        failure="the requirements can't be installed",
        directory=directory,
        inputs=reads,
        programs={"uv": ""} if "uv " in command else {},
        variables=tuple(sorted({*variables})),
    )


def _credentials(tree: Tree) -> Iterator[str]:
    """Yield the names of the credential variables for the indexes in a project's manifests."""
    for top in tree.ancestors():
        yield from _VARIABLE.findall(tree.text(join(top, "Pipfile")))
        tools = tree.toml(join(top, PROJECT)).get("tool", {})
        for prefix, indexes in (
            ("UV_INDEX", tree.toml(join(top, _UV_SETTINGS)).get("index", [])),
            ("UV_INDEX", tools.get("uv", {}).get("index", [])),
            ("POETRY_HTTP_BASIC", tools.get("poetry", {}).get("source", [])),
        ):
            for name in (index.get("name") for index in indexes if isinstance(index, dict)):
                if name:
                    index_name = re.sub(r"\W", "_", str(name)).upper()
                    yield from (
                        f"{prefix}_{index_name}_{field}" for field in ("USERNAME", "PASSWORD")
                    )


def _ignored(locks: Sequence[str], winner: str) -> tuple[str, ...]:
    return tuple(f"{lock} is ignored: {winner} takes precedence" for lock in locks)


def _missing_requirements(requirements: str, tree: Tree) -> tuple[str, ...]:
    try:
        declared = tree.toml(tree.function_path(PROJECT)).get("project", {}).get("dependencies", [])
    except SourceError:  # an invalid pyproject.toml doesn't matter here
        return ()
    names = [
        _normalised(name)
        for requirement in declared
        for name in re.findall(r"^\s*([\w.-]+)", requirement)
    ]
    missing = sorted(name for name in names if name not in _normalised(requirements))
    message = (
        f"{tree.function_path(PROJECT)} is ignored: {REQUIREMENTS} takes precedence, and lacks "
    )
    return (message + ", ".join(missing),) if missing else ()


def _normalised(text: str) -> str:
    return re.sub(r"[-_.]+", "-", text).lower()


def _not_installed(tree: Tree, project: dict[str, Any]) -> Iterator[str]:
    advice = f"name its packages in {REQUIREMENTS}"
    pyproject = tree.function_path(PROJECT)
    dependencies = project.get("tool", {}).get("poetry", {}).get("dependencies", {})
    if dependencies.keys() - {"python"}:
        yield f"{pyproject}: Poetry needs a lock file; run `poetry lock`"
    elif "dependencies" in project.get("project", {}).get("dynamic", []):
        yield f"{pyproject}: dynamic dependencies aren't installed: {advice}"
    for name, pattern in _UNSUPPORTED.items():
        if re.search(pattern, tree.text(tree.function_path(name))):
            yield f"{tree.function_path(name)} isn't supported: {advice}"


def _name(tree: Tree, project: dict[str, Any]) -> str:
    return str(project.get("project", {}).get("name") or PurePosixPath(tree.function_dir).name)


def _files_read(tree: Tree, local: Sequence[str]) -> list[str]:
    names = {*_LOCKS, PROJECT, "Pipfile", _UV_SETTINGS}
    return [
        path for path in tree.files if PurePosixPath(path).name in names or is_within(path, local)
    ]


def refers_to_files(text: str) -> bool:
    return _REFER_TO_FILES.search(text) is not None


def merged(text: str, extra: Sequence[str]) -> str:
    """Append requirements to the text of a requirements.txt, skipping those already listed."""
    lines = [line for line in text.split("\n") if line]
    return "".join(f"{line}\n" for line in [*lines, *(item for item in extra if item not in lines)])


def script_metadata(code: str) -> str:
    """Return the TOML in a file's PEP 723 block, or ""."""
    block = _SCRIPT_METADATA.search(code.replace("\r\n", "\n"))
    return "\n".join(line[2:] for line in block["content"].splitlines()) if block else ""


def dependencies(code: str) -> tuple[str, ...]:
    """Return the requirements in a file's PEP 723 block. Raises `ValueError` if it is invalid."""
    blocks = _SCRIPT_METADATA.findall(code.replace("\r\n", "\n"))
    if not blocks:
        return ()
    if len(blocks) > 1:
        raise ValueError("there are two blocks `# /// script`")
    try:
        table = tomllib.loads(script_metadata(code))
    except tomllib.TOMLDecodeError as exc:
        raise ValueError(f"the block `# /// script` isn't valid TOML: {exc}") from exc
    requirements = table.get("dependencies", [])
    if not isinstance(requirements, list) or not all(
        isinstance(item, str) for item in requirements
    ):
        raise ValueError("dependencies in `# /// script` has to be a list of strings")
    for item in requirements:
        # pip would treat a leading dash as an option.
        if not re.fullmatch(r"\s*[A-Za-z0-9][^\n\r]*", item):
            raise ValueError(f"{item!r} in the dependencies of `# /// script` isn't a requirement")
    return tuple(item.strip() for item in requirements)
