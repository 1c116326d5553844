"""Takes rights away from this process, for good. Needs Linux 5.13 on x86-64 or ARM64."""

import ctypes
import errno
import os
import platform
import struct

_libc = ctypes.CDLL(None, use_errno=True)
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
_EXECUTE, _READ_FILE, _READ_DIRECTORY, _MOVE = 1 << 0, 1 << 2, 1 << 3, 1 << 13
#: By machine: its number in seccomp, `clone`, and the other system calls that start a process.
_MACHINES = {"x86_64": (0xC000003E, 56, (57, 58, 435)), "aarch64": (0xC00000B7, 220, (435,))}
_NO_NEW_PRIVILEGES, _SET_SECCOMP, _CLONE_THREAD = 38, 22, 0x10000


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), "this machine can't restrict the code")
    return result


def read_only(paths: list[str]) -> None:
    """Let Landlock refuse to read or run anything but these files and directories."""
    _checked(_libc.prctl(_NO_NEW_PRIVILEGES, 1, 0, 0, 0))
    version = _checked(_libc.syscall(_CREATE_RULESET, None, ctypes.c_size_t(0), 1))
    of_files = _EXECUTE | _READ_FILE
    of_directories = of_files | _READ_DIRECTORY | (_MOVE if version >= 2 else 0)
    handled = struct.pack("=Q", of_directories)
    rules = _checked(_libc.syscall(_CREATE_RULESET, handled, ctypes.c_size_t(len(handled)), 0))
    for path in filter(os.path.exists, paths):
        place = os.open(path, os.O_PATH)
        rule = struct.pack("=Qi", of_directories if os.path.isdir(path) else of_files, place)  # noqa: PTH112
        _checked(_libc.syscall(_ADD_RULE, rules, 1, rule, 0))
        os.close(place)
    _checked(_libc.syscall(_RESTRICT_SELF, rules, 0))
    os.close(rules)


def one_process() -> None:
    """Let seccomp refuse new processes, but not threads. `ulimit` wouldn't hold root back."""
    machine, clone, others = _MACHINES[platform.machine()]
    load, if_equal, if_set, answer = 0x20, 0x15, 0x45, 0x06
    allow, refuse = (answer, 0, 0, 0x7FFF0000), (answer, 0, 0, 0x50000 | errno.EPERM)
    missing = (answer, 0, 0, 0x50000 | errno.ENOSYS)  # the C library then tries `clone`
    steps = [(load, 0, 0, 4), (if_equal, 1, 0, machine), missing, (load, 0, 0, 0)]
    for number in others:
        steps += [(if_equal, 0, 1, number), missing]
    steps += [
        (if_equal, 0, 3, clone),
        (load, 0, 0, 16),
        (if_set, 1, 0, _CLONE_THREAD),
        refuse,
        allow,
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    _checked(_libc.prctl(_SET_SECCOMP, 2, program, 0, 0))
