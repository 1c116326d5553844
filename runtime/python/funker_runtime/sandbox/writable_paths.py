"""The paths and devices that calls may write to, besides their own directories."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence

from funker_runtime import linux
from funker_runtime.sandbox import call_directories
from funker_runtime.settings import SettingError

#: Devices that store no data.
DEVICES = ("/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom")
#: Mounts that the Docker engine creates. These and all mounts below them are excluded.
_ENGINE_MOUNTS = ("/dev", "/proc", "/sys", "/etc/hostname", "/etc/hosts", "/etc/resolv.conf")


def shared(writable: Sequence[str]) -> list[str]:
    """Return the paths shared by all calls: `writable`, and the writable mounts of a container.

    Raises `SettingError` if a path in `writable` doesn't exist.
    """
    for path in writable:
        if not os.path.exists(path):  # noqa: PTH110 - pathlib costs 5 ms of the start
            raise SettingError(f"FUNKER_WRITABLE: there is no {path}; make it, or mount it there")
    mount_points = []
    if linux.namespace_ends_with(os.getppid()):
        with open("/proc/self/mountinfo", errors="surrogateescape") as file:
            mount_points = mounts(file.read(), call_directories.base(os.environ))
    # A mount that this user can't access isn't meant for calls.
    return sorted({*writable, *filter(os.path.exists, mount_points)})


def mounts(mountinfo: str, scratch: str) -> list[str]:
    """Return the sorted mount points of the writable mounts, given /proc/self/mountinfo.

    `scratch` is the parent of the per-call directories. Mounts that contain it are excluded,
    because calls could otherwise write to each other's directories.
    """
    writable_by_target = {}
    for line in mountinfo.splitlines():
        # 36 35 98:0 /root /target rw,noatime master:1 - ext3 /dev/sda rw,errors=continue
        mount, _, system = line.partition(" - ")
        target, options = mount.split(" ")[4:6]
        all_options = *options.split(","), *system.split(" ")[2].split(",")
        writable_by_target[_unescaped(target)] = (
            "ro" not in all_options
        )  # the last mount on a target hides the others
    return sorted(
        target
        for target, is_writable in writable_by_target.items()
        if is_writable
        and not _contains(target, scratch)
        and not any(_contains(engine_mount, target) for engine_mount in _ENGINE_MOUNTS)
    )


def is_own(mountinfo: str, directory: str, entries: Sequence[str]) -> bool:
    """Return whether a container's directory with these entries is shared with nothing outside.

    A mount must be a tmpfs with nothing but other mounts, because a host's /tmp may be a tmpfs too.
    """
    types = {
        _unescaped(line.split(" ")[4]): line.partition(" - ")[2].split(" ")[0]
        for line in mountinfo.splitlines()
    }
    is_new = all(any(_contains(entry, target) for target in types) for entry in entries)
    return directory not in types or (types[directory] == "tmpfs" and is_new)


def _contains(directory: str, path: str) -> bool:
    return directory == "/" or f"{path}/".startswith(f"{directory}/")


def _unescaped(target: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), target)
