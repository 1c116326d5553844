"""Provides local replicas with an interpreter and a runtime directory, as an image would.

Functions can import only the client SDK, the replica runtime and zmq. This keeps them from
depending on, or conflicting with, the CLI's own dependencies.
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

from funker.backends.errors import NoController
from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory
from funker.images.languages.javascript_packages import MANAGER_PROGRAMS, PROGRAMS
from funker.images.runtime import runtime_files, runtime_paths, runtime_version

#: The user's environment variables that replicas inherit. A container would have its own.
_INHERITED_VARIABLES = ("PATH", "LANG", "LC_ALL", "LC_CTYPE", "TZ")


@dataclass(frozen=True, slots=True)
class Runtime:
    #: Replicas report this version to the router.
    version: str
    directory: Path


def interpreter() -> str:
    """Return this process's base interpreter, outside any virtual environment."""
    return getattr(sys, "_base_executable", "") or sys.executable


def install(state: StateDirectory) -> Runtime:
    """Create the runtime's directory unless it exists, and remove those of other versions."""
    files = runtime_files()
    runtime = _runtime_of(state, files)
    directory = runtime.directory
    with state.translate_errors():
        if not directory.exists():
            temporary = Path(tempfile.mkdtemp(prefix=".new-", dir=state.runtime))
            for name, source in runtime_paths().items():
                _copy_module(source, files[name], temporary / name)
            # Otherwise the first replicas would all compile the remaining modules at once.
            compileall.compile_dir(temporary, quiet=2)
            for link in _zmq():
                (temporary / link.name).symlink_to(link)
            temporary.replace(directory)
        for entry in state.runtime.iterdir():
            if entry != directory:
                remove_tree(entry)
    return runtime


def installed_runtime(state: StateDirectory) -> Path | None:
    """Return the runtime's directory of the controller, which may run from another installation.

    `install` leaves only that directory.
    """
    return next(state.runtime.glob("[!.]*"), None)


def _controller_runtime(state: StateDirectory) -> Path:
    """Like `installed_runtime`, but raises `NoController` if there is none."""
    if directory := installed_runtime(state):
        return directory
    raise NoController(
        f"no local controller is up for {state.root}",
        hint="`funker up --backend local` starts one.",
    )


def _runtime_of(state: StateDirectory, files: Mapping[str, bytes]) -> Runtime:
    version = runtime_version(files)
    # A different zmq or Python needs its own directory, but doesn't change the runtime version.
    installation_hash = hashlib.sha256(f"{zmq.__file__}\0{sys.version}".encode()).hexdigest()[:8]
    return Runtime(version, state.runtime / f"{version}-{installation_hash}")


def _copy_module(source: Path, content: bytes, target: Path) -> None:
    """Write a runtime file, and copy the installation's bytecode for it if there is any.

    Compiling all modules would delay each `funker run`.
    """
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(content)
    # Bytecode is valid only for a source file of the same size and modification time.
    os.utime(target, ns=(source.stat().st_mtime_ns,) * 2)
    with contextlib.suppress(OSError):
        (target.parent / "__pycache__").mkdir(exist_ok=True)
        shutil.copyfile(cache_from_source(str(source)), cache_from_source(str(target)))


def environment(
    runtime: Path, interpreter: str, directory: Path, environ: Mapping[str, str]
) -> dict[str, str]:
    """Return the variables of a replica. `directory` has the function's files."""
    inherited = {name: environ[name] for name in _INHERITED_VARIABLES if name in environ}
    # As in an image, programs in the function's virtual environment come first.
    # The last entry is relative, because each replica may have its own copy of the files.
    first = (Path(interpreter).parent, directory / MANAGER_PROGRAMS)
    path = os.pathsep.join([*map(str, first), inherited.get("PATH", os.defpath), PROGRAMS])
    return {
        **inherited,
        "PATH": path,
        # Only for the replica. The function's subprocesses find the runtime through `funker.pth`.
        "PYTHONPATH": str(runtime),
        "FUNKER_RUNTIME": str(runtime),
        "PYTHONUNBUFFERED": "1",
        "PYTHONNOUSERSITE": "1",
    }


def subprocess_environment(
    state: StateDirectory, interpreter: str, directory: Path
) -> dict[str, str]:
    """Return the variables of a process that uses a function's packages, but isn't a replica."""
    variables = environment(_controller_runtime(state), interpreter, directory, os.environ)
    del variables["PYTHONPATH"]
    return variables


def _zmq() -> Iterator[Path]:
    package = Path(zmq.__file__).parent
    yield package
    libraries = package.with_name("pyzmq.libs")  # in wheels for Linux
    if libraries.exists():
        yield libraries


@contextlib.contextmanager
def new_directory(parent: Path, name: str) -> Iterator[Path]:
    """Create a directory atomically: under a temporary name, renamed when the context exits."""
    temporary = Path(tempfile.mkdtemp(prefix=".new-", dir=parent))
    try:
        yield temporary
        with contextlib.suppress(FileExistsError, OSError):
            temporary.replace(parent / name)
    finally:
        if temporary.exists():
            shutil.rmtree(temporary)
