"""Lists the entries of a working directory or session, and checks their names and the quota."""

import base64
import contextlib
import os
import stat
from collections.abc import Collection, Mapping
from pathlib import Path, PurePosixPath
from typing import NamedTuple

import limits

_MAX_NAME_BYTES = 255


class QuotaExceeded(Exception):
    """Raised when a directory has too many entries or bytes, or when they can't be counted."""


class Entry(NamedTuple):
    """The state of a directory entry. It differs after any change of a file."""

    mode: int
    #: 0 for everything but regular files.
    size: int
    inode: int = 0
    changed_ns: int = 0
    modified_ns: int = 0

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.mode)

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)


#: Entries by relative path. A directory precedes its entries.
Listing = dict[str, Entry]


def entry_of(info: os.stat_result) -> Entry:
    size = info.st_size if stat.S_ISREG(info.st_mode) else 0
    return Entry(info.st_mode, size, info.st_ino, info.st_ctime_ns, info.st_mtime_ns)


def scan(top: Path) -> Listing:
    """List everything below `top`, without following links. Raises `QuotaExceeded`."""
    listing: Listing = {}
    pending = [""]
    while pending:
        prefix = pending.pop()
        try:
            with os.scandir(top / prefix) as children:
                for child in children:
                    name = prefix + child.name
                    with contextlib.suppress(FileNotFoundError):  # running code has removed it
                        listing[name] = entry_of(child.stat(follow_symlinks=False))
                        if listing[name].is_directory:
                            pending.append(f"{name}/")
                    if len(os.fsencode(name)) > limits.PATH_BYTES:
                        raise QuotaExceeded(f"A path may have {limits.PATH_BYTES} bytes.")
                    if len(listing) > limits.ENTRIES:
                        check_quota(listing.values())
        except FileNotFoundError, NotADirectoryError:
            continue  # running code has removed or replaced the directory
        except PermissionError:
            raise QuotaExceeded("Every directory must be readable.") from None
    check_quota(listing.values())
    return listing


def check_quota(entries: Collection[Entry]) -> None:
    if len(entries) > limits.ENTRIES or sum(entry.size for entry in entries) > limits.DISK_BYTES:
        size = limits.DISK_BYTES // limits.MIB
        raise QuotaExceeded(f"The quota is {limits.ENTRIES} files and directories, and {size} MiB.")


def changed(before: Listing, after: Listing) -> Listing:
    """Return the new and changed regular files, sorted by path."""
    return {
        name: entry
        for name, entry in sorted(after.items())
        if entry.is_file and before.get(name) != entry
    }


def checked_name(name: str) -> str:
    """Return a caller's name for a file as a normalized relative path. Raises `ValueError`."""
    path = PurePosixPath(name)
    if path.is_absolute() or ".." in path.parts or not path.parts or "\0" in name:
        raise ValueError(f"{name}: files are named relative to the working directory")
    longest_part = max(len(os.fsencode(part)) for part in path.parts)
    if len(os.fsencode(path)) > limits.PATH_BYTES or longest_part > _MAX_NAME_BYTES:
        raise ValueError(f"a name may have {_MAX_NAME_BYTES} bytes, and a path {limits.PATH_BYTES}")
    return str(path)


def create_files(directory: Path, files: Mapping[str, str]) -> None:
    """Write a call's `files`, each of which is text or a data URL. Raises `ValueError`."""
    for name, content in files.items():
        path = directory / checked_name(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        prefix, is_encoded, data = content.partition(";base64,")
        is_url = is_encoded and prefix.startswith("data:")
        path.write_bytes(base64.b64decode(f"{data}==") if is_url else content.encode())
