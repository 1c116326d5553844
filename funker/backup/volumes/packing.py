"""Writes a directory as it was at one instant, although programs keep writing to it.

Each pass walks the directory, and sends what differs from the passes before it. Only the last one
runs while the writers are paused. It proves its own result: if nothing has a change time after the
pass began, everything was read as it was at that instant. So a writer that isn't paused can make a
snapshot fail, but not make it inconsistent.

Memory is constant: what has been sent is recorded in a temporary SQLite database. No symbolic link
is followed, because the files belong to an app that may replace them meanwhile.
"""

import base64
import contextlib
import errno
import hashlib
import json
import os
import shutil
import sqlite3
import stat
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from typing import IO, Any

#: The longest pause. After 8 s of silence, the router would give up a replica and its calls.
MAX_PAUSE_S = 5.0
#: The unit in which a changed file is compared and sent.
BLOCK_BYTES = 64 * 1024
#: SELinux labels a file for its container, so they differ between nodes.
LOCAL_ATTRIBUTE = "security.selinux"
_ZEROS = bytes(BLOCK_BYTES)
_PAUSE_ATTEMPTS = 3
#: The kernel's clock for file times lags by up to one tick, which is at most 10 ms.
_TICK_S = 0.015
#: On file systems with the coarsest times, a second write within this time may keep the first's.
_TIME_RESOLUTION_S = 2.0
#: Writes through `mmap` keep a file's time until the kernel has written its pages back.
_WRITEBACK_S = 60.0
#: The errors for an entry that was removed, or replaced by one of another type.
_REPLACED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ESTALE, errno.EINVAL, errno.ENXIO)
_SCHEMA = """
PRAGMA journal_mode = OFF;
CREATE TABLE entries (
    id INTEGER PRIMARY KEY AUTOINCREMENT, path BLOB UNIQUE, parent BLOB, pass INTEGER,
    identity TEXT, signature TEXT
);
CREATE INDEX by_parent ON entries (parent);
CREATE INDEX by_identity ON entries (identity);
CREATE TABLE blocks (file INTEGER, number INTEGER, digest BLOB, PRIMARY KEY (file, number))
    WITHOUT ROWID;
"""

#: Pauses a directory's writers during a block. Another process must resume them after
#: `MAX_PAUSE_S`, because this one may be slow, or get killed.
Pause = Callable[[], AbstractContextManager[object]]


class Unstable(Exception):
    """Raised when a directory doesn't hold still for a snapshot."""


def snapshot(root: str, output: IO[bytes], pause: Pause = contextlib.nullcontext) -> None:
    """Write the stream of a directory. Raises `Unstable` or `OSError`."""
    with contextlib.closing(sqlite3.connect("")) as index, tempfile.TemporaryFile() as file:
        spool = _Spool(output, file)
        packer = _Packer(root, spool, index)
        if not packer.scan(unchanged_since=time.time() - _WRITEBACK_S):
            packer.scan(unchanged_since=0.0)  # catches up with the changes during the first pass
            _scan_paused(packer, spool, pause)
    output.write(operation("end"))
    output.flush()


def _scan_paused(packer: "_Packer", spool: "_Spool", pause: Pause) -> None:
    for _ in range(_PAUSE_ATTEMPTS):  # a writer may have started after the others were paused
        with pause():
            spool.is_holding = True
            expires_at = time.monotonic() + MAX_PAUSE_S
            time.sleep(2 * _TICK_S)
            is_stable = packer.scan(unchanged_since=time.time() - _TICK_S)
            has_expired = time.monotonic() >= expires_at
        spool.is_holding = False
        spool.write(b"")
        if is_stable:
            return
        if has_expired:
            raise Unstable(f"its writers would have to pause for more than {MAX_PAUSE_S:g} s")
    raise Unstable("a program that Funker can't pause has changed its files")


def operation(*fields: object) -> bytes:
    return json.dumps(fields).encode() + b"\n"


def stream_of(files: Iterable[tuple[str, int, Iterable[bytes]]], *, owner: int) -> Iterator[bytes]:
    """Yield the stream of private files, given by path, size and content in a walk's order."""
    metadata = {"uid": owner, "gid": owner, "mtime_ns": time.time_ns(), "attributes": {}}
    leave = operation("leave", metadata | {"mode": stat.S_IFDIR | 0o700})
    entered: list[str] = []
    yield operation("begin")
    for path, size, chunks in files:
        *parents, name = path.split("/")
        while entered != parents[: len(entered)]:
            entered.pop()
            yield leave
        yield from (operation("enter", parent, True) for parent in parents[len(entered) :])
        entered, offset = parents, 0
        yield operation("file", name, size, True)
        for chunk in chunks:
            yield operation("data", offset, len(chunk)) + chunk
            offset += len(chunk)
        yield operation("close", metadata | {"mode": stat.S_IFREG | 0o600})
    yield leave * (len(entered) + 1) + operation("end")


def attributes_of(path: str) -> dict[str, bytes]:
    """Return the extended attributes. Only CAP_SYS_ADMIN shows those named `trusted.*`."""
    try:
        names = sorted({*os.listxattr(path, follow_symlinks=False)} - {LOCAL_ATTRIBUTE})
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}


def used_bytes(directory: str) -> int:
    """Estimate the disk space of the files below a directory."""
    total = 0
    with contextlib.suppress(FileNotFoundError), os.scandir(directory) as listing:
        for entry in listing:
            with contextlib.suppress(FileNotFoundError):
                status = entry.stat(follow_symlinks=False)
                if stat.S_ISDIR(status.st_mode):
                    total += status.st_blocks * 512 + used_bytes(entry.path)
                else:
                    total += status.st_blocks * 512 // max(1, status.st_nlink)
    return total


class _Spool:
    """Holds output back in a file, so that paused writers never wait for a slow receiver."""

    def __init__(self, output: IO[bytes], file: IO[bytes]) -> None:
        self.is_holding = False
        self._output = output
        self._file = file
        self._has_content = False

    def write(self, data: bytes) -> None:
        if self.is_holding:
            self._has_content = True
            self._file.write(data)
            return
        if self._has_content:
            self._has_content = False
            self._file.seek(0)
            shutil.copyfileobj(self._file, self._output)
            self._file.seek(0)
            self._file.truncate()
        self._output.write(data)


class _Packer:
    """Paths in the index are relative to the root, and each name in them follows a slash."""

    def __init__(self, root: str, output: _Spool, index: sqlite3.Connection) -> None:
        self._root = root
        self._output = output
        self._index = index
        self._pass = 0
        self._since_ns = 0
        self._is_stable = True
        index.executescript(_SCHEMA)

    def scan(self, *, unchanged_since: float) -> bool:
        """Make a pass, and return whether nothing has changed since that Unix time."""
        self._pass += 1
        self._since_ns = int(unchanged_since * 1e9)
        self._is_stable = True
        self._emit("begin")
        with _opened(self._root, os.O_DIRECTORY) as descriptor:
            self._directory(descriptor, b"")
        return self._is_stable

    def _emit(self, *fields: object) -> None:
        self._output.write(operation(*fields))

    def _check(self, status: os.stat_result) -> None:
        # A time in the future is from before the clock was set back.
        if self._since_ns < status.st_ctime_ns < time.time_ns() + _TIME_RESOLUTION_S * 1e9:
            self._is_stable = False

    def _directory(self, descriptor: int, path: bytes) -> None:
        with os.scandir(descriptor) as listing:
            for entry in listing:
                self._entry(f"/proc/self/fd/{descriptor}/{entry.name}", path, entry.name)
        query = "SELECT path FROM entries WHERE parent = ? AND pass < ? LIMIT 1"
        while gone := self._index.execute(query, (path, self._pass)).fetchone():
            self._emit("remove", os.fsdecode(gone[0].rpartition(b"/")[2]))
            self._forget(gone[0])
        status = os.fstat(descriptor)
        metadata = _metadata(f"/proc/self/fd/{descriptor}/.", status)
        self._check(os.fstat(descriptor))
        self._emit("leave", metadata)

    def _entry(self, location: str, parent: bytes, name: str) -> None:
        path = parent + b"/" + os.fsencode(name)
        with contextlib.ExitStack() as stack:
            try:
                status = os.lstat(location)
                descriptor, target = -1, ""
                if stat.S_ISDIR(status.st_mode) or stat.S_ISREG(status.st_mode):
                    descriptor = stack.enter_context(_opened(location, os.O_NOFOLLOW))
                    status = os.fstat(descriptor)
                elif stat.S_ISLNK(status.st_mode):
                    target = os.readlink(location)  # noqa: PTH115 - a path would be normalized
                metadata = _metadata(location, status)
            except OSError as error:
                if error.errno not in _REPLACED:
                    raise OSError(error.errno, error.strerror, os.fsdecode(path)) from None
                self._is_stable = False
                return
            if stat.S_ISDIR(status.st_mode):
                self._emit("enter", name, self._record(path, "directory")[1] is None)
                self._directory(descriptor, path)
            elif stat.S_ISREG(status.st_mode):
                self._file(descriptor, path, name, status, metadata)
                self._check(os.fstat(descriptor))
            elif not stat.S_ISSOCK(status.st_mode):  # its server creates it again
                self._record(path, "node")
                self._emit("node", name, metadata | {"target": target, "rdev": status.st_rdev})
                self._check(status)

    def _record(self, path: bytes, identity: str) -> tuple[int, str | None]:
        """Mark an entry as seen. Return its ID, and its signature, which is None if it is new."""
        update = (
            "UPDATE entries SET pass = ? WHERE path = ? AND identity = ? RETURNING id, signature"
        )
        if rows := self._index.execute(update, (self._pass, path, identity)).fetchall():
            return rows[0][0], rows[0][1]
        self._forget(path)
        row = (path, path.rpartition(b"/")[0], self._pass, identity)
        cursor = self._index.execute("INSERT INTO entries VALUES (NULL, ?, ?, ?, ?, '')", row)
        return cursor.lastrowid or 0, None

    def _forget(self, path: bytes) -> None:
        # `0` follows the slash. The blocks stay, because their file's ID is never used again.
        below = "DELETE FROM entries WHERE path = ? OR (path > ? AND path < ?)"
        self._index.execute(below, (path, path + b"/", path + b"0"))

    def _file(
        self, descriptor: int, path: bytes, name: str, status: os.stat_result, metadata: object
    ) -> None:
        identity = f"{status.st_dev}:{status.st_ino}"
        query = "SELECT path FROM entries WHERE identity = ? AND pass = ? AND path != ?"
        parameters = (identity, self._pass, path)
        if status.st_nlink > 1 and (first := self._index.execute(query, parameters).fetchone()):
            self._record(path, "link")
            self._emit("link", name, os.fsdecode(first[0]).split("/")[1:])
            return
        id, known = self._record(path, identity)
        signature = f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"
        if signature == known:
            return
        age_s = time.time() - status.st_ctime
        if age_s < _TIME_RESOLUTION_S or (age_s < _WRITEBACK_S and self._output.is_holding):
            signature = ""  # the next pass reads it again
        elif age_s < _WRITEBACK_S:
            os.fdatasync(descriptor)
        self._emit("file", name, status.st_size, known is None)
        self._content(descriptor, id, status.st_size)
        self._emit("close", metadata)
        self._index.execute("UPDATE entries SET signature = ? WHERE id = ?", (signature, id))

    def _content(self, descriptor: int, id: int, size: int) -> None:
        """Send the blocks that differ from those at the receiver. Holes take no time."""
        count, number = -(-size // BLOCK_BYTES), 0
        query = (
            "SELECT number, digest FROM blocks WHERE file = ? AND number >= ? ORDER BY 1 LIMIT 1"
        )
        while number < count:
            sent, sent_digest = self._index.execute(query, (id, number)).fetchone() or (count, b"")
            number = min(sent, _next_data(descriptor, number, count))
            if number >= count:
                break
            offset = number * BLOCK_BYTES
            length = min(BLOCK_BYTES, size - offset)
            block = os.pread(descriptor, length, offset).ljust(length, b"\0")
            digest = hashlib.sha256(block).digest()
            if digest != sent_digest if number == sent else block != _ZEROS[:length]:
                self._emit("data", offset, length)
                self._output.write(block)
                self._index.execute("REPLACE INTO blocks VALUES (?, ?, ?)", (id, number, digest))
            number += 1
        self._index.execute("DELETE FROM blocks WHERE file = ? AND number >= ?", (id, count))


@contextlib.contextmanager
def _opened(path: str, flags: int) -> Iterator[int]:
    # Without O_NONBLOCK, a named pipe in place of a file would block.
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _next_data(descriptor: int, number: int, count: int) -> int:
    """Return the first block from `number` on that isn't a hole, or else `count`."""
    try:
        return os.lseek(descriptor, number * BLOCK_BYTES, os.SEEK_DATA) // BLOCK_BYTES
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return count


def _metadata(location: str, status: os.stat_result) -> dict[str, Any]:
    attributes = attributes_of(location)
    return {
        "mode": status.st_mode,
        "uid": status.st_uid,
        "gid": status.st_gid,
        "mtime_ns": status.st_mtime_ns,
        "attributes": {name: base64.b64encode(text).decode() for name, text in attributes.items()},
    }
