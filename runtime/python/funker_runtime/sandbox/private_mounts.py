"""Mounts in a private mount namespace, visible only to a process and its children.

Root can create them. On some machines other users can too, inside a user namespace, where other
users' files appear to belong to `nobody`.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
from collections.abc import Iterator

from funker_runtime.sandbox import capabilities

#: The unshare(2) flag for a new mount namespace.
_CLONE_NEWNS = 0x20000
#: The unshare(2) flag for a new user namespace.
_CLONE_NEWUSER = 0x10000000
#: This and the flags below are the MS_* flags of mount(2).
_RDONLY = 1
_NOSUID = 2
_NODEV = 4
_NOEXEC = 8
_REMOUNT = 0x20
_BIND = 0x1000
_REC = 0x4000
_SLAVE = 0x80000


def mount_tmpfs(directory: str) -> bool:
    """Mount an empty tmpfs on `directory`. Return False on failure."""
    with _namespace() as libc:
        flags = _NOSUID | _NODEV | _NOEXEC
        return libc is not None and not libc.mount(
            b"shm", os.fsencode(directory), b"tmpfs", flags, b"mode=1777"
        )


def read_only(directory: str) -> bool:
    """Make the working directory read-only, even for root. Return False on failure."""
    with _namespace() as libc:
        name = os.fsencode(directory)
        if (
            libc is None
            or libc.mount(name, name, None, _BIND | _REC, None)
            or libc.mount(None, name, None, _REMOUNT | _BIND | _RDONLY, None)
        ):
            return False
        os.chdir(directory)  # otherwise the cwd would remain the writable directory under the mount
        return True


@contextlib.contextmanager
def _namespace() -> Iterator[ctypes.CDLL | None]:
    """Enter a new mount namespace and yield the C library, or None if mounts are forbidden."""
    libc = ctypes.CDLL(None, use_errno=True)
    user = os.geteuid()
    group = os.getegid()
    if libc.unshare(_CLONE_NEWNS | (_CLONE_NEWUSER if user else 0)) != 0:
        yield None
        return
    try:
        if user:
            maps = {"uid_map": f"{user} {user} 1", "gid_map": f"{group} {group} 1"}
            for name, text in {"setgroups": "deny", **maps}.items():
                with open(f"/proc/self/{name}", "w") as file:
                    file.write(text)
        # Keep mounts made here from propagating to the host.
        is_private = libc.mount(None, b"/", None, _REC | _SLAVE, None) == 0
    except OSError:
        is_private = False
    try:
        yield libc if is_private else None
    finally:
        if user:
            with contextlib.suppress(OSError):
                capabilities.drop_all_except(())
