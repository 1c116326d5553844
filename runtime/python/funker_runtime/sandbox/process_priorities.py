"""Lets a call change priority, CPUs and limits of its own processes only.

A filter for system calls sees only numbers. When ZeroMQ, OpenMP or a database driver sets up
threads, the C library names the thread, and the filter can't tell that number from another
process's. So the kernel asks the owner of the filter's descriptor (seccomp_unotify(2)), and holds
the system call until the answer.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct

from funker_runtime.sandbox.seccomp import PROCESS_SECOND

#: The question: id, thread, flags; number, architecture and address of the system call, and six
#: arguments.
_QUESTION = struct.Struct("=QII iIQ6Q")
#: The answer: the question's id, the system call's value and error, flags.
_ANSWER = struct.Struct("=QqiI")
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
#: Carry the system call out.
_CONTINUE = 1


def judge(listener: int) -> None:
    """Answer one question on the descriptor from `seccomp.install`."""
    question = bytearray(_QUESTION.size)
    try:
        fcntl.ioctl(listener, _RECEIVE, question)
        id, asker, _, number, _, _, *arguments = _QUESTION.unpack(question)
        process = arguments[number in PROCESS_SECOND] & 0xFFFFFFFF
        error = 0 if _is_own(asker, process) else -errno.EPERM
        answer = _ANSWER.pack(id, 0, error, 0 if error else _CONTINUE)
        fcntl.ioctl(listener, _SEND, answer)
    except FileNotFoundError:
        pass  # the asking process is dead


def _is_own(asker: int, other: int) -> bool:
    """Return whether two processes share a session, as the processes of one call do."""
    try:
        return os.getsid(other) == os.getsid(asker)
    except (ProcessLookupError, OverflowError):
        return True  # the process is gone, as the kernel will report
