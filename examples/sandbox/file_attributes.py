"""Lets the code change modes and times only in its working directory.

Landlock doesn't cover chmod(2) and utimensat(2), and seccomp can't see their paths. So seccomp
denies them everywhere, and Python's functions send a descriptor of the file to the supervisor,
which checks where the file is, and makes the change.
"""

import contextlib
import errno
import json
import os
import socket
import stat
import threading
from pathlib import Path
from typing import Any

_MESSAGE_BYTES = 1024
_File = int | str | bytes | os.PathLike[str]


def redirect_to(supervisor: socket.socket) -> None:
    """Replace `os.chmod`, `os.fchmod` and `os.utime`. Runs in the child."""
    lock = threading.Lock()

    def request(path: _File, dir_fd: int | None, change: dict[str, Any], *, follow: bool) -> None:
        flags = os.O_PATH if follow else os.O_PATH | os.O_NOFOLLOW
        file = os.dup(path) if isinstance(path, int) else os.open(path, flags, dir_fd=dir_fd)
        try:
            with lock:
                socket.send_fds(supervisor, [json.dumps(change).encode()], [file])
                error = int(supervisor.recv(_MESSAGE_BYTES))
        finally:
            os.close(file)
        if error:
            raise OSError(error, os.strerror(error), path)

    def chmod(
        path: _File, mode: int, *, dir_fd: int | None = None, follow_symlinks: bool = True
    ) -> None:
        request(path, dir_fd, {"mode": mode}, follow=follow_symlinks)

    def utime(
        path: _File,
        times: tuple[float, float] | None = None,
        *,
        ns: tuple[int, int] | None = None,
        dir_fd: int | None = None,
        follow_symlinks: bool = True,
    ) -> None:
        change = {"ns": ns} if ns else {"times": times}
        request(path, dir_fd, change, follow=follow_symlinks)

    vars(os).update(chmod=chmod, fchmod=chmod, utime=utime)


def serve(child: socket.socket, directory: Path) -> bool:
    """Handle one request. Return False if the child has closed its end. Runs in the supervisor."""
    try:
        message, files, _, _ = socket.recv_fds(child, _MESSAGE_BYTES, 1)
    except OSError:
        return False
    try:
        (file,) = files
        _change(file, json.loads(message), directory)
        error = 0
    except OSError as failure:
        error = failure.errno or errno.EINVAL
    except ValueError, TypeError, LookupError, OverflowError, RecursionError:
        error = errno.EINVAL
    finally:
        for file in files:
            os.close(file)
    with contextlib.suppress(OSError):  # a child that doesn't read must not block the supervisor
        child.send(b"%d" % error, socket.MSG_DONTWAIT)
    return bool(message)


def _change(file: int, change: dict[str, Any], directory: Path) -> None:
    # This path leads to the open file itself, even if the child renames files meanwhile.
    path = Path(f"/proc/self/fd/{file}")
    if not path.readlink().is_relative_to(directory):
        raise PermissionError(errno.EACCES, "outside the working directory")
    if stat.S_ISLNK(os.fstat(file).st_mode):
        raise OSError(errno.ENOTSUP, "a symbolic link")
    if "mode" in change:
        path.chmod(change["mode"] & 0o777)
    elif "ns" in change:
        os.utime(path, ns=tuple(change["ns"]))
    else:
        os.utime(path, change["times"] and tuple(change["times"]))
