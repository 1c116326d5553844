"""Runs a function's build command in the directory that becomes its snapshot."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from funker.backends.local.builder.dependencies import build_cached, copy, run_step
from funker.backends.local.builder.interpreters import Python
from funker.backends.local.builder.python_environment import pip_directory, tools_environment
from funker.images.files.temporary_directory import temporary_directory
from funker.progress_log import report_progress

if TYPE_CHECKING:
    from funker.images.languages.build_step import Step
    from funker.images.source.reader import Source

#: Matches the shell's variables that locate tools, caches and the network. Any other could get into
#: the result without changing the version, and an image's build wouldn't have it.
_is_inherited = re.compile(
    r"HOME|USER|TMPDIR|TZ|LANG|LC_\w+|XDG_\w+|\w+_PROXY|SSL_CERT_\w+|\w+_CA_(CERTS|BUNDLE)"
    r"|(NPM_CONFIG|YARN|PIP|UV)_\w+|GO(ROOT|PATH|PROXY|FLAGS)|(JAVA|CARGO|RUSTUP)_HOME",
    re.IGNORECASE,
).fullmatch


def run_build_command(
    directory: Path,
    source: Source,
    environ: Mapping[str, str],
    *,
    interpreter: str,
    python: Python,
    runtime: str,
) -> None:
    """Run the command, if there is one. `runtime` is the directory with the package `funker`.

    Raises `RequirementsFailed`.
    """
    build = source.build_command
    if build is None:
        return
    registry_variables: tuple[str, ...] = ()
    if build.modules is not None:
        _install_modules(directory, source, build.modules, environ)
        registry_variables = build.modules.variables
    inherited = {
        name: value
        for name, value in environ.items()
        if _is_inherited(name) or name in registry_variables
    }
    report_progress("running the build command")
    with temporary_directory("funker-tools-") as tools:
        packages = tools_environment(tools, interpreter, environ, python)
        path = [str(tools / "bin"), str(Path(interpreter).parent), environ.get("PATH", os.defpath)]
        if "pip" in build.step.manual_command:  # an image has it, but this machine may not
            path.insert(-1, str(pip_directory(environ, python)))
        python_path = [build.variables.get("PYTHONPATH"), str(packages)]
        variables = {
            **inherited,
            **build.variables,
            "PATH": os.pathsep.join(path),
            "FUNKER_RUNTIME": runtime,
            # As in an image's build, `pip install` and `npm install -g` only last for the command.
            "PIP_PYTHON": str(tools / "bin/python3"),
            "PYTHONPATH": os.pathsep.join(filter(None, python_path)),
            "npm_config_prefix": str(tools),
        }
        run_step(build.step, directory, variables)


def _install_modules(
    directory: Path, source: Source, step: Step, environ: Mapping[str, str]
) -> None:
    copy(directory, step.overrides)
    if step.inputs is None:
        report_progress("installing its packages")
        run_step(step, directory, environ)
        return
    # Copies instead of links, because builds write into their packages.
    for path, cached in build_cached(source, step, environ).items():
        shutil.copytree(cached, directory / path, symlinks=True)
