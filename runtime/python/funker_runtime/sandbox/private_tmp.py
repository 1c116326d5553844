"""Gives a local replica, and each of its calls under `preload`, a /tmp of its own.

Each is a tmpfs in a mount namespace, so it disappears with its processes. The function itself may
be in the machine's /tmp: its source, its Python or its sockets. Those entries stay visible.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Sequence

from funker_runtime import linux
from funker_runtime.sandbox import call_directories, private_mounts

# pathlib would cost 5 ms of the start.
# ruff: noqa: PTH103, PTH109, PTH112, PTH114, PTH118, PTH208

DIRECTORY = "/tmp"  # noqa: S108 - fixed by AWS Lambda

_is_mounted = False
#: The targets of the replica's volumes.
_volumes: list[str] = []


def is_mounted() -> bool:
    """Return whether `mount_for_replica` has succeeded in this process or an ancestor."""
    return _is_mounted


def is_possible() -> bool:
    """Return whether this machine allows the mounts."""
    if not linux.LINUX:
        return False
    # A partial failure couldn't be undone, so try it in a child process.
    if (pid := os.fork()) == 0:
        try:
            private_mounts.replace(DIRECTORY, _entries_in_use())
            mount_for_call(())
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitpid(pid, 0)[1] == 0


def mount_for_replica(volumes: Iterable[str]) -> None:
    """Replace /tmp if that is possible. The process must be single-threaded. Raises `OSError`."""
    global _is_mounted
    if is_possible():
        private_mounts.replace(DIRECTORY, _entries_in_use())
        _is_mounted = True
        _volumes.extend(filter(os.path.isdir, volumes))


def mount_for_slot(writable: Sequence[str]) -> None:
    """Replace /tmp for good. Its entries that stay are read-only, except `writable`."""
    private_mounts.replace(DIRECTORY, _within(writable), read_only=_entries_in_use())
    os.chdir(os.getcwd())  # otherwise the cwd would remain the writable directory under the mount


def _within(paths: Iterable[str]) -> list[str]:
    return [path for path in map(os.path.realpath, paths) if path.startswith(f"{DIRECTORY}/")]


def mount_for_call(writable: Sequence[str]) -> None:
    """Replace the replica's /tmp, whose files stay readable. Raises `OSError`.

    Landlock allows writing everywhere below the new /tmp, so those files are mounted read-only,
    except `writable` and volumes. Directories without files, which an import has prepared, are
    created anew.
    """
    kept = []
    empty_directories = []
    for name in os.listdir(DIRECTORY):
        if name.startswith(call_directories.PREFIX):  # another call's, if TMPDIR is /tmp
            continue
        path = os.path.join(DIRECTORY, name)
        is_directory = os.path.isdir(path) and not os.path.islink(path)
        if is_directory and not any(files for _, _, files in os.walk(path)):
            empty_directories += [directory for directory, _, _ in os.walk(path)]
        else:
            kept.append(path)
    private_mounts.replace(DIRECTORY, _within([*writable, *_volumes]), read_only=kept)
    for directory in empty_directories:
        os.makedirs(directory, exist_ok=True)


def _entries_in_use() -> list[str]:
    """Return the entries of /tmp that this process runs from, or that its variables name."""
    paths = [os.getcwd(), sys.executable, *sys.path]
    names = _entry_names([*paths, *map(os.path.realpath, paths), *os.environ.values()])
    entries = (os.path.join(DIRECTORY, name) for name in sorted(names))
    return [entry for entry in entries if os.path.lexists(entry)]


def _entry_names(texts: Iterable[str]) -> set[str]:
    """Return the names after `/tmp/` in paths, lists of paths, URLs and command lines."""
    patterns = (r"(?<![\w.])/tmp/([^/]+)", r"(?<![\w.])/tmp/([^/:,;?&\s\"']+)")
    names = {name for text in texts for pattern in patterns for name in re.findall(pattern, text)}
    return names - {".", ".."}
