"""Decides which volumes and files of a container are data that its removal would delete."""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from funker.adoption.images import may_hold_data, memory_store
from funker.spec.disposable import TRANSIENT_PATHS

#: Nothing in or below a directory with such a name is data.
TRANSIENT_NAMES = frozenset({"__pycache__"})
#: Images of Redis and its relatives expose this port, also if a script starts the server.
REDIS_PORT = "6379/tcp"
#: Where the engine mounts its init program, without listing the mount.
_INIT_PATHS = ("/sbin/docker-init", "/usr/sbin/docker-init")
#: Matches a command that turns off Redis's snapshots, and doesn't turn on its append-only file.
_never_saves = re.compile(r"""(?!.*--appendonly\W+yes).*--save (""|''|)( |$)""", re.DOTALL).match

#: The values of `Kind` in the engine's list of changes.
MODIFIED, ADDED, DELETED = 0, 1, 2
#: The bits of Go's `FileMode`, in which the engine reports a file's type.
DIRECTORY, DEVICE, NAMED_PIPE, SOCKET = 1 << 31, 1 << 26, 1 << 25, 1 << 24

#: The engine's description of a container, as `docker inspect` prints it.
ContainerDetails = Mapping[str, Any]


class Change(NamedTuple):
    """A difference between a container's files and its image."""

    path: str
    kind: int


class FileStatus(NamedTuple):
    mode: int
    #: A Unix time, on the clock of the container's node.
    modified_at: float


@dataclass(frozen=True, slots=True)
class IgnoredPaths:
    """The directory trees that have no data."""

    roots: frozenset[str]

    @classmethod
    def including(cls, paths: Iterable[str]) -> IgnoredPaths:
        """Return the transient paths and `paths`."""
        return cls(frozenset(_normalized(path) for path in (*TRANSIENT_PATHS, *paths) if path))

    def __contains__(self, path: str) -> bool:
        return any(
            root in self.roots or posixpath.basename(root) in TRANSIENT_NAMES
            for root in (path, *parents(path))
        )


def lost_volumes(
    container: ContainerDetails,
    disposable_paths: Iterable[str],
    has_files_in_memory: Callable[[str, str], bool],
) -> list[str]:
    """Return the paths of the writable volumes whose files the container's successor wouldn't get.

    These are the anonymous ones, and those for whose name and path `has_files_in_memory` is true.

    A volume is anonymous unless the container has asked for it by name. The name itself proves
    nothing: an owner may mount a formerly anonymous volume by its 64 hexadecimal digits.
    """
    host = container["HostConfig"]
    requested_names = {mount.get("Source") for mount in host.get("Mounts") or []}
    requested_names |= {bind.partition(":")[0] for bind in host.get("Binds") or []}
    ignored = IgnoredPaths.including(disposable_paths)
    return sorted(
        path
        for mount in container["Mounts"] or []
        if mount["Type"] == "volume" and mount["RW"]
        if (path := _normalized(mount["Destination"])) not in ignored
        if mount["Name"] not in requested_names or has_files_in_memory(mount["Name"], path)
    )


def memory_store_of(container: ContainerDetails) -> str:
    """Return the container's program if it keeps data in memory."""
    has_redis_port = REDIS_PORT in (container["Config"].get("ExposedPorts") or {})
    return memory_store([_command(container)]) or ("its Redis server" if has_redis_port else "")


def unsaved_memory_store(
    container: ContainerDetails, disposable_paths: Iterable[str], directories: Sequence[str] = ()
) -> str:
    """Return the container's program if it keeps data in memory, and doesn't save it to a volume.

    `directories` are where its running servers save, if the container can tell.
    """
    if any(map(may_hold_data, disposable_paths)):
        return ""
    is_saved = not _never_saves(_command(container)) and all(
        directory.startswith("/") and _is_on_volume(container, _normalized(directory))
        for directory in directories or [_configured_directory(container)]
    )
    return "" if is_saved else memory_store_of(container)


def _command(container: ContainerDetails) -> str:
    return " ".join((container.get("Path", ""), *(container.get("Args") or ())))


def _configured_directory(container: ContainerDetails) -> str:
    """Return where a memory store's command makes it save, or "" if a file may decide that."""
    command = _command(container)
    working_directory: str = container["Config"].get("WorkingDir") or "/"
    if options := re.findall(r"--dir[ =](\S+)", command):
        return posixpath.join(working_directory, options[-1]) if options[-1][0] in "./" else ""
    return "" if ".conf" in command else working_directory


def _is_on_volume(container: ContainerDetails, directory: str) -> bool:
    is_kept = {
        _normalized(mount["Destination"]): mount["Type"] != "tmpfs" and mount["RW"]
        for mount in container["Mounts"] or []
    }
    innermost_first = (directory, *parents(directory))
    return next((is_kept[path] for path in innermost_first if path in is_kept), False)


def ignored_files(container: ContainerDetails, disposable_paths: Iterable[str]) -> IgnoredPaths:
    """Return the paths whose changes don't count.

    They include the mount points, for which the engine reports the time of what is mounted there.
    """
    host = container["HostConfig"]
    if host.get("ReadonlyRootfs"):
        return IgnoredPaths.including(["/"])
    mount_points = [mount["Destination"] for mount in container["Mounts"] or []]
    mount_points += [*(host.get("Tmpfs") or {}), *_INIT_PATHS]
    return IgnoredPaths.including([*disposable_paths, *mount_points])


def possible_data(changes: Sequence[Change], ignored: IgnoredPaths) -> list[Change]:
    """Return the changes that `is_data` has to judge, in the order in which to check them.

    A directory counts only through its entries. Short paths come first, because the large trees
    that a start installs are deep.
    """
    directories = {parent for change in changes for parent in parents(change.path)}
    leaves = [
        change
        for change in changes
        if change.kind != DELETED and change.path not in directories and change.path not in ignored
    ]
    return sorted(leaves, key=lambda change: (change.path.count("/"), change.path))


def is_data(status: FileStatus | None, ready_at: float, changed_at: float | None) -> bool:
    """Whether a path was written after the container became ready.

    `status` is None if the engine can't find the path. That counts: either it has just been
    renamed or removed, or its name isn't UTF-8, and its time is unknown.

    `changed_at` is the inode's change time. No program can set that, unlike the modification time.
    If it is unknown, the path counts, too.
    """
    if status is None:
        return True
    if status.mode & (DIRECTORY | DEVICE | NAMED_PIPE | SOCKET):
        return False
    return changed_at is None or changed_at > ready_at


def estimated_change_time(
    status: FileStatus | None, directory: FileStatus | None, created_at: float
) -> float | None:
    """Return when a path has last changed, judging by modification times. None if unknown.

    A time from before the container was created was set by a program, and so proves nothing. The
    directory's time covers a later upload or rename.
    """
    if status is None or directory is None or status.modified_at < created_at:
        return None
    return max(status.modified_at, directory.modified_at)


def busiest_directory(changes: Sequence[Change]) -> str:
    """Return the deepest directory that holds more than half of the changes."""
    counts = Counter(parent for change in changes for parent in parents(change.path))
    return max((path for path in counts if counts[path] > len(changes) / 2), key=len, default="/")


def parents(path: str) -> Iterator[str]:
    """Yield the directories above a normalized absolute path, ending with `/`."""
    while path != "/":
        path = path.rpartition("/")[0] or "/"
        yield path


def _normalized(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))
