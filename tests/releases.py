"""Released commits, for tests with older versions."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
#: The first release has no jobs, no projects and no gateway.
FIRST, *RELEASES = "6ca62b7", "2f1ba64", "5fffb1d", "94728cd"
#: The latest release, from which `benchmarks/upgrade.py` upgrades.
PREVIOUS = "4a63c2d"
#: The last release whose reconciler keeps the state of rollouts only in memory.
WITHOUT_ROLLOUT_RECORDS = "711148d"
#: Releases whose routers and replicas support neither streams nor large bodies.
WITHOUT_STREAMS = ("2f1ba64",)


def unpacked(release: str, directory: Path) -> Path:
    """Unpack a release from this clone's history into a directory, and return the directory."""
    packed = subprocess.run(
        ["git", "-C", ROOT, "archive", release], capture_output=True, check=False
    )
    if packed.returncode:
        pytest.skip(f"this clone has no history: {packed.stderr.decode().strip()}")
    subprocess.run(["tar", "-x", "-C", directory], input=packed.stdout, check=True)
    return directory


def funker(source: Path, environ: Mapping[str, str], *words: str) -> str:
    """Run a command of the release in the directory `source`, and return its standard output."""
    done = subprocess.run(
        [sys.executable, "-m", "funker.cli.main", *words],
        cwd=source,
        env={**environ, "PYTHONPATH": f"{source}:{source}/runtime/python"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"funker {' '.join(words)} failed:\n{done.stderr}")
    return done.stdout
