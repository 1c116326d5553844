"""Linux system calls that only some builds of Python wrap.

Python wraps a call only if the machine that compiled it had the call. The builds of conda-forge,
and some of uv, are compiled for old systems, so these calls go through ctypes there.
"""

from __future__ import annotations

import functools
import os
import signal
from typing import Any

# These numbers are the same on all architectures, except Alpha and MIPS.
_SYS_PIDFD_SEND_SIGNAL = 424
_SYS_PIDFD_OPEN = 434
_MFD_CLOEXEC = 1


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to the process. Raises `OSError`."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _syscall(_SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signum: int) -> None:
    """Send a signal to the process that `pidfd` refers to. Raises `OSError`."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, signum)
    else:
        _syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, signum, 0, 0)


def memfd_create(name: str) -> int:
    """Return the descriptor of an empty anonymous file in memory. Raises `OSError`."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    # This call's number differs between architectures. glibc has the function since 2.27.
    return _checked(c_library().memfd_create(name.encode(), _MFD_CLOEXEC))


@functools.cache
def c_library() -> Any:
    import ctypes  # takes 10 ms, and most processes never need it

    return ctypes.CDLL(None, use_errno=True)


def _syscall(*arguments: int) -> int:
    import ctypes

    return _checked(c_library().syscall(*map(ctypes.c_long, arguments)))


def _checked(result: int) -> int:
    import ctypes

    if result < 0:
        errno = ctypes.get_errno()
        raise OSError(errno, os.strerror(errno))
    return result
