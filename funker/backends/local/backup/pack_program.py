"""`python -m funker.backends.local.backup.pack_program DIRECTORY FUNCTION...`: packs a volume.

It writes the stream to stdout, and pauses the functions' replicas with SIGSTOP. It runs in its own
session, so that it outlives a backup that is killed, and resumes them.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

from funker.backends.local.process import ProcessFiles
from funker.backends.local.state import StateDirectory
from funker.backup.volumes import packing


@contextlib.contextmanager
def paused(state: StateDirectory, functions: Collection[str]) -> Iterator[None]:
    locks = [lock for name in functions for lock in state.run.glob(f"{name}.*.lock")]
    replicas = (ProcessFiles(state, lock.stem) for lock in locks)
    pending = {
        pid for each in replicas if not each.has_exited() and (pid := each.stored_pids().get("pid"))
    }
    stopped: set[int] = set()
    with contextlib.ExitStack() as resume:
        while pending:  # a stopped process starts no more children
            for pid in pending:
                resume.callback(_signal, pid, signal.SIGCONT)
                _signal(pid, signal.SIGSTOP)
            stopped |= pending
            pending = {pid for pid, parent in _parents() if parent in stopped} - stopped
        yield


def _parents() -> Iterator[tuple[int, int]]:
    """Yield each process's ID with that of its parent."""
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # it has exited
            yield int(file.parent.name), int(file.read_bytes().rpartition(b") ")[2].split()[1])


def _signal(pid: int, signum: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signum)


def main(directory: str, *functions: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    state = StateDirectory.of(os.environ)
    try:
        packing.snapshot(directory, sys.stdout.buffer, lambda: paused(state, functions))
    except (packing.Unstable, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
