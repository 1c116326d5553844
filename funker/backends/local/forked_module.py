"""Runs a module as `__main__` in a fork of the agent.

A new Python process needs at least a third of a second of CPU time, nearly all of it for imports. A
fork imports only the modules that the agent hasn't loaded.

When the agent exits or is killed, the child gets SIGTERM, and SIGKILL after a grace period.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import multiprocessing
import os
import runpy
import signal
import stat
import sys
import threading
import time
from collections.abc import Collection, Mapping
from multiprocessing.context import ForkProcess
from pathlib import Path
from typing import Any

#: Time from SIGTERM to SIGKILL. A router exits within half a second, or a few seconds on a busy
#: machine. Killing a router leaves a gap in the call history.
GRACE_PERIOD_S = 10.0

#: The signals that the agent handles, with the default handlers to restore in the child.
_DEFAULT_SIGNAL_HANDLERS: Mapping[signal.Signals, Any] = {
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGINT: signal.default_int_handler,
    signal.SIGCHLD: signal.SIG_DFL,
}


def start(
    module: str, *, environment: Mapping[str, str], descriptors: Collection[int]
) -> ForkProcess:
    """Run `module` with this environment. The child inherits only `descriptors` and stdio.

    Forking is safe: the agent's only other thread removes files, and holds no lock that the child
    needs. Raises `OSError`.
    """
    open_before = _open_files()
    agent_files = {fd: file for fd, file in open_before.items() if fd > 2 and fd not in descriptors}
    process = multiprocessing.get_context("fork").Process(
        target=_run, args=[module, environment, agent_files], name=module, daemon=True
    )
    # Block signals: the child starts with the agent's handlers, which would wake the agent.
    signal.pthread_sigmask(signal.SIG_BLOCK, _DEFAULT_SIGNAL_HANDLERS)
    try:
        process.start()
    except OSError:  # multiprocessing leaves its pipes open
        for descriptor, file in _open_files().items():
            if descriptor not in open_before and stat.S_ISFIFO(file.st_mode):
                os.close(descriptor)
        raise
    finally:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _DEFAULT_SIGNAL_HANDLERS)
    return process


def _open_files() -> dict[int, os.stat_result]:
    files = {}
    for entry in Path("/dev/fd").iterdir():
        with contextlib.suppress(OSError):  # the listing's own descriptor
            files[int(entry.name)] = os.fstat(int(entry.name))
    return files


def _run(
    module: str, environment: Mapping[str, str], agent_files: Mapping[int, os.stat_result]
) -> None:
    """The child's entry point. Closes `agent_files`, such as the agent's locks and pipes."""
    # Never garbage-collect inherited objects: a file object could close a reused descriptor.
    gc.freeze()
    for descriptor, file in agent_files.items():
        # The descriptor number may have been reused for another file.
        with contextlib.suppress(OSError):
            if os.path.samestat(os.fstat(descriptor), file):
                os.close(descriptor)
    os.setsid()
    signal.set_wakeup_fd(-1)
    for signum, handler in _DEFAULT_SIGNAL_HANDLERS.items():
        signal.signal(signum, handler)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _DEFAULT_SIGNAL_HANDLERS)
    logging.getLogger("funker").handlers.clear()
    os.environ.clear()
    os.environ.update(environment)
    _set_command_line("python3", "-m", module)
    threading.Thread(target=_exit_with_agent, daemon=True).start()
    sys.argv = [module]
    runpy.run_module(module, run_name="__main__", alter_sys=True)


def _set_command_line(*words: str) -> None:
    """Set the process title that `ps` shows, which would otherwise be the agent's."""
    line = b"".join(os.fsencode(word) + b"\0" for word in words)
    with contextlib.suppress(OSError), open("/proc/self/stat") as fields:
        # Skip the process name, which may contain spaces. Read `arg_start` and `arg_end`.
        start, end = map(int, fields.read().rpartition(")")[2].split()[45:47])
        with open("/proc/self/mem", "wb") as memory:
            memory.seek(start)
            memory.write(line[: end - start].ljust(end - start, b"\0"))


def _exit_with_agent() -> None:
    agent = multiprocessing.parent_process()
    assert agent is not None
    agent.join()
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(GRACE_PERIOD_S)
    os.kill(os.getpid(), signal.SIGKILL)
