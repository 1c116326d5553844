#!/usr/bin/env python3
"""Runs the program in FUNKER_TEST_PROGRAM with these arguments, without rtnetlink sockets.

Chromium watches the machine's addresses and links over rtnetlink. Whenever one changes, as when
another test's engine starts a container, it fails pending requests with ERR_NETWORK_CHANGED, even
those to 127.0.0.1. Without the socket, it assumes that the machine is online and never changes.

A seccomp filter needs no privileges, and unlike a network namespace it keeps the tests' servers
reachable. On other systems and architectures the program runs without a filter.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import socket
import struct
import sys

PROGRAM_VARIABLE = "FUNKER_TEST_PROGRAM"
#: The system call number of socket(2).
SOCKET_SYSCALL = {"x86_64": 41, "aarch64": 198}

PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS = 22, 38
SECCOMP_MODE_FILTER = 2
SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO = 0x7FFF0000, 0x00050000
BPF_LOAD, BPF_JUMP_IF_EQUAL, BPF_RETURN = 0x20, 0x15, 0x06
# Offsets in struct seccomp_data: the system call's number, and its first and third argument.
NUMBER, DOMAIN, PROTOCOL = 0, 16, 32


def is_supported() -> bool:
    return sys.platform == "linux" and platform.machine() in SOCKET_SYSCALL


def deny_rtnetlink() -> None:
    """Make `socket(AF_NETLINK, …, NETLINK_ROUTE)` fail in this process and its children."""
    instructions = [  # opcode, instructions to skip if equal and if not, operand
        (BPF_LOAD, 0, 0, NUMBER),
        (BPF_JUMP_IF_EQUAL, 0, 5, SOCKET_SYSCALL[platform.machine()]),
        (BPF_LOAD, 0, 0, DOMAIN),
        (BPF_JUMP_IF_EQUAL, 0, 3, socket.AF_NETLINK),
        (BPF_LOAD, 0, 0, PROTOCOL),
        (BPF_JUMP_IF_EQUAL, 0, 1, socket.NETLINK_ROUTE),
        (BPF_RETURN, 0, 0, SECCOMP_RET_ERRNO | errno.EAFNOSUPPORT),
        (BPF_RETURN, 0, 0, SECCOMP_RET_ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *row) for row in instructions))
    sock_fprog = struct.pack("HP", len(instructions), ctypes.addressof(code))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(
        PR_SET_SECCOMP, SECCOMP_MODE_FILTER, sock_fprog, 0, 0
    ):
        raise OSError(ctypes.get_errno(), "can't install a seccomp filter")


if __name__ == "__main__":
    program = os.environ.pop(PROGRAM_VARIABLE)
    if is_supported():
        deny_rtnetlink()
    os.execv(program, [program, *sys.argv[1:]])
