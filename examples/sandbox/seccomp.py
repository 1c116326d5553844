"""Denies this process the system calls that neither Landlock nor the runtime's filters cover.

The filter is a classic BPF program for x86-64 or ARM64. See seccomp(2).
"""

import ctypes
import errno
import os
import platform
import struct

#: For each machine: its AUDIT_ARCH, and its column in `_NUMBERS`.
_MACHINES = {"x86_64": (0xC000003E, 0), "aarch64": (0xC00000B7, 1)}
#: The number of each system call, or None if the machine lacks the call.
_NUMBERS = {
    "chmod": (90, None),
    "chown": (92, None),
    "clone": (56, 220),
    "clone3": (435, 435),
    "fallocate": (285, 47),
    "fchmod": (91, 52),
    "fchmodat": (268, 53),
    "fchmodat2": (452, 452),
    "fchown": (93, 55),
    "fchownat": (260, 54),
    "fcntl": (72, 25),
    "fork": (57, None),
    "futimesat": (261, None),
    "ioctl": (16, 29),
    "kill": (62, 129),
    "lchown": (94, None),
    "pidfd_send_signal": (424, 424),
    "prctl": (157, 167),
    "rt_sigqueueinfo": (129, 138),
    "rt_tgsigqueueinfo": (297, 240),
    "tgkill": (234, 131),
    "tkill": (200, 130),
    "utime": (132, None),
    "utimensat": (280, 88),
    "utimes": (235, None),
    "vfork": (58, None),
}
#: The system calls that always fail, by their error.
_DENIED = {
    # The C library falls back to `clone`, whose flags the filter can read.
    errno.ENOSYS: ("clone3", "fork", "vfork"),
    # `file_attributes` provides modes and times in the working directory.
    errno.EACCES: (
        *("chmod", "fchmod", "fchmodat", "fchmodat2"),
        *("chown", "fchown", "fchownat", "lchown"),
        *("utime", "utimes", "futimesat", "utimensat"),
    ),
    # It can reserve disk space beyond a file's size, which the quota wouldn't count.
    errno.ENOTSUP: ("fallocate",),
    errno.EPERM: ("tkill", "pidfd_send_signal"),
}
#: These may signal only the process itself, so that the code can't stop its supervisor.
_SIGNALS = ("kill", "tgkill", "rt_sigqueueinfo", "rt_tgsigqueueinfo")
#: The commands that choose the process which the kernel signals when a file is ready: F_SETOWN and
#: F_SETOWN_EX, FIOSETOWN and SIOCSPGRP. Landlock blocks such signals only from Linux 6.12 on.
_DENIED_COMMANDS = {"fcntl": (8, 15), "ioctl": (0x8901, 0x8902)}

# BPF opcodes.
_LOAD = 0x20
_JUMP_IF_EQUAL = 0x15
_JUMP_IF_SET = 0x45
_RETURN = 0x06
# Offsets in struct seccomp_data.
_NUMBER = 0
_ARCHITECTURE = 4
_FIRST_ARGUMENT = 16
_SECOND_ARGUMENT = 24

_RET_ALLOW = 0x7FFF0000
_RET_ERRNO = 0x00050000
_CLONE_THREAD = 0x10000
_PR_SET_DUMPABLE = 4
_PR_SET_SECCOMP = 22
_SECCOMP_MODE_FILTER = 2

#: The opcode, the instructions to skip if a jump's condition is true or false, and the operand.
_Instruction = tuple[int, int, int, int]
_ALLOW = (_RETURN, 0, 0, _RET_ALLOW)

_libc = ctypes.CDLL(None, use_errno=True)


def install() -> None:
    """Install the filter. Needs no_new_privs. Raises `OSError`."""
    instructions = _program(platform.machine(), os.getpid())
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *i) for i in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    if _libc.prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, program, 0, 0) < 0:
        raise OSError(ctypes.get_errno(), "this machine can't restrict the code: no seccomp")


def _program(machine: str, pid: int) -> list[_Instruction]:
    architecture, column = _MACHINES[machine]
    denied = _fail(errno.EPERM)
    rules = {name: [_fail(error)] for error, names in _DENIED.items() for name in names}
    rules |= {name: _by_first_argument(_JUMP_IF_EQUAL, pid, _ALLOW, denied) for name in _SIGNALS}
    rules |= {name: _without_commands(commands) for name, commands in _DENIED_COMMANDS.items()}
    # Threads, but no processes. RLIMIT_NPROC doesn't apply to root.
    rules["clone"] = _by_first_argument(_JUMP_IF_SET, _CLONE_THREAD, _ALLOW, denied)
    # The supervisor can count the open files only of a dumpable process.
    rules["prctl"] = _by_first_argument(_JUMP_IF_EQUAL, _PR_SET_DUMPABLE, denied, _ALLOW)
    program = [
        (_LOAD, 0, 0, _ARCHITECTURE),
        (_JUMP_IF_EQUAL, 1, 0, architecture),
        _fail(errno.ENOSYS),
        (_LOAD, 0, 0, _NUMBER),
    ]
    for name, rule in rules.items():
        if (number := _NUMBERS[name][column]) is not None:
            program += [(_JUMP_IF_EQUAL, 0, len(rule), number), *rule]
    return [*program, _ALLOW]


def _by_first_argument(
    jump: int, operand: int, then: _Instruction, otherwise: _Instruction
) -> list[_Instruction]:
    return [(_LOAD, 0, 0, _FIRST_ARGUMENT), (jump, 0, 1, operand), then, otherwise]


def _without_commands(commands: tuple[int, ...]) -> list[_Instruction]:
    rule = [(_LOAD, 0, 0, _SECOND_ARGUMENT)]
    for command in commands:
        rule += [(_JUMP_IF_EQUAL, 0, 1, command), _fail(errno.EPERM)]
    return [*rule, _ALLOW]


def _fail(error: int) -> _Instruction:
    return (_RETURN, 0, 0, _RET_ERRNO | error)
