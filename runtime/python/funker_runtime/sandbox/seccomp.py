"""A seccomp filter for system calls that leave state outside of files, which Landlock can't stop.

The filter fails them like a kernel that lacks the feature (ENOSYS, ENOTSUP, ENOTTY), which programs
are prepared for, or like one that denies permission (EPERM):

    shmget semget msgget mq_open     shared memory, semaphores and queues that outlive processes
    add_key request_key keyctl       the user's kernel keyrings
    setxattr removexattr …           extended attributes of any file that the user owns
    ioctl FS_IOC_SETFLAGS …          flags of those files, and terminal input injection (TIOCSTI)
    io_uring_setup                   its operations bypass any filter
    prlimit setpriority sched_set…   on other calls' processes (see `process_priorities`)
    any call of another architecture whose system call numbers differ

The filter is a classic BPF program, see seccomp(2). The kernel caches the verdict for system calls
whose arguments don't matter, so those have no overhead.
"""

from __future__ import annotations

import ctypes
import errno
import platform
import struct

#: The prctl(2) option that installs a filter, with the mode `_SECCOMP_MODE_FILTER`.
_PR_SET_SECCOMP = 22
_SECCOMP_MODE_FILTER = 2
#: The prctl(2) option that an unprivileged process must set before it installs a filter.
_PR_SET_NO_NEW_PRIVS = 38

# BPF opcodes.
_LD = 0x20  # load a word of seccomp_data
_JEQ = 0x15  # jump if equal
_JGE = 0x35  # jump if greater or equal
_RET = 0x06
_AND = 0x54

# Offsets in struct seccomp_data.
_NUMBER = 0
_ARCHITECTURE = 4
_ARGUMENTS = 16

# Return values: SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO and SECCOMP_RET_USER_NOTIF.
_ALLOW = 0x7FFF0000
_ERRNO = 0x00050000
_USER_NOTIF = 0x7FC00000

#: The system call number of seccomp(2).
_SECCOMP = {"x86_64": 317, "aarch64": 277}
#: SECCOMP_SET_MODE_FILTER, the seccomp(2) operation that installs a filter.
_SET_MODE_FILTER = 1
#: Makes seccomp(2) return a descriptor for user-space notifications.
_NEW_LISTENER = 1 << 3
#: Passed only to make seccomp(2) fail on kernels before 5.7, because some before 5.5 can't continue
#: a system call after a notification.
_TSYNC_ESRCH = 1 << 4

#: AUDIT_ARCH of each supported machine.
_ARCHITECTURES = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}
#: The system calls that always fail, by the error that they return.
_REFUSED = {
    "x86_64": {
        errno.ENOSYS: (29, 64, 68, 240, 248, 249, 250, 425),
        errno.ENOTSUP: (188, 189, 190, 197, 198, 199, 463, 466, 469),
    },
    "aarch64": {
        errno.ENOSYS: (194, 190, 186, 180, 217, 218, 219, 425),
        errno.ENOTSUP: (5, 6, 7, 14, 15, 16, 463, 466, 469),
    },
}
#: System calls whose first argument is a pid, or 0 for the caller: sched_setparam,
#: sched_setscheduler, sched_setaffinity and sched_setattr.
_SCHEDULING = {"x86_64": (142, 144, 203, 314), "aarch64": (118, 119, 122, 274)}
#: The system call number of prlimit64(2).
_PRLIMIT = {"x86_64": 302, "aarch64": 261}
#: setpriority and ioprio_set, each with the first argument that makes the second one a pid.
_PRIORITIES = {"x86_64": ((141, 0), (251, 1)), "aarch64": ((140, 0), (30, 1))}
#: System calls whose second argument is the pid.
PID_IN_SECOND_ARGUMENT = frozenset(n for n, _ in _PRIORITIES.get(platform.machine(), ()))
#: The system call number of ioctl(2).
_IOCTL = {"x86_64": 16, "aarch64": 29}
#: The ioctl requests to block: FS_IOC_SETFLAGS, its 32-bit variant, FS_IOC_FSSETXATTR and TIOCSTI.
_BLOCKED_IOCTLS = (0x40086602, 0x40046602, 0x401C5820, 0x5412)

#: The number of socketpair, then those of socket, connect, bind and io_uring_setup.
_SOCKETS = {"x86_64": (53, (41, 42, 49, 425)), "aarch64": (199, (198, 203, 200, 425))}
#: Socket types that can send to any address: SOCK_DGRAM and SOCK_RAW.
_UNCONNECTED = (2, 3)

#: Set in the system call numbers of the x32 ABI.
_X32_SYSCALL_BIT = 0x40000000


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def supported() -> bool:
    """Return whether the filter supports this machine's architecture."""
    return platform.machine() in _ARCHITECTURES and struct.calcsize("P") == 8


def install() -> int:
    """Filter the system calls of this process and all future children. Needs no_new_privs.

    Return the descriptor for `process_priorities.handle_notification`. Return -1 if the kernel
    lacks user-space notifications, in which case a call can change the scheduling of all of the
    user's processes. Raises `OSError` if the kernel has no seccomp filters, and `KeyError` for an
    unsupported architecture.
    """
    machine = platform.machine()
    libc = ctypes.CDLL(None, use_errno=True)
    code = program(machine, notify=True)
    filter_ref = ctypes.byref(_Program(len(code) // 8, code))
    number = ctypes.c_long(_SECCOMP[machine])
    flags = _NEW_LISTENER | _TSYNC_ESRCH
    if (listener := libc.syscall(number, _SET_MODE_FILTER, flags, filter_ref)) >= 0:
        return int(listener)
    _set_filter(libc, program(machine, notify=False))
    return -1


def _set_filter(libc: ctypes.CDLL, code: bytes) -> None:
    filter_ref = ctypes.byref(_Program(len(code) // 8, code))
    if libc.prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, filter_ref, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "can't filter system calls")


def program(machine: str, *, notify: bool) -> bytes:
    """Assemble the filter, 8 bytes per instruction. With `notify`, the main process checks pids."""
    # Without notifications, scheduling calls are allowed. If they failed, the C library would abort
    # the thread's creation, and ZeroMQ the whole process.
    scheduling = _instruction(_RET, _USER_NOTIF if notify else _ALLOW)
    on_other_process = _instruction(_RET, _USER_NOTIF) if notify else _refuse(errno.EPERM)
    code = _prologue(machine)
    for error, numbers in _REFUSED[machine].items():
        for number in numbers:
            code += _when(number, [_refuse(error)])
    # Each of these blocks ends in a return, so the system call's number needn't be reloaded.
    for number in _SCHEDULING[machine]:
        code += _when(number, [*_allow_own(0), scheduling])
    for number, process in _PRIORITIES[machine]:
        code += _when(number, [*_require(0, process), *_allow_own(1), on_other_process])
    # If the pointer to the new limits (two words) is null, prlimit only reads.
    if_high_word_null = [_load(_ARGUMENTS + 2 * 8 + 4), *_when(0, [_instruction(_RET, _ALLOW)])]
    if_read_only = [_load(_ARGUMENTS + 2 * 8), *_when(0, if_high_word_null)]
    code += _when(_PRLIMIT[machine], [*_allow_own(0), *if_read_only, on_other_process])
    requests = [_load(_ARGUMENTS + 8)]
    for request in _BLOCKED_IOCTLS:
        requests += _when(request, [_refuse(errno.ENOTTY)])
    code += _when(_IOCTL[machine], [*requests, _instruction(_RET, _ALLOW)])
    return b"".join([*code, _instruction(_RET, _ALLOW)])


def forbid_sockets() -> None:
    """Deny this process and its future children all sockets except connected socket pairs.

    Unix sockets are denied too, because Docker listens on one. The process must be single-threaded.
    Raises the same errors as `install`.
    """
    machine = platform.machine()
    unreachable = _refuse(errno.ENETUNREACH)
    (pair, denied) = _SOCKETS[machine]
    code = _prologue(machine)
    for number in denied:
        code += _when(number, [unreachable])
    types = [step for kind in _UNCONNECTED for step in _when(kind, [unreachable])]
    code += _when(pair, [_load(_ARGUMENTS + 8), _instruction(_AND, 0xF), *types])
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    _set_filter(libc, b"".join([*code, _instruction(_RET, _ALLOW)]))


def _prologue(machine: str) -> list[bytes]:
    """Return the prologue, which rejects other architectures and loads the system call number."""
    code = [_load(_ARCHITECTURE), *_unless(_ARCHITECTURES[machine], _refuse(errno.ENOSYS))]
    x32 = (
        [_instruction(_JGE, _X32_SYSCALL_BIT, 0, 1), _refuse(errno.ENOSYS)]
        if machine == "x86_64"
        else []
    )
    return [*code, _load(_NUMBER), *x32]


def _instruction(operation: int, value: int, then: int = 0, otherwise: int = 0) -> bytes:
    """Return one instruction. `then` and `otherwise` are the numbers of instructions to skip."""
    return struct.pack("=HBBI", operation, then, otherwise, value)


def _load(offset: int) -> bytes:
    return _instruction(_LD, offset)


def _refuse(error: int) -> bytes:
    return _instruction(_RET, _ERRNO | error)


def _when(value: int, block: list[bytes]) -> list[bytes]:
    return [_instruction(_JEQ, value, 0, len(block)), *block]


def _unless(value: int, refusal: bytes) -> list[bytes]:
    return [_instruction(_JEQ, value, 1, 0), refusal]


def _allow_own(argument: int) -> list[bytes]:
    """Allow the system call if the pid in this argument is 0, which means the calling thread."""
    return [_load(_ARGUMENTS + argument * 8), *_when(0, [_instruction(_RET, _ALLOW)])]


def _require(argument: int, value: int) -> list[bytes]:
    """Refuse the system call unless the lower word of this argument is `value`."""
    return [_load(_ARGUMENTS + argument * 8), *_unless(value, _refuse(errno.EPERM))]
