"""Stores the files of sessions in a directory that all replicas share.

    SESSION_DIRECTORY/funker-sandbox/
        lock                      held while sessions are created or deleted after their expiry
        SHA256_OF_HANDLE/
            session.json          {"format": 1}. Its mtime is the last use, and it is the lock
            files/                only regular files and directories
            incoming              a file that is being written

The code never has access to this directory. A run gets a copy of the files, and its changes are
saved afterwards. So a run that is stopped changes nothing, and runs and uploads may overlap.
"""

import contextlib
import fcntl
import hashlib
import io
import json
import os
import secrets
import shutil
import stat
import time
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import BinaryIO

import limits
import workspace
from workspace import Entry, Listing

FORMAT = 1
_METADATA = "session.json"
_DIRECTORY = os.environ.get("SESSION_DIRECTORY", "")
_ROOT = Path(_DIRECTORY, "funker-sandbox")


class SessionError(Exception):
    """A problem with a session. The message is for the model or its user."""


class SessionNotFound(SessionError):
    def __init__(self) -> None:
        super().__init__('The session is unknown, or has expired. session="new" starts another.')


class Session:
    """A session's files. All methods raise `SessionError` if the session doesn't exist."""

    def __init__(self, handle: str) -> None:
        _require_storage()
        self.handle = handle
        # Hashed, so that a handle is never part of a path, and a listing reveals no handle.
        self._directory = _ROOT / hashlib.sha256(handle.encode(errors="replace")).hexdigest()
        self._files = self._directory / "files"

    def initialize(self) -> None:
        self._files.mkdir(parents=True)
        (self._directory / _METADATA).write_text(json.dumps({"format": FORMAT}))

    def check_exists(self) -> None:
        with self._locked():
            pass

    def sizes(self) -> dict[str, int]:
        """Return the size of each file, sorted by path."""
        with self._locked():
            listing = workspace.scan(self._files)
        return {name: entry.size for name, entry in sorted(listing.items()) if entry.is_file}

    def copy_to(self, directory: Path) -> None:
        with self._locked():
            for name, entry in workspace.scan(self._files).items():
                if entry.is_directory:
                    (directory / name).mkdir()
                else:
                    shutil.copyfile(self._files / name, directory / name)
                    os.utime(directory / name, ns=(entry.modified_ns, entry.modified_ns))

    def save_changes(self, directory: Path, *, before: Listing, after: Listing) -> None:
        """Apply a run's changes of `directory`. Raises `QuotaExceeded` without changing a file."""
        kept = {name: entry for name, entry in after.items() if entry.is_file or entry.is_directory}
        written = {name: entry for name, entry in kept.items() if before.get(name) != entry}
        removed = {
            name
            for name, entry in before.items()
            if name not in kept or kept[name].is_file != entry.is_file
        }
        with self._locked():
            stored = workspace.scan(self._files)
            remaining = {name: entry for name, entry in stored.items() if name not in removed}
            merged = _merged(remaining, written)
            for name in sorted(removed & stored.keys(), reverse=True):
                if stored[name].is_file:
                    (self._files / name).unlink()
                elif name not in merged or merged[name].is_file:  # else it has a new upload
                    (self._files / name).rmdir()
            for name, entry in written.items():
                if entry.is_directory:
                    (self._files / name).mkdir(parents=True, exist_ok=True)
                else:
                    with (directory / name).open("rb") as source:
                        self._write(name, source)
                    os.utime(self._files / name, ns=(entry.modified_ns, entry.modified_ns))

    def upload(self, files: Mapping[str, bytes]) -> None:
        """Add or replace files. Raises `QuotaExceeded` without changing a file."""
        written = {name: Entry(stat.S_IFREG, len(content)) for name, content in files.items()}
        with self._locked():
            _merged(workspace.scan(self._files), written)
            for name, content in files.items():
                self._write(name, io.BytesIO(content))

    def open_file(self, name: str) -> BinaryIO:
        """Open a file for reading. Later changes don't affect it. Raises `OSError`."""
        with self._locked():
            return (self._files / name).open("rb")

    def delete_file(self, name: str) -> None:
        """Raises `OSError` if there is no such file."""
        with self._locked():
            (self._files / name).unlink()

    def delete(self) -> None:
        with self._locked():
            (self._directory / _METADATA).unlink()
        shutil.rmtree(self._directory, ignore_errors=True)

    def _write(self, name: str, source: BinaryIO) -> None:
        incoming = self._directory / "incoming"
        with incoming.open("wb") as target:
            shutil.copyfileobj(source, target)
        (self._files / name).parent.mkdir(parents=True, exist_ok=True)
        incoming.replace(self._files / name)

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        """Lock the session, and postpone its expiry."""
        path = self._directory / _METADATA
        try:
            metadata = path.open("r+")
        except FileNotFoundError:
            raise SessionNotFound from None
        with metadata:
            fcntl.flock(metadata, fcntl.LOCK_EX)
            if _has_expired(self._directory):
                raise SessionNotFound
            if (version := json.load(metadata)["format"]) != FORMAT:
                raise SessionError(
                    f"The session has format {version}. This sandbox reads {FORMAT}."
                )
            os.utime(path)
            yield


def prepare() -> None:
    """Create the storage when a replica starts, so that a wrong directory fails the deploy."""
    if _DIRECTORY:
        if not _ROOT.is_absolute():
            raise ValueError(f"SESSION_DIRECTORY must be an absolute path, not {_DIRECTORY}")
        _ROOT.mkdir(mode=0o700, exist_ok=True)
        with _locked_storage():
            _delete_expired()


def create() -> Session:
    """Delete the expired sessions, and start a new one. Raises `SessionError`."""
    session = Session(secrets.token_hex(16))
    try:
        with _locked_storage():
            if _delete_expired() >= limits.MAX_SESSIONS:
                raise SessionError(
                    f"All {limits.MAX_SESSIONS} sessions are in use. Go on without `session`."
                )
            session.initialize()
    except PermissionError as error:
        raise RuntimeError(f"deploy the sandbox with `--writable {_DIRECTORY}`") from error
    return session


def _require_storage() -> None:
    if not _DIRECTORY:
        raise SessionError(
            "This sandbox has no sessions, because it was deployed without SESSION_DIRECTORY. "
            "Go on without `session`."
        )


def _merged(stored: Listing, written: Listing) -> Listing:
    """Return the listing after a write. Raises `SessionError` or `QuotaExceeded`."""
    directory = Entry(stat.S_IFDIR, 0)
    parents = {
        str(parent): directory
        for name in (*stored, *written)
        for parent in PurePosixPath(name).parents[:-1]
    }
    merged = dict(parents)
    for name, entry in (*stored.items(), *written.items()):
        if merged.setdefault(name, entry).is_file != entry.is_file:
            raise SessionError(f"{name!r} can't be both a file and a directory.")
        merged[name] = entry
    workspace.check_quota(merged.values())
    return merged


@contextlib.contextmanager
def _locked_storage() -> Iterator[None]:
    with (_ROOT / "lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _delete_expired() -> int:
    """Return the number of remaining sessions. The caller holds the storage's lock."""
    remaining = 0
    for directory in _ROOT.iterdir():
        if not directory.is_dir():
            continue
        if _has_expired(directory):
            shutil.rmtree(directory, ignore_errors=True)
        else:
            remaining += 1
    return remaining


def _has_expired(directory: Path) -> bool:
    try:
        return time.time() > (directory / _METADATA).stat().st_mtime + limits.SESSION_SECONDS
    except FileNotFoundError:  # deleted, or its creation was interrupted
        return True
