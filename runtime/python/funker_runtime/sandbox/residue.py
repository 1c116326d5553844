"""Sets up the sandbox of `isolation: process`, and reports its status (`residue` in READY).

    enforced         verified in a test process: a call can write only to its own directory
    enforced: WHERE  the same, plus the paths that all calls share
    partial: WHY     this machine lacks some feature
    off: WHY         there is no Landlock, so a call can write wherever its user can

docs/security.md lists what remains possible even with `enforced`.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import resource
import sys
import time
from collections.abc import Mapping, Sequence
from typing import NoReturn

from funker_runtime import linux
from funker_runtime.sandbox import (
    call_directories,
    capabilities,
    emptied_tmp,
    landlock,
    private_tmp,
    seccomp,
    shared_memory,
    writable_paths,
)
from funker_runtime.sandbox.call_setup import CallSetup

# pathlib would cost 5 ms of the start.
# ruff: noqa: PTH110, PTH118

#: Makes the OOM killer choose a call before the main process. The zygote and the supervisors have
#: the same score, but among equal scores the kernel kills the largest process.
OOM_SCORE_ADJ = b"500"

#: Time limit for removing the self-test's directories.
_SELF_TEST_CLEANUP_TIMEOUT_S = 5.0

#: The prctl(2) option that stops `execve` from granting privileges, such as through setuid.
_PR_SET_NO_NEW_PRIVS = 38


def restrict(
    ulimits: Mapping[str, int],
    writable: Sequence[str] = (),
    swept: Sequence[shared_memory.SweptDirectory] = (),
    *,
    keeps_directory: bool = False,
) -> CallSetup:
    """Irreversibly restrict this process, and test what the machine enforces.

    Call this in the single-threaded ancestor of all workers, once a preloaded handler has loaded.
    Calls may write to `writable`, to a container's mounts and to `swept`.
    Raises `SettingError` if a path in `writable` doesn't exist.
    """
    if not linux.LINUX:
        return CallSetup(f"off: {sys.platform} has no Landlock", None, ulimits, swept)
    shared = writable_paths.shared(writable)
    _disable_core_dumps()
    _raise_oom_score()
    ctypes.CDLL(None).prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    gaps = []
    if os.geteuid() == 0:
        # Each worker drops this one once it has mounted its /tmp.
        for_mounts = [capabilities.SYS_ADMIN] if private_tmp.is_mounted() else []
        try:
            capabilities.drop_all_except([*capabilities.RETAINED, *for_mounts])
        except OSError as error:
            gaps.append(f"root's capabilities can't be dropped ({error.strerror})")
    reason, listener = _filter_system_calls()
    if reason:
        gaps.append(reason)

    def setup(status: str, sandbox: landlock.Sandbox | None = None) -> CallSetup:
        return CallSetup(
            status, sandbox, ulimits, swept, listener, shared, keeps_directory=keeps_directory
        )

    try:
        abi = landlock.abi()
    except OSError as error:
        return setup(f"off: {_WITHOUT_LANDLOCK.get(error.errno or 0, str(error))}")
    if landlock_gaps := landlock.describe_gaps(abi):
        gaps.insert(0, f"with this kernel (Landlock {abi}) {landlock_gaps}")
    always_writable = [path for path in writable_paths.DEVICES if os.path.exists(path)]
    swept_paths = [each.path for each in swept]
    if shared_memory.DIRECTORY in swept_paths:
        always_writable.append(shared_memory.DIRECTORY)
    sandbox = landlock.Sandbox(abi, [*always_writable, *shared])
    if reason := _self_test(sandbox):
        return setup(f"off: {reason}")
    level = "partial" if gaps else "enforced"
    kept = emptied_tmp.entries() if private_tmp.DIRECTORY in swept_paths else []
    if named := sorted({*shared, *(path for path in kept if os.access(path, os.W_OK))}):
        gaps.append(f"calls share {', '.join(named)}")
    return setup(f"{level}: {'; '.join(gaps)}" if gaps else level, sandbox)


#: The reason why Landlock is unavailable, by errno.
_WITHOUT_LANDLOCK = {
    errno.ENOSYS: "this kernel has no Landlock",
    errno.EOPNOTSUPP: "Landlock isn't enabled on this machine",
    errno.EPERM: "the container's seccomp profile doesn't allow Landlock",
}


def _filter_system_calls() -> tuple[str, int]:
    """Install the seccomp filter. Return its gap or "", and its notification descriptor or -1."""
    if not seccomp.supported():
        return f"system calls can't be filtered on {os.uname().machine}", -1
    try:
        listener = seccomp.install()
    except OSError as error:
        return f"system calls can't be filtered ({error.strerror})", -1
    reason = "a call can change the scheduling of the replica's other processes"
    return (reason if listener < 0 else ""), listener


def _self_test(sandbox: landlock.Sandbox) -> str:
    """Have a sandboxed process try to write. Return why the sandbox doesn't work, or ""."""
    base = call_directories.base(os.environ)
    inside = call_directories.make(base)
    outside = call_directories.make(base)
    try:
        if (pid := os.fork()) == 0:
            _try_to_write(sandbox, inside, outside)
        _, status = os.waitpid(pid, 0)
        return _OUTCOMES.get(os.waitstatus_to_exitcode(status), "the Landlock self-test failed")
    finally:
        deadline = time.monotonic() + _SELF_TEST_CLEANUP_TIMEOUT_S
        call_directories.remove(inside, deadline)
        call_directories.remove(outside, deadline)


# The exit codes of the self-test process.
_ENFORCED = 0
_REFUSED = 1
_WROTE_OUTSIDE = 2
_DENIED_INSIDE = 3
#: The problem to report for each exit code of the self-test. Empty if there is none.
_OUTCOMES = {
    _ENFORCED: "",
    _REFUSED: "the kernel refuses to use Landlock here",
    _WROTE_OUTSIDE: "Landlock isn't enforced for the directory of temporary files",
    _DENIED_INSIDE: "Landlock allows no writing in the directory of temporary files",
}


def _try_to_write(sandbox: landlock.Sandbox, inside: str, outside: str) -> NoReturn:
    outcome = _REFUSED
    try:
        landlock.restrict(sandbox.rules(inside))
        outcome = _DENIED_INSIDE
        os.close(os.open(os.path.join(inside, "file"), os.O_CREAT | os.O_WRONLY))
        outcome = _WROTE_OUTSIDE
        os.close(os.open(os.path.join(outside, "file"), os.O_CREAT | os.O_WRONLY))
    except PermissionError:
        outcome = _ENFORCED if outcome == _WROTE_OUTSIDE else outcome
    finally:
        os._exit(outcome)


def _raise_oom_score() -> None:
    # The kernel refuses to lower the score, and some containers have a read-only /proc.
    with contextlib.suppress(OSError):
        fd = os.open("/proc/self/oom_score_adj", os.O_WRONLY)
        try:
            os.write(fd, OOM_SCORE_ADJ)
        finally:
            os.close(fd)


def _disable_core_dumps() -> None:
    # A limit of 1 rather than 0: for core dumps piped to a program, the kernel ignores a limit of 0
    # but treats 1 as disabled.
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    limit = 1 if hard != 0 else 0
    resource.setrlimit(resource.RLIMIT_CORE, (limit, limit))
