"""Writes a backup archive to a binary stream, without temporary files and in bounded memory.

The stream needs only a `write` method, and the writer only a public key. The summary is written
last, so the output of a failed backup never passes for an archive.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import tarfile
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import IO, cast

from funker.backup.archive_format import (
    MANIFEST,
    SUMMARY,
    ArchiveInfo,
    Manifest,
    MemberRules,
    Summary,
)
from funker.backup.compression import Compressor
from funker.backup.encryption import encrypting, parse_public_key
from funker.backup.errors import BackupError
from funker.backup.streams import CHUNK_BYTES, Progress, ignore_progress, observed

#: A stream of unknown length is split into members of this size, because tar needs sizes upfront.
PART_BYTES = 16 * 1024 * 1024


class ArchiveWriter:
    """Adds members to an archive. Not thread-safe."""

    def __init__(self, tar: tarfile.TarFile, compressor: Compressor, on_progress: Progress) -> None:
        self._compressor = compressor
        self._tar = tar
        self._on_progress = on_progress
        self._rules = MemberRules()
        self._written_bytes = 0
        self._expected_bytes = 0

    def expect(self, size: int) -> None:
        """Add to the estimate of the content's size, which progress is measured against."""
        self._expected_bytes += size

    def add(self, name: str, member: tarfile.TarInfo, content: IO[bytes] | None = None) -> None:
        """Add a file, directory or link under `name`, with the metadata of `member`."""
        entry = tarfile.TarInfo(name)
        entry.type = member.type
        entry.size = member.size
        entry.mode = member.mode & 0o777
        entry.mtime = int(member.mtime)
        entry.linkname = member.linkname
        self._rules.check(entry)
        self._tar.addfile(entry, observed(content, self._count) if content else None)
        self._tar.members.clear()  # type: ignore[attr-defined]  # tarfile keeps every header

    def add_file(self, name: str, content: IO[bytes], size: int) -> None:
        """Add a file that only its owner may read."""
        member = tarfile.TarInfo()
        member.size = size
        member.mode = 0o600
        member.mtime = int(time.time())
        self.add(name, member, content)

    def add_bytes(self, name: str, content: bytes) -> None:
        self.add_file(name, io.BytesIO(content), len(content))

    def add_parts(self, name: str, content: IO[bytes]) -> int:
        """Add a stream of unknown length as the files `NAME.000000`, ..., and return its size."""
        size = 0
        for number, part in enumerate(iter(lambda: content.read(PART_BYTES), b"")):
            self._compressor.adapt_to(part)
            self.add_bytes(f"{name}.{number:06}", part)
            size += len(part)
        self._compressor.adapt_to(b"")
        return size

    def _count(self, chunk: bytes) -> None:
        self._written_bytes += len(chunk)
        self._on_progress(self._written_bytes, self._expected_bytes)


def write_archive(
    output: IO[bytes],
    public_key: str,
    backend: str,
    export: Callable[[ArchiveWriter], Summary],
    *,
    on_progress: Progress = ignore_progress,
) -> ArchiveInfo:
    """Write an archive with the members that `export` adds. Doesn't flush or close `output`.

    Raises `BadKey`, `BackupError` if `output` fails, or the errors of `export`.
    """
    recipient = parse_public_key(public_key)
    manifest = Manifest(backend=backend, created=datetime.now(UTC).replace(microsecond=0))
    measured = _MeasuredOutput(output)
    try:
        with (
            encrypting(cast("IO[bytes]", measured), recipient) as plaintext,
            contextlib.closing(Compressor(plaintext)) as compressor,
            tarfile.TarFile(fileobj=compressor, mode="w", copybufsize=CHUNK_BYTES) as tar,
        ):
            archive = ArchiveWriter(tar, compressor, on_progress)
            archive.add_bytes(MANIFEST, manifest.model_dump_json(indent=2).encode())
            summary = export(archive)
            archive.add_bytes(SUMMARY, summary.model_dump_json(indent=2).encode())
    except Exception:
        # A backend may have mistaken the broken pipe for a failure of its own disk or engine.
        if measured.error is None:
            raise
        raise write_error(measured.error) from measured.error
    return ArchiveInfo(manifest, summary, measured.size, measured.digest.hexdigest())


def write_error(error: OSError) -> BackupError:
    return BackupError(
        f"can't write the archive: {error.strerror or error}",
        hint="Check the destination's path, permissions and free space.",
    )


class _MeasuredOutput:
    def __init__(self, output: IO[bytes]) -> None:
        self._output = output
        self.size = 0
        self.digest = hashlib.sha256()
        self.error: OSError | None = None

    def write(self, data: bytes) -> int:
        try:
            count = self._output.write(data)
        except OSError as error:
            self.error = error
            raise
        self.size += count
        self.digest.update(data[:count])
        return count
