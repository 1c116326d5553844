"""Copies this Python and the replica's runtime into a self-contained directory.

Runs in a runtime image: `python3 relocatable_python.py /opt/funker`. The directory works in any
image of the same architecture, even one with a different C library, a different Python, or no
Python.

    ld.so           the dynamic loader, run as `ld.so --library-path lib bin/python3`
    lib/*.so*       shared libraries
    bin/python3     the interpreter, which finds its modules relative to itself
    lib/python3.X/  the standard library and the runtime's packages
"""

from __future__ import annotations

import importlib.util
import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

#: The Python packages that are copied in addition to the standard library.
PACKAGES = ("zmq", "funker", "funker_runtime")
#: Unneeded parts of the standard library. Most would pull in more shared libraries.
EXCLUDED = (
    "site-packages", "dist-packages", "config-*", "test", "tests", "ensurepip", "idlelib",
    "lib2to3", "pydoc_data", "tkinter", "turtledemo", "_curses*", "_dbm*", "_gdbm*", "_sqlite3*",
    "_ssl*", "_hashlib*", "_test*", "_tkinter*", "nis*", "readline*",
)  # fmt: skip


def main(target: Path) -> None:
    stdlib = Path(sysconfig.get_path("stdlib"))
    modules = target / "lib" / stdlib.name
    shutil.copytree(stdlib, modules, ignore=shutil.ignore_patterns(*EXCLUDED))
    # Binaries may find their libraries relative to themselves, as conda's do, so `ldd` needs the
    # originals.
    binaries = [stdlib / copy.relative_to(modules) for copy in modules.rglob("*.so*")]
    for package in PACKAGES:
        spec = importlib.util.find_spec(package)
        assert spec is not None
        assert spec.submodule_search_locations
        source = Path(spec.submodule_search_locations[0])
        for directory in (source, source.with_name(f"py{package}.libs")):  # a wheel's bundled libs
            if directory.exists():
                shutil.copytree(directory, modules / directory.name)
                binaries += directory.rglob("*.so*")
    python = target / "bin" / "python3"
    python.parent.mkdir()
    interpreter = Path(sys.executable).resolve()
    shutil.copy(interpreter, python)
    for library in {*libraries(interpreter)}.union(*map(libraries, binaries)):
        is_loader = library.name.startswith("ld-")
        shutil.copy(library, target / "ld.so" if is_loader else target / "lib" / library.name)


def libraries(file: Path) -> Iterator[Path]:
    """Yield the shared libraries that a file links to, including the dynamic loader."""
    output = subprocess.run(["ldd", file], stdout=subprocess.PIPE, text=True, check=True).stdout
    for path in re.findall(r"(/\S+) \(0x", output):
        yield Path(path)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
