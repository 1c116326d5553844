"""Restricts this process's access to files. Needs Linux 5.13.

https://docs.kernel.org/userspace-api/landlock.html
"""

import ctypes
import os
import struct
from collections.abc import Iterable
from pathlib import Path

# System call numbers, which are the same on every architecture.
_CREATE_RULESET = 444
_ADD_RULE = 445
_RESTRICT_SELF = 446
_CREATE_RULESET_VERSION = 1
_RULE_PATH_BENEATH = 1

# LANDLOCK_ACCESS_FS_*
_EXECUTE = 1 << 0
_WRITE_FILE = 1 << 1
_READ_FILE = 1 << 2
_READ_DIR = 1 << 3
_REFER = 1 << 13
_TRUNCATE = 1 << 14
#: All rights of ABI version 1: those up to `_READ_DIR`, and removing and creating entries.
_VERSION_1_RIGHTS = _REFER - 1
#: The rights that a rule for a single file may have.
_FILE_RIGHTS = _EXECUTE | _WRITE_FILE | _READ_FILE | _TRUNCATE
_SCOPE_SIGNAL = 1 << 1

_libc = ctypes.CDLL(None, use_errno=True)


def restrict(*, readable: Iterable[str], writable: Iterable[str]) -> None:
    """Deny access to all other files and directories. Needs no_new_privs. Raises `OSError`."""
    version = _syscall(_CREATE_RULESET, None, ctypes.c_size_t(0), _CREATE_RULESET_VERSION)
    all_rights = _VERSION_1_RIGHTS
    if version >= 2:
        all_rights |= _REFER
    if version >= 3:
        all_rights |= _TRUNCATE
    attributes = struct.pack("=QQQ", all_rights, 0, _SCOPE_SIGNAL if version >= 6 else 0)
    ruleset = _syscall(_CREATE_RULESET, attributes, ctypes.c_size_t(len(attributes)), 0)
    for path in readable:
        _allow(ruleset, Path(path), _EXECUTE | _READ_FILE | _READ_DIR)
    for path in writable:
        _allow(ruleset, Path(path), all_rights)
    _syscall(_RESTRICT_SELF, ruleset, 0)
    os.close(ruleset)


def _allow(ruleset: int, path: Path, rights: int) -> None:
    try:
        descriptor = os.open(path, os.O_PATH)
    except OSError:  # not on this machine
        return
    rule = struct.pack("=Qi", rights if path.is_dir() else rights & _FILE_RIGHTS, descriptor)
    _syscall(_ADD_RULE, ruleset, _RULE_PATH_BENEATH, rule, 0)
    os.close(descriptor)


def _syscall(*arguments: object) -> int:
    result: int = _libc.syscall(*arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), "this machine can't restrict the code: no Landlock")
    return result
