"""Per-call setup: a directory, TMPDIR, HOME, stdin, resource limits and a fresh random seed.

The supervisor calls `take` before each fork and `release` after the call. The worker calls `enter`.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping, Sequence

from funker_runtime import rlimits
from funker_runtime.sandbox import (
    call_directories,
    capabilities,
    landlock,
    private_tmp,
    random_numbers,
    shared_memory,
)

#: Time limit for cleaning up what a previous supervisor left in /dev/shm and /tmp.
_SWEEP_TIMEOUT_S = 5.0


class CallSetup:
    """`residue` is the sandbox status, and `listener` the descriptor for `process_priorities`.

    `shared` are the paths that all calls may write to, and `swept` those that they share until
    the cleanup. If /tmp is one of the latter, calls get no directories within it. With
    `keeps_directory`, a call starts in the working directory instead of its own.
    """

    def __init__(
        self,
        residue: str,
        sandbox: landlock.Sandbox | None,
        ulimits: Mapping[str, int],
        swept: Sequence[shared_memory.SweptDirectory] = (),
        listener: int = -1,
        shared: Sequence[str] = (),
        *,
        keeps_directory: bool = False,
    ) -> None:
        self.listener = listener
        self.residue = residue
        self._sandbox = sandbox
        self._limits = ulimits
        self.swept = swept
        self._shared = shared
        self._mounts_tmp = private_tmp.is_mounted()
        # Read TMPDIR before `take` changes it.
        base = call_directories.base(os.environ)
        self._directories = call_directories.Directories(base)
        self._tmp = [each.path for each in swept if each.path == private_tmp.DIRECTORY]
        self._uses_tmp = base in self._tmp
        self._keeps_directory = keeps_directory
        self._variables: Sequence[str] = ("TMPDIR", "HOME", "PWD")
        if keeps_directory:  # another home may have files that the handler reads
            self._variables = ("TMPDIR", "HOME") if os.getenv("HOME") == base else ("TMPDIR",)
        # The Landlock ruleset of each existing directory.
        self._rules: dict[str, int] = {}
        # The directory that `take` returned last.
        self._directory = ""
        self._reseed_functions = random_numbers.reseed_functions()

    def bind_slot(self, slot: int) -> None:
        for swept in self.swept:
            swept.bind_slot(slot)
            swept.clear(time.monotonic() + _SWEEP_TIMEOUT_S)

    def take(self) -> str:
        """Return an empty directory, and prepare the next worker's environment.

        This runs in the supervisor, because a forked worker would copy each page that it touches.
        Raises `OSError`.
        """
        directory = private_tmp.DIRECTORY if self._uses_tmp else self._directories.take()
        self._directory = directory
        if not self._keeps_directory:
            os.chdir(directory)
        for name in self._variables:
            os.environ[name] = directory
        if "tempfile" in sys.modules:
            sys.modules["tempfile"].__dict__["tempdir"] = None  # forget the cached directory
        # Reopen stdin for each worker, because processes share the flags of an inherited
        # descriptor.
        stdin = os.open(os.devnull, os.O_RDONLY)
        os.dup2(stdin, 0)
        os.close(stdin)
        if self._sandbox is not None and directory not in self._rules:
            self._rules[directory] = self._sandbox.rules(directory, *self._tmp)
        return directory

    def enter(self) -> None:
        """Irreversibly restrict this process, so that only the latest directory stays writable.

        The process must be single-threaded. Raises `OSError`.
        """
        if self._mounts_tmp:
            self._mount_tmp()
        if self._limits:
            rlimits.apply(self._limits)
        if self._rules:
            landlock.restrict(self._rules[self._directory])
            for rules in self._rules.values():
                os.close(rules)
        if no_internet := sys.modules.get("funker_runtime.sandbox.no_internet"):
            no_internet.hide_key()
        for seed in self._reseed_functions:
            seed()

    def _mount_tmp(self) -> None:
        """Give this worker its own /tmp, and add that to its Landlock ruleset."""
        private_tmp.mount_for_call([self._directory, *self._shared])
        capabilities.drop_all_except(capabilities.RETAINED)
        if self._sandbox is not None:
            os.close(self._rules[self._directory])
            rules = self._sandbox.rules(self._directory, private_tmp.DIRECTORY)
            self._rules[self._directory] = rules
        os.chdir(self._directory)  # files can't be renamed between the old mount and the new one

    def release(self, directory: str, deadline: float) -> bool:
        """Recycle or remove a directory after its call. Return False on failure.

        Stops at `deadline` (time.monotonic()).
        """
        if self._uses_tmp:
            return True
        is_clean = self._directories.release(directory, deadline)
        if directory not in self._directories and directory in self._rules:
            os.close(self._rules.pop(directory))
        return is_clean

    def reset_directory(self, directory: str) -> bool:
        """Undo the last call's changes to the next call's directory. Return False on failure."""
        return self._uses_tmp or self._directories.reset(directory)

    def close(self, deadline: float) -> None:
        self._directories.close(deadline)
