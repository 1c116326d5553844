"""Programs that tests take from the PATH, or else from conda-forge."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest


def conda_program(name: str, package: str, directory: Path) -> str:
    """Return a program's path. Installs `package` in `directory` if needed, or skips the test."""
    if program := shutil.which(name):
        return program
    return install(name, package, directory)


def install(name: str, package: str, directory: Path) -> str:
    """Like `conda_program`, but ignores the PATH, whose version may be too old."""
    if not shutil.which("micromamba"):
        pytest.skip(f"needs {package}: micromamba isn't on the PATH")
    create = ["micromamba", "create", "-qy", "--no-deps", "-c", "conda-forge", package]
    subprocess.run([*create, "-p", directory / "conda"], check=True)
    return str(directory / "conda/bin" / name)
