"""System calls that Python doesn't wrap, and Linux features with fallbacks for other systems.

The rest of the runtime is plain POSIX.
"""

from __future__ import annotations

import contextlib
import functools
import os
import signal
import socket
import struct
import sys
import time
from collections.abc import Callable

from funker.util import linux_calls

_INT_SIZE = struct.calcsize("i")

#: Tests set this to False to exercise the fallbacks.
LINUX = sys.platform == "linux"
#: The calling thread's scheduler statistics. Some kernels and sandboxes don't have the file.
SCHEDSTAT_PATH = "/proc/thread-self/schedstat"


def anonymous_file(data: bytes) -> int:
    """Return the descriptor of an anonymous in-memory file that contains `data`.

    Large bodies pass between the main process and a worker this way. Sending 64 MiB through a pipe
    takes more than twice as long, because both sides must wake up for every 64 KiB.
    """
    if LINUX:
        fd = linux_calls.memfd_create("funker-body")
    else:
        import tempfile  # adds 4 ms to a replica's startup

        fd, path = tempfile.mkstemp(prefix="funker-body-")
        os.unlink(path)  # noqa: PTH108 - pathlib adds 5 ms to startup
    view = memoryview(data)
    while view:  # write() takes at most 2 GiB at once
        view = view[os.write(fd, view) :]
    return fd


def read_file(fd: int, limit: int | None = None) -> bytes:
    """Read an anonymous file, up to `limit` bytes if given, and close it."""
    try:
        size = os.fstat(fd).st_size
        if limit is not None:
            size = min(size, limit)
        chunks = []
        offset = 0
        while offset < size and (chunk := os.pread(fd, size - offset, offset)):
            chunks.append(chunk)
            offset += len(chunk)
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)
    finally:
        os.close(fd)


def receive(link: socket.socket, size: int, *, fds: int, flags: int = 0) -> tuple[bytes, list[int]]:
    """Receive a message of at most `size` bytes, and at most `fds` descriptors.

    Replaces `socket.recv_fds`, which ignores `flags` in Python 3.11.
    """
    data, ancillary, _, _ = link.recvmsg(size, socket.CMSG_LEN(fds * _INT_SIZE), flags)
    for level, kind, packed in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            count = len(packed) // _INT_SIZE
            return data, list(struct.unpack(f"{count}i", packed[: count * _INT_SIZE]))
    return data, []


def message_pair() -> tuple[socket.socket, socket.socket]:
    kind = socket.SOCK_SEQPACKET if LINUX else socket.SOCK_DGRAM
    return socket.socketpair(socket.AF_UNIX, kind)


def die_with_parent(parent: int, grandparent: int) -> None:
    """Have the kernel kill this process when its parent dies.

    Skipped, which saves importing ctypes, if PID 1 exits with the parent: the kernel kills all
    processes in a PID namespace when its init process exits.
    """
    if not LINUX or parent == 1 or (grandparent == 1 and _init_exits_with_child()):
        return
    signal_on_parent_death(parent, signal.SIGKILL)


def namespace_ends_with(pid: int) -> bool:
    """Return whether the exit of process `pid` kills every process in this PID namespace."""
    return pid == 1 or (parent(pid) == 1 and _init_exits_with_child())


def parent(pid: int) -> int:
    """Return the pid of a process's parent. Raises `OSError` if the process is gone."""
    with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
        # The command name, in parentheses, may contain any character.
        return int(file.readall().rpartition(b")")[2].split()[1])


def signal_on_parent_death(parent: int, signum: int) -> None:
    """Have the kernel send this process a signal when its parent dies. Linux only."""
    prepare_death_signal(signum)()
    if os.getppid() != parent:  # the parent died before prctl took effect
        os._exit(1)


def prepare_death_signal(signum: int) -> Callable[[], int]:
    """Return a function that sets the calling process's parent-death signal."""
    pr_set_pdeathsig = 1
    return prepare_c_call("prctl", pr_set_pdeathsig, signum)


def become_subreaper() -> None:
    """Become a child subreaper, so that orphaned descendants are reparented to this process."""
    if LINUX:
        pr_set_child_subreaper = 36
        prepare_c_call("prctl", pr_set_child_subreaper, 1)()


def prepare_c_call(name: str, *arguments: int) -> Callable[[], int]:
    """Bind a C function to its arguments, for a process that is forked later to call.

    Looking up the function and converting the arguments after the fork would copy 30 more pages of
    memory.
    """
    import ctypes  # most replicas never need it

    return functools.partial(getattr(linux_calls.c_library(), name), *map(ctypes.c_long, arguments))


def _init_exits_with_child() -> bool:
    with contextlib.suppress(OSError), open("/proc/1/comm") as file:
        return file.read().strip() in ("tini", "docker-init")
    return False


def cpu_seconds(pid: int) -> float:
    """Return the CPU seconds of a running or not yet reaped process, or 0 if unknown."""
    try:
        return time.clock_gettime((~pid << 3) | 2)  # like the C library's `clock_getcpuclockid`
    except OSError:
        return 0.0


def peak_memory(pid: int) -> int:
    """Return the peak RSS of a running process in bytes, or 0 if unknown."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/status", "rb", buffering=0) as file:
        if after_label := file.readall().partition(b"VmHWM:")[2]:
            return int(after_label.split(None, 1)[0]) * 1024
    return 0


def waited_us(pid: int) -> int:
    """Return how long a process's main thread has waited for a core, or 0 if unknown."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/schedstat", "rb", buffering=0) as file:
        return int(file.readall().split()[1]) // 1000
    return 0


def total_rss(pid: int) -> int:
    """Return the RSS of a process and all its descendants in bytes, or 0 if unknown."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/statm", "rb", buffering=0) as file:
        rss = int(file.readall().split()[1]) * os.sysconf("SC_PAGE_SIZE")
        return rss + sum(map(total_rss, children(pid)))
    return 0


def children(pid: int) -> list[int]:
    """Return the pids of a process's children. May miss some while others start or exit."""
    pids: list[int] = []
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208 - pathlib is slow to import
            with open(f"/proc/{pid}/task/{thread}/children", "rb", buffering=0) as file:
                pids += map(int, file.readall().split())
    return pids


def open_exit_fd(pid: int) -> int:
    """Return a descriptor that becomes readable when the child process `pid` exits.

    Waiting for EOF on a pipe wouldn't work, because the worker's children keep the pipe open.
    """
    if LINUX:
        return linux_calls.pidfd_open(pid)
    import threading  # the import makes forks slower

    reader, writer = os.pipe()

    def wait() -> None:
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        os.close(writer)

    threading.Thread(target=wait, daemon=True).start()
    return reader


class UncontendedClock:
    """A monotonic clock that stops while the thread that uses it waits for a core.

    Without the kernel's scheduler statistics, it is an ordinary monotonic clock. With `keep_open`,
    it holds a descriptor, which makes it several times faster to read.
    """

    __slots__ = ("_fd", "_is_readable", "_keep_open", "_waited_ns")

    def __init__(self, *, keep_open: bool) -> None:
        self._keep_open = keep_open
        self._fd = -1
        self._is_readable = True
        self._waited_ns = 0
        self.now_us()  # the first lookup in /proc is slow, so no call should pay for it

    def now_us(self) -> int:
        if self._is_readable:
            try:
                # The fields are CPU time, run queue time (both in nanoseconds), and time slices.
                self._waited_ns = int(self._read().split()[1])
            except (OSError, ValueError, IndexError):
                self._is_readable = False  # also if a handler has closed or reused the descriptor
        return (time.monotonic_ns() - self._waited_ns) // 1000

    def _read(self) -> bytes:
        if self._fd < 0:
            self._fd = os.open(SCHEDSTAT_PATH, os.O_RDONLY)
        try:
            return os.pread(self._fd, 96, 0)
        finally:
            if not self._keep_open:
                os.close(self._fd)
                self._fd = -1
