"""The cache of fetched repositories, with one directory per repository and ref.

    $XDG_CACHE_HOME/funker/sources/HASH/
        lock           held by the command that fetches, while others wait
        current.json   the newest cached commit; replaced atomically
        COMMIT/        the commit's files, without `.git`

A commit's directory is immutable. An update adds a directory, so that running builds aren't
affected. Older commits are evicted a day after their last use.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
import re
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

#: A full commit hash: SHA-1, or SHA-256 in newer repositories.
COMMIT = re.compile(r"[0-9a-f]{40}(?:[0-9a-f]{24})?")

#: Time from the last use of an older commit to its eviction.
CACHE_TTL_S = 86400.0

#: The name prefix of the temporary directory of a fetch in progress.
_SCRATCH_PREFIX = "fetching-"


class Checkout(NamedTuple):
    commit: str
    fetched: float  # Unix time at which this was last confirmed as the remote's newest commit
    subject: str = ""


class RepositoryCache:
    """The cached commits of one repository at one ref. Any method may raise `OSError`.

    Every method except `path` needs the lock.
    """

    def __init__(self, url: str, ref: str) -> None:
        url = url.removesuffix("/").removesuffix(".git")
        key = hashlib.sha256(json.dumps([url, ref]).encode()).hexdigest()
        self.directory = _user_cache() / "funker" / "sources" / key[:24]

    def path(self, commit: str) -> Path:
        return self.directory / commit

    @contextlib.contextmanager
    def locked(self, waiting: Callable[[], None]) -> Iterator[None]:
        """Hold the lock. Call `waiting` first if another command holds the lock."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (self.directory / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                waiting()
                fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def current(self) -> Checkout | None:
        """Return the newest usable copy, or None."""
        try:
            record = json.loads((self.directory / "current.json").read_bytes())
            copy = Checkout(
                str(record["commit"]), float(record["fetched"]), str(record.get("subject", ""))
            )
        except FileNotFoundError, ValueError, KeyError, TypeError:
            return None
        return copy if COMMIT.fullmatch(copy.commit) and self.path(copy.commit).is_dir() else None

    def record(self, copy: Checkout, *, repository: str, ref: str) -> None:
        """Record the newest checkout. `repository` and `ref` are stored only as information."""
        text = json.dumps({"repository": repository, "ref": ref, **copy._asdict()})
        temporary = self.directory / "current.json.new"
        temporary.write_text(text)
        temporary.replace(self.directory / "current.json")

    @contextlib.contextmanager
    def scratch(self) -> Iterator[Path]:
        with tempfile.TemporaryDirectory(prefix=_SCRATCH_PREFIX, dir=self.directory) as scratch:
            yield Path(scratch)

    def put(self, files: Path, commit: str) -> None:
        if not self.path(commit).exists():
            files.rename(self.path(commit))

    def mark_used(self, commit: str) -> None:
        """Mark a commit as used. Evict old commits, and leftovers of interrupted fetches."""
        os.utime(self.path(commit))
        for entry in self.directory.iterdir():
            is_old = (
                COMMIT.fullmatch(entry.name) and time.time() - entry.stat().st_mtime > CACHE_TTL_S
            )
            if is_old or entry.name.startswith(_SCRATCH_PREFIX):
                shutil.rmtree(entry)


def _user_cache() -> Path:
    configured = Path(os.environ.get("XDG_CACHE_HOME") or "")
    return configured if configured.is_absolute() else Path.home() / ".cache"
