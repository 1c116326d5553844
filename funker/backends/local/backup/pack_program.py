"""`python -m funker.backends.local.backup.pack_program DIRECTORY FUNCTION...`: packs a volume.

It writes the stream to stdout, and pauses the functions' replicas with SIGSTOP.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Collection, Iterable, Iterator
from typing import IO, NoReturn

from funker.backends.local.process import ProcessFiles, descendants_of
from funker.backends.local.state import StateDirectory
from funker.backup.volumes import packing


@contextlib.contextmanager
def paused(state: StateDirectory, functions: Collection[str]) -> Iterator[None]:
    locks = [lock for name in functions for lock in state.run.glob(f"{name}.*.lock")]
    replicas = (ProcessFiles(state, lock.stem) for lock in locks)
    pending = roots = {
        pid for each in replicas if not each.has_exited() and (pid := each.stored_pids().get("pid"))
    }
    stopped: set[int] = set()
    with _watchdog() as watchdog:
        while pending:  # a stopped process starts no more children
            print(*pending, sep="\n", file=watchdog, flush=True)
            for pid in pending:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            stopped |= pending
            pending = {pid for root in roots for pid in descendants_of(root)} - stopped
        yield


@contextlib.contextmanager
def _watchdog() -> Iterator[IO[str]]:
    """Yield a pipe for the IDs of paused processes. A child resumes them, also after a kill."""
    reader, writer = os.pipe()
    if (child := os.fork()) == 0:
        os.close(writer)
        _resume_at_end(os.fdopen(reader))
    os.setpgid(child, child)  # signals for this program's group don't reach it
    os.close(reader)
    try:
        with os.fdopen(writer, "w") as pipe:
            yield pipe
    finally:
        os.waitpid(child, 0)


def _resume_at_end(pids: Iterable[str]) -> NoReturn:
    """Resume the processes and exit, once the input has ended or the time is up."""
    try:
        signal.signal(signal.SIGALRM, lambda *_: sys.exit())
        signal.setitimer(signal.ITIMER_REAL, packing.MAX_PAUSE_S)
        with contextlib.ExitStack() as resume:  # goes on after a process that has exited
            for pid in pids:
                resume.callback(os.kill, int(pid), signal.SIGCONT)
            signal.alarm(0)
    finally:
        os._exit(0)


def main(directory: str, *functions: str) -> None:
    state = StateDirectory.of(os.environ)
    try:
        packing.snapshot(directory, sys.stdout.buffer, lambda: paused(state, functions))
    except (packing.Unstable, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
