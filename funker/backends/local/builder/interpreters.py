"""Finds the Python on this machine that a source asks for."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from funker.backends.local.builder.runtime_files import interpreter
from funker.backends.local.paths import xdg_home
from funker.images.languages.language_versions import OLDEST_PYTHON
from funker.images.languages.requested_versions import PYTHON, RequestedVersion

#: Fails for a Python that can't install packages or run a replica.
_PROBE = (
    "import ctypes, ensurepip, sys; assert sys.implementation.name == 'cpython'; "
    "print(*sys.version_info[:3], sys._base_executable)"
)
_PROBE_TIMEOUT_S = 20.0


class Python(NamedTuple):
    path: str
    version: tuple[int, ...]


OWN_PYTHON = Python(interpreter(), sys.version_info[:3])


def find_python(requests: Sequence[RequestedVersion], environ: Mapping[str, str]) -> Python:
    """Return Funker's own Python, unless only another one meets the request."""
    request = next((each for each in requests if each.language == PYTHON), None)
    if request is None or request.allows(OWN_PYTHON.version):
        return OWN_PYTHON
    for path, version in _installed(environ):
        is_candidate = version >= OLDEST_PYTHON and request.allows(version)
        if is_candidate and (python := _probe(path, environ)) and request.allows(python.version):
            return python
    return OWN_PYTHON


def _installed(environ: Mapping[str, str]) -> Iterator[Python]:
    """Yield the programs like `python3.13` on PATH, and those of uv and pyenv."""
    of_uv = environ.get("UV_PYTHON_INSTALL_DIR") or Path(
        xdg_home(environ, "XDG_DATA_HOME", ".local/share"), "uv/python"
    )
    directories = [
        *map(Path, filter(os.path.isabs, environ.get("PATH", "").split(os.pathsep))),
        *sorted(Path(of_uv).glob("*/bin")),
        *sorted(Path(xdg_home(environ, "PYENV_ROOT", ".pyenv")).glob("versions/*/bin")),
    ]
    for directory in filter(os.path.isdir, directories):
        for path in sorted(directory.glob("python3.*")):
            if match := re.fullmatch(r"python3\.(\d+)", path.name):
                yield Python(str(path), (3, int(match[1])))


def _probe(path: str, environ: Mapping[str, str]) -> Python | None:
    try:
        output = subprocess.check_output(
            [path, "-I", "-c", _PROBE],
            env=environ,
            stderr=subprocess.DEVNULL,
            text=True,
            timeout=_PROBE_TIMEOUT_S,
        )
        *numbers, executable = output.strip().split(" ", 3)
        return Python(executable, tuple(map(int, numbers))) if numbers else None
    except OSError, ValueError, subprocess.SubprocessError:  # such as an inactive shim of pyenv
        return None
