"""`python -m funker.backends.local.backup.pack_program DIRECTORY FUNCTION...`: packs a volume.

It writes the stream to stdout, and pauses the functions' replicas with SIGSTOP.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Collection, Iterator

from funker.backends.local.process import ProcessFiles, descendants_of
from funker.backends.local.state import StateDirectory
from funker.backup.volumes import packing

#: Resumes the processes that it reads from stdin, once that ends or the time is up.
_WATCHDOG = f"""
import contextlib, os, signal, sys
signal.signal(signal.SIGALRM, lambda *_: sys.exit())
signal.setitimer(signal.ITIMER_REAL, {packing.MAX_PAUSE_S})
with contextlib.ExitStack() as resume:
    for line in sys.stdin:
        resume.callback(os.kill, int(line), signal.SIGCONT)
    signal.alarm(0)
"""


@contextlib.contextmanager
def paused(state: StateDirectory, functions: Collection[str]) -> Iterator[None]:
    locks = [lock for name in functions for lock in state.run.glob(f"{name}.*.lock")]
    replicas = (ProcessFiles(state, lock.stem) for lock in locks)
    pending = roots = {
        pid for each in replicas if not each.has_exited() and (pid := each.stored_pids().get("pid"))
    }
    stopped: set[int] = set()
    with subprocess.Popen(
        [sys.executable, "-IS", "-c", _WATCHDOG],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,  # a process may have exited
        start_new_session=True,
        text=True,
    ) as watchdog:
        while pending:  # a stopped process starts no more children
            print(*pending, sep="\n", file=watchdog.stdin, flush=True)
            for pid in pending:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            stopped |= pending
            pending = {pid for root in roots for pid in descendants_of(root)} - stopped
        yield


def main(directory: str, *functions: str) -> None:
    state = StateDirectory.of(os.environ)
    try:
        packing.snapshot(directory, sys.stdout.buffer, lambda: paused(state, functions))
    except (packing.Unstable, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
