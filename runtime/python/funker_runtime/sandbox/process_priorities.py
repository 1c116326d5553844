"""Lets a call change the priority, CPU affinity and limits of its own processes only.

A seccomp filter sees only numbers. When ZeroMQ, OpenMP or a database driver configures a thread,
the C library passes the thread's id, which the filter can't tell from another process's pid. The
filter therefore defers to the main process with a user-space notification (seccomp_unotify(2)), and
the kernel suspends the system call until the response.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct

from funker_runtime.sandbox.seccomp import PID_IN_SECOND_ARGUMENT

#: struct seccomp_notif: id, thread and flags, then the system call's number, architecture, address
#: and six arguments.
_NOTIFICATION = struct.Struct("=QII iIQ6Q")
#: struct seccomp_notif_resp: the notification's id, the return value, the error and flags.
_RESPONSE = struct.Struct("=QqiI")
#: SECCOMP_IOCTL_NOTIF_RECV: receive the notification of an intercepted system call.
_IOCTL_NOTIF_RECV = 0xC0502100
#: SECCOMP_IOCTL_NOTIF_SEND: send the response to a notification.
_IOCTL_NOTIF_SEND = 0xC0182101
#: SECCOMP_USER_NOTIF_FLAG_CONTINUE: let the kernel execute the system call.
_CONTINUE = 1


def handle_notification(listener: int) -> None:
    """Allow or deny one system call that is pending on the descriptor from `seccomp.install`."""
    notification = bytearray(_NOTIFICATION.size)
    try:
        fcntl.ioctl(listener, _IOCTL_NOTIF_RECV, notification)
        id, caller_pid, _, number, _, _, *arguments = _NOTIFICATION.unpack(notification)
        pid_index = 1 if number in PID_IN_SECOND_ARGUMENT else 0
        process = arguments[pid_index] & 0xFFFFFFFF
        error = 0 if _same_session(caller_pid, process) else -errno.EPERM
        response = _RESPONSE.pack(id, 0, error, 0 if error else _CONTINUE)
        fcntl.ioctl(listener, _IOCTL_NOTIF_SEND, response)
    except FileNotFoundError:
        pass  # the calling process has died


def _same_session(caller_pid: int, target_pid: int) -> bool:
    """Return whether two processes share a session, as the processes of one call do."""
    try:
        return os.getsid(target_pid) == os.getsid(caller_pid)
    except (ProcessLookupError, OverflowError):
        return True  # the process is gone, which the kernel will report
