"""Installs pinned versions of the rivals into the user's cache, apart from the project."""

from __future__ import annotations

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from tests.releases import ROOT

REQUIREMENTS = Path(__file__).with_name("requirements.txt")
TRAEFIK_VERSION = "3.7.1"
TEMPORAL_CLI_VERSION = "1.7.0"
#: The rivals' processes: one for each core, since Funker may use all cores too.
WORKERS = os.cpu_count() or 1


def python() -> Path:
    """Return the interpreter of a virtualenv with the rivals. It is the same build as Funker's."""

    def install(directory: Path) -> None:
        subprocess.run([sys.executable, "-m", "venv", directory], check=True)
        options = ["--quiet", "--disable-pip-version-check", "--no-deps", "-r", str(REQUIREMENTS)]
        subprocess.run([directory / "bin/python", "-m", "pip", "install", *options], check=True)

    inputs = REQUIREMENTS.read_bytes() + f"{sys.base_prefix} {sys.version}".encode()
    return _cached(f"python-{hashlib.sha256(inputs).hexdigest()[:12]}", install) / "bin/python"


def traefik() -> Path:
    return _program("traefik", "traefik", TRAEFIK_VERSION)


def temporal() -> Path:
    return _program("temporal", "temporalio-cli", TEMPORAL_CLI_VERSION)


def _program(name: str, package: str, version: str) -> Path:
    """Return conda-forge's build of a program. Without micromamba, return the one on the PATH."""

    def install(directory: Path) -> None:
        options = ["--quiet", "--yes", "--no-deps", "--override-channels", "-c", "conda-forge"]
        pin = f"{package}={version}"
        subprocess.run(["micromamba", "create", *options, "-p", directory, pin], check=True)

    if shutil.which("micromamba"):
        return _cached(f"{name}-{version}", install) / "bin" / name
    if found := shutil.which(name):
        return Path(found)
    raise SystemExit(f"{name} is missing: put micromamba or {name} {version} on PATH")


def has_traefik() -> bool:
    return bool(shutil.which("micromamba") or shutil.which("traefik"))


def pins() -> dict[str, str]:
    """Return the version of each Python package."""
    return dict(re.findall(r"^([\w-]+)==(\S+)", REQUIREMENTS.read_text(), re.MULTILINE))


def versions() -> dict[str, str]:
    """Return the version of each rival."""
    pinned = pins()
    servers = ("pyuwsgi", "Gunicorn", "FastAPI", "Uvicorn", "functions-framework")
    names = (*servers, "Celery", "RQ", "DBOS", "temporalio")
    traefik_version = subprocess.check_output([traefik(), "version"], text=True).split()[1]
    return {"Traefik": traefik_version, **{name: pinned[name.lower()] for name in names}}


def environment(home: Path) -> dict[str, str]:
    """Return the variables for a rival. It inherits none, so none can turn on an exporter."""
    return {"PATH": os.environ["PATH"], "HOME": str(home), "PYTHONPATH": str(ROOT)}


def _cached(name: str, install: Callable[[Path], None]) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "funker-bench"
    cache.mkdir(parents=True, exist_ok=True)
    directory = cache / name
    complete = directory / "complete"
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            print(f"installing rivals into {directory} (once)", flush=True)
            shutil.rmtree(directory, ignore_errors=True)  # an interrupted installation
            install(directory)
            complete.touch()
    return directory
