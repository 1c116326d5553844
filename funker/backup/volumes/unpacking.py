"""Applies the stream of `packing` to a directory.

A stream is untrusted input. It names entries one level at a time, and no symbolic link is followed,
so it can't reach anything outside of the directory. Only root restores owners.
"""

import base64
import contextlib
import json
import os
import signal
import stat
import subprocess
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any

if __name__ != "__main__":  # as a program, this follows the source of `packing`
    from funker.backup.volumes.packing import attributes_of, snapshot

#: The directory in a volume in which a restore collects the new files, and then the old ones.
STAGING = ".funker-restore"
#: The limit of an operation's line, and of the data that follows it.
_MAX_BYTES = 16 * 2**20
_PRIVATE = 0o700


class BadStream(Exception):
    """Raised when a stream is truncated or invalid."""


def unpack(stream: IO[bytes], root: Path) -> Mapping[str, Any]:
    """Fill an empty directory, and return its own metadata. Raises `BadStream` or `OSError`."""
    directory, file, root_metadata = root, None, None
    with contextlib.ExitStack() as open_file:
        while True:
            match _read_operation(stream):
                case ["begin"] if directory == root and file is None:
                    root.chmod(_PRIVATE)
                case ["enter", str(name), bool(is_new)] if file is None:
                    directory = _child(directory, name)
                    if is_new:
                        remove(directory)
                        directory.mkdir()
                    _require(directory, stat.S_IFDIR).chmod(_PRIVATE)
                case ["leave", dict(metadata)] if file is None:
                    _apply(directory, metadata)
                    root_metadata = metadata if directory == root else None
                    directory = root if directory == root else directory.parent
                case ["file", str(name), int(size), bool(is_new)] if file is None:
                    path = _child(directory, name)
                    if is_new:
                        remove(path)
                        path.touch(0o600, exist_ok=False)
                    _require(path, stat.S_IFREG).chmod(0o600)
                    file = open_file.enter_context(path.open("r+b"))
                    file.truncate(size)
                case ["data", int(offset), int(length)] if file and 0 <= length <= _MAX_BYTES:
                    file.seek(offset)
                    file.write(stream.read(length))
                case ["close", dict(metadata)] if file:
                    open_file.close()
                    _apply(Path(file.name), metadata)
                    file = None
                case ["link", str(name), list(names)] if file is None:
                    remove(path := _child(directory, name))
                    os.link(_linked_file(root, names), path, follow_symlinks=False)
                case ["node", str(name), dict(metadata)] if file is None:
                    _create_node(_child(directory, name), metadata)
                case ["remove", str(name)] if file is None:
                    remove(_child(directory, name))
                case ["end"] if root_metadata is not None and directory == root and file is None:
                    return root_metadata
                case _:
                    raise BadStream("its stream has an invalid operation")


def install(stream: IO[bytes], root: Path, kept: Path | None) -> None:
    """Replace a volume's files with those of a stream, after copying them to the empty `kept`.

    The volume keeps its files until the new ones are complete. Its users must be stopped.
    """
    staging = root / STAGING
    remove(staging)
    if kept is not None:
        _copy(root, kept)
    elif any(root.iterdir()):
        raise FileExistsError(f"{root} has files")
    new, old = staging / "new", staging / "old"
    try:
        for directory in (staging, new, old):
            directory.mkdir(_PRIVATE)
        metadata = unpack(stream, new)
        new.chmod(_PRIVATE)
        sync([root, kept or root])
        # The swap takes milliseconds, and must not stop halfway.
        with contextlib.ExitStack() as handlers:
            for signum in (signal.SIGTERM, signal.SIGINT):
                handlers.callback(signal.signal, signum, signal.signal(signum, signal.SIG_IGN))
            _move_entries(root, old)
            _move_entries(new, root)
    finally:
        remove(staging)
    _apply(root, metadata)
    sync([root])


def has_files(root: Path) -> bool:
    return root.is_dir() and any(path.name != STAGING for path in root.iterdir())


def sync(directories: Sequence[Path]) -> None:
    subprocess.run(["sync", "-f", *directories], check=True)


def remove(path: Path) -> None:
    """Remove an entry if it exists, with all below it, even if that is read-only."""
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
        return
    path.chmod(_PRIVATE)
    for child in path.iterdir():
        remove(child)
    path.rmdir()


def _copy(source: Path, destination: Path) -> None:
    reader, writer = os.pipe()

    def pack() -> None:
        with open(writer, "wb") as output:
            snapshot(str(source), output)

    with ThreadPoolExecutor(1) as pool, open(reader, "rb") as stream:
        packing = pool.submit(pack)
        try:
            unpack(stream, destination)
        except BadStream:
            packing.result()  # says why the stream has ended
            raise


def _move_entries(source: Path, destination: Path) -> None:
    for path in [each for each in source.iterdir() if each.name != STAGING]:
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode):
            path.chmod(mode | stat.S_IWUSR)  # a move changes its entry `..`
        moved = path.rename(destination / path.name)
        if stat.S_ISDIR(mode):
            moved.chmod(mode)


def _read_operation(stream: IO[bytes]) -> object:
    try:
        return json.loads(stream.readline(_MAX_BYTES))
    except (ValueError, RecursionError):
        raise BadStream("its stream is incomplete") from None


def _child(directory: Path, name: object) -> Path:
    if not isinstance(name, str) or name in ("", ".", "..") or "/" in name or "\0" in name:
        raise BadStream(f"its stream has the invalid name {name!r}")
    return directory / name


def _require(path: Path, kind: int) -> Path:
    if stat.S_IFMT(path.lstat().st_mode) != kind:
        raise BadStream(f"its stream has the wrong type for {path.name!r}")
    return path


def _linked_file(root: Path, names: Sequence[object]) -> Path:
    path = root
    for name in names:
        path = _child(_require(path, stat.S_IFDIR), name)
    return _require(path, stat.S_IFREG)


def _create_node(path: Path, metadata: Mapping[str, Any]) -> None:
    remove(path)
    if stat.S_ISLNK(metadata["mode"]):
        os.symlink(metadata["target"], path)  # noqa: PTH211 - a path would be normalized
    else:
        os.mknod(path, stat.S_IFMT(metadata["mode"]) | 0o600, metadata["rdev"])
    _apply(path, metadata)


def _apply(path: Path, metadata: Mapping[str, Any]) -> None:
    """The order matters: a new owner clears the set-ID bits and the file's capabilities."""
    is_root, attributes = os.geteuid() == 0, metadata["attributes"]
    if is_root:
        os.chown(path, metadata["uid"], metadata["gid"], follow_symlinks=False)
    for name in attributes_of(str(path)).keys() - attributes.keys():  # such as an inherited ACL
        os.removexattr(path, name, follow_symlinks=False)
    for name, text in attributes.items():
        if is_root or not name.startswith(("security.", "trusted.")):
            os.setxattr(path, name, base64.b64decode(text), follow_symlinks=False)
    if not path.is_symlink():
        path.chmod(stat.S_IMODE(metadata["mode"]))
    os.utime(path, ns=(metadata["mtime_ns"],) * 2, follow_symlinks=False)
