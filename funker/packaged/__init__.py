"""Locates data files, which are in this directory when installed, and at the root of a Git clone.

In a clone, `docker build .` and `docker stack deploy` use the same files.
"""

from __future__ import annotations

from pathlib import Path

from funker.protocol.errors import FunkerError

_PACKAGE_DIR = Path(__file__).resolve().parent
_CLONE_ROOT = _PACKAGE_DIR.parent.parent


def directory(name: str) -> Path:
    """Return a directory of examples that ships with Funker, such as `languages`.

    Raises `FunkerError`.
    """
    for path in (_PACKAGE_DIR / name, _CLONE_ROOT / "examples" / name):
        if path.is_dir():
            return path
    raise _missing(name)


def text(name: str) -> str:
    """Return the contents of a file like `compose.yaml`. Raises `FunkerError`."""
    for directory in (_PACKAGE_DIR, _CLONE_ROOT):
        if (file := directory / name).is_file():
            return file.read_text(encoding="utf-8")
    raise _missing(name)


def controller_image() -> str:
    """Return the controller image published with this release, as `REPOSITORY@sha256:...`.

    Empty in a clone, because `scripts/release` only adds the file to the packages that it builds.
    """
    file = _PACKAGE_DIR / "controller-image"
    return file.read_text(encoding="utf-8").strip() if file.is_file() else ""


def _missing(name: str) -> FunkerError:
    return FunkerError(
        f"{name} is missing from this installation",
        hint="Install funker-swarm again; in a clone, run from its own environment.",
    )
