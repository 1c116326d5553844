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
    if not shutil.which("micromamba"):
        pytest.skip(f"needs {package}: neither {name} nor micromamba is on the PATH")
    install = ["micromamba", "create", "-qy", "--no-deps", "-c", "conda-forge", package]
    subprocess.run([*install, "-p", directory / "conda"], check=True)
    return str(directory / "conda/bin" / name)
