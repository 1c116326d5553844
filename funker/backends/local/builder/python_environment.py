"""Creates virtual environments with the requirements of functions.

Functions without requirements share an empty environment, so that no function depends on a package
that happens to be installed with the CLI or system-wide.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from funker.backends.local.builder.dependencies import cached, copy, run, run_step, step_cache_key
from funker.backends.local.builder.interpreters import OWN_PYTHON, Python
from funker.images.files.temporary_directory import temporary_directory
from funker.images.languages.language_versions import PYZMQ, UV
from funker.progress_log import report_progress
from funker.spec.parse.text_files import TextError, read_text

if TYPE_CHECKING:
    from funker.images.languages.build_step import Step
    from funker.images.source.reader import Source

#: The interpreter's path within a virtual environment.
_PYTHON = "bin/python3"
#: Matches the `-e` (editable install) option of a requirement, which is stripped.
_EDITABLE = re.compile(r"(?m)^\s*(?:-e|--editable)(?:\s+|=)")
#: Matches the files that a requirements file includes with `-r`.
_INCLUDED = re.compile(r"""(?m)^\s*(?:-r|--requirement(?=[\s=]))[ \t]*=?[ \t]*["']?([^\s"']+)""")
#: Content of `funker.pth`. Lets a function's Python subprocesses import `funker`, whose directory
#: depends on the release.
_FIND_RUNTIME = """\
import os, sys; where = os.environ.get("FUNKER_RUNTIME"); where and sys.path.append(where)
"""
#: Variables to remove, because they would add other packages or redirect the installation.
_EXCLUDED_VARIABLES = (
    "PYTHONPATH",
    "PYTHONHOME",
    "VIRTUAL_ENV",
    "PIP_TARGET",
    "PIP_PREFIX",
    "PIP_USER",
)
#: Environment variables that configure pip and uv.
_INSTALLER_SETTINGS = {
    "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    "PIP_NO_INPUT": "1",
    "PIP_QUIET": "1",
    "UV_COMPILE_BYTECODE": "1",
    "UV_NO_EDITABLE": "1",  # the source is in a temporary directory
    "UV_PYTHON_DOWNLOADS": "never",
}


def python_with(
    source: Source,
    *,
    environ: Mapping[str, str],
    programs: Mapping[str, str] = {},
    python: Python = OWN_PYTHON,
) -> str:
    """Return a Python interpreter with the source's requirements. Raises `RequirementsFailed`.

    Its directory, which is first on the function's PATH, also gets links to `programs`.
    """

    def make(venv: Path) -> None:
        _make_environment(venv, ["--without-pip"], environ, python)
        if python != OWN_PYTHON:
            _add_zmq(venv, environ, python)
        if source.python is not None:
            _install(venv, source, source.python, environ, python)
        for name, target in programs.items():
            with contextlib.suppress(FileExistsError):  # a requirement provides it
                (venv / "bin" / name).symlink_to(target)

    content = step_cache_key(source, source.python) if source.python else ""
    key = _cache_key("\0".join([content, *programs.values()]), python)
    venv = cached(key, make, environ, expected_path=_PYTHON)
    return str(venv / _PYTHON)


def tool(package: str, environ: Mapping[str, str], *, expected_path: str) -> Path:
    """Install a command-line tool from the Python package index, and return its directory.

    Raises `RequirementsFailed`.
    """

    def make(directory: Path) -> None:
        _install_into(directory, package, environ, OWN_PYTHON)

    return cached(f"tool\0{package}", make, environ, expected_path=expected_path)


def tools_environment(
    venv: Path, interpreter: str, environ: Mapping[str, str], python: Python
) -> Path:
    """Create an environment that extends that of `interpreter`, without changing it.

    Returns its directory of packages. Raises `RequirementsFailed`.
    """
    _make_environment(venv, ["--without-pip"], environ, python)
    extended = str(_site_packages(Path(interpreter).parents[1]))
    (_site_packages(venv) / "function.pth").write_text(
        f"import site; site.addsitedir({extended!a})\n"
    )
    return _site_packages(venv)


def pip_directory(environ: Mapping[str, str], python: Python) -> Path:
    """Return a directory with a `pip` for this Python. Raises `RequirementsFailed`."""
    return _pip(environ, python) / "bin"


def _install_into(
    directory: Path, package: str, environ: Mapping[str, str], python: Python
) -> None:
    run(
        [
            str(_pip(environ, python) / _PYTHON),
            "-m",
            "pip",
            "install",
            "--target",
            str(directory),
            package,
        ],
        directory.parent,
        {**_clean_environ(environ), **_INSTALLER_SETTINGS},
        f"{package} can't be installed",
        f"Try it: pip download {package}",
    )


def _add_zmq(venv: Path, environ: Mapping[str, str], python: Python) -> None:
    """Put a pyzmq before the one in the runtime's directory, which is built for Funker's Python."""
    directory = venv / "replica-packages"
    _install_into(directory, f"pyzmq=={PYZMQ}", environ, python)
    (_site_packages(venv) / "zmq.pth").write_text(
        f"import sys; sys.path.insert(0, {str(directory)!a})\n"
    )


def _site_packages(venv: Path) -> Path:
    (packages,) = venv.glob("lib/python*/site-packages")
    return packages


def _cache_key(content: str, python: Python) -> str:
    version = sys.version if python == OWN_PYTHON else f"{python.version} {PYZMQ}"
    return "\0".join([content, version, python.path, _FIND_RUNTIME])


def _clean_environ(environ: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environ.items() if name not in _EXCLUDED_VARIABLES}


def _install(
    venv: Path, source: Source, step: Step, environ: Mapping[str, str], python: Python
) -> None:
    tools = [_pip(environ, python)]
    if "uv" in step.programs:
        tools.append(tool(UV, environ, expected_path="bin/uv"))
    report_progress("installing the requirements")
    venv_python = str(venv / _PYTHON)
    path = os.pathsep.join(
        [*(str(tool_directory / "bin") for tool_directory in tools), environ.get("PATH", "")]
    )
    variables = {
        "PATH": path,
        "PIP_PYTHON": venv_python,
        "UV_PYTHON": venv_python,
        **_INSTALLER_SETTINGS,
    }
    with temporary_directory(".source-", parent=venv.parent) as directory:
        copy(directory, step.files(source.files))
        _remove_editable_flags(directory, step.directory)
        run_step(step, directory, {**_clean_environ(environ), **variables})


def _pip(environ: Mapping[str, str], python: Python = OWN_PYTHON) -> Path:
    """Return a shared environment with pip, because installing pip is slow."""

    def make(venv: Path) -> None:
        _make_environment(venv, [], environ, python)

    return cached(_cache_key("pip", python), make, environ, expected_path=_PYTHON)


def _make_environment(
    venv: Path, options: list[str], environ: Mapping[str, str], python: Python
) -> None:
    run(
        [python.path, "-m", "venv", *options, str(venv)],
        venv.parent,
        _clean_environ(environ),
        "can't create a virtual environment",
        "The Python that runs Funker needs the venv module (on Debian: python3.15-venv).",
    )
    (_site_packages(venv) / "funker.pth").write_text(_FIND_RUNTIME)


def _remove_editable_flags(tree: Path, directory: str) -> None:
    """Turn editable requirements into regular ones, because the source directory is temporary."""
    tree = tree.resolve()
    pending_files = [tree / directory / "requirements.txt"]
    checked_files = set[Path]()
    while pending_files:
        file = pending_files.pop().resolve()
        if file in checked_files or not file.is_relative_to(tree):
            continue
        checked_files.add(file)
        with contextlib.suppress(TextError, OSError):  # pip will report the problem
            text = read_text(file)
            pending_files += [file.parent / name for name in _INCLUDED.findall(text)]
            if (changed := _EDITABLE.sub("", text)) != text:
                file.write_text(changed, "utf-8")
