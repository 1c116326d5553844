"""Gives each call's process a directory, TMPDIR, HOME, stdin, limits and random numbers.

The supervisor calls `take` before each fork and `give_back` after the call. The worker calls
`enter`.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping

from funker_runtime import rlimits
from funker_runtime.sandbox import call_directories, landlock, random_numbers, shared_memory

#: Seconds to clean /dev/shm up after an earlier supervisor.
_CLEAR_S = 5.0


class CallSetup:
    """`residue` says what the sandbox enforces, and `listener` is for `process_priorities`."""

    def __init__(
        self,
        residue: str,
        sandbox: landlock.Sandbox | None,
        ulimits: Mapping[str, int],
        memory: shared_memory.SharedMemory | None,
        listener: int = -1,
    ) -> None:
        self.listener = listener
        self.residue = residue
        self._sandbox = sandbox
        self._limits = ulimits
        self._memory = memory
        # Before `take` changes TMPDIR.
        self._directories = call_directories.Directories(call_directories.base(os.environ))
        # The Landlock rules of each existing directory, and the last taken directory.
        self._rules: dict[str, int] = {}
        self._directory = ""
        self._seeding = random_numbers.seeding()

    def serve(self, slot: int) -> None:
        if self._memory is not None:
            self._memory.serve(slot)
            self._memory.clear(time.monotonic() + _CLEAR_S)

    def take(self) -> str:
        """Return an empty directory, and prepare the next worker's environment.

        Here and not in the worker: after a fork, each newly touched page of memory is copied.
        Raises `OSError`.
        """
        self._directory = directory = self._directories.take()
        os.chdir(directory)
        for name in ("TMPDIR", "HOME", "PWD"):
            os.environ[name] = directory
        if "tempfile" in sys.modules:
            sys.modules["tempfile"].__dict__["tempdir"] = None  # forget the cached directory
        # Open stdin anew for each worker: processes share the flags of an inherited descriptor.
        stdin = os.open(os.devnull, os.O_RDONLY)
        os.dup2(stdin, 0)
        os.close(stdin)
        if self._sandbox is not None and directory not in self._rules:
            self._rules[directory] = self._sandbox.rules(directory)
        return directory

    def enter(self) -> None:
        """Restrict this process for good: only the last taken directory stays writable.

        Call this with one thread. Raises `OSError`.
        """
        if self._limits:
            rlimits.impose(self._limits)
        if self._rules:
            landlock.restrict(self._rules[self._directory])
            for rules in self._rules.values():
                os.close(rules)
        if no_internet := sys.modules.get("funker_runtime.sandbox.no_internet"):
            no_internet.hide_key()
        for seed in self._seeding:
            seed()

    def clear_memory(self, until: float) -> bool:
        """Remove files of the slot's last call from /dev/shm. Return False on failure."""
        return self._memory is None or self._memory.clear(until)

    def give_back(self, directory: str, until: float) -> bool:
        """Empty a directory after the call. Return False on failure.

        Tries until `until` (time.monotonic()).
        """
        gone = self._directories.give_back(directory, until)
        if directory not in self._directories and directory in self._rules:
            os.close(self._rules.pop(directory))
        return gone

    def renew(self, directory: str) -> bool:
        """Undo changes of the last call to the next call's directory. Return False on failure."""
        return self._directories.renew(directory)

    def close(self, until: float) -> None:
        self._directories.close(until)
