"""Provides local replicas with an interpreter and a directory with the runtime, as in an image.

Functions see only this part of the project: the client SDK, the replica's runtime and zmq. So no
function depends on a package of the command line, or conflicts with one.
"""

from __future__ import annotations

import compileall
import contextlib
import hashlib
import os
import shutil
import sys
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from importlib.util import cache_from_source
from pathlib import Path

import zmq

from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory
from funker.images.runtime import runtime_files, runtime_paths, runtime_version

#: The user's variables that replicas inherit. A container has its own.
_KEPT = ("PATH", "LANG", "LC_ALL", "LC_CTYPE", "TZ")


@dataclass(frozen=True, slots=True)
class Runtime:
    #: Replicas report this version to the router.
    version: str
    directory: Path


def interpreter() -> str:
    """Return this process's Python without its virtual environment."""
    return getattr(sys, "_base_executable", "") or sys.executable


def install(state: StateDirectory) -> Runtime:
    """Create the runtime's directory unless it exists, and remove those of other versions."""
    files = runtime_files()
    version = runtime_version(files)
    # Another zmq or Python needs another directory, but makes no other version.
    where = hashlib.sha256(f"{zmq.__file__}\0{sys.version}".encode()).hexdigest()[:8]
    directory = state.runtime / f"{version}-{where}"
    with state.errors():
        if not directory.exists():
            temporary = Path(tempfile.mkdtemp(prefix=".new-", dir=state.runtime))
            for name, source in runtime_paths().items():
                _copy_module(source, files[name], temporary / name)
            # Otherwise the first replicas would all compile the remaining modules at once.
            compileall.compile_dir(temporary, quiet=2)
            for link in _zmq():
                (temporary / link.name).symlink_to(link)
            temporary.replace(directory)
        for other in state.runtime.iterdir():
            if other != directory:
                remove_tree(other)
    return Runtime(version, directory)


def _copy_module(source: Path, content: bytes, target: Path) -> None:
    """Write a file of the runtime, with the installation's compiled file if there is one.

    Compiling all modules would delay each `funker run`.
    """
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(content)
    # A compiled file is valid for a source of one size and age.
    os.utime(target, ns=(source.stat().st_mtime_ns,) * 2)
    with contextlib.suppress(OSError):
        (target.parent / "__pycache__").mkdir(exist_ok=True)
        shutil.copyfile(cache_from_source(str(source)), cache_from_source(str(target)))


def environment(runtime: Runtime, interpreter: str, environ: Mapping[str, str]) -> dict[str, str]:
    kept = {name: environ[name] for name in _KEPT if name in environ}
    # As in an image, programs of the function's environment come first.
    path = os.pathsep.join([str(Path(interpreter).parent), kept.get("PATH", os.defpath)])
    return {
        **kept,
        "PATH": path,
        # Only for the replica. `python_environment` lets the function's own programs find it.
        "PYTHONPATH": str(runtime.directory),
        "FUNKER_RUNTIME": str(runtime.directory),
        "PYTHONUNBUFFERED": "1",
        "PYTHONNOUSERSITE": "1",
    }


def _zmq() -> Iterator[Path]:
    package = Path(zmq.__file__).parent
    yield package
    libraries = package.with_name("pyzmq.libs")  # in wheels for Linux
    if libraries.exists():
        yield libraries


@contextlib.contextmanager
def new_directory(parent: Path, name: str) -> Iterator[Path]:
    """Create a directory under a temporary name, and rename it when the context ends."""
    temporary = Path(tempfile.mkdtemp(prefix=".new-", dir=parent))
    try:
        yield temporary
        with contextlib.suppress(FileExistsError, OSError):
            temporary.replace(parent / name)
    finally:
        if temporary.exists():
            shutil.rmtree(temporary)
