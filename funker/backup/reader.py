"""Checks and reads a backup archive, in bounded memory.

An archive is untrusted input. Opening it reads it to the end once, so that a restore starts only
with a complete archive. Every pass applies the same rules, in case the file changes in between.
"""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import os
import tarfile
import zlib
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import IO, NamedTuple

from pyrage.x25519 import Identity

from funker.backup.archive_format import (
    MANIFEST,
    SUMMARY,
    ArchiveInfo,
    Manifest,
    MemberRules,
    Summary,
    parse,
    parse_manifest,
)
from funker.backup.encryption import decrypting
from funker.backup.errors import BadArchive
from funker.backup.streams import (
    CHUNK_BYTES,
    Progress,
    chunks_of,
    ignore_progress,
    observed,
)

#: The size limit of members that are read into memory.
_MAX_DOCUMENT_BYTES = 64 * 1024 * 1024


class Member(NamedTuple):
    """A file, directory or link. Its content can only be read until the next member is."""

    header: tarfile.TarInfo
    chunks: Iterator[bytes]

    @property
    def name(self) -> str:
        return self.header.name

    def read(self) -> bytes:
        """Return the whole content of a small file. Raises `BadArchive`."""
        if self.header.size > _MAX_DOCUMENT_BYTES:
            raise BadArchive(f"the member {self.name!r} is too large")
        return b"".join(self.chunks)


class Archive:
    """A checked archive in a seekable file.

    Raises `BadKey`, `BadArchive` or `IncompatibleArchive`.
    """

    def __init__(
        self,
        file: IO[bytes],
        identities: Sequence[Identity],
        *,
        on_progress: Progress = ignore_progress,
    ) -> None:
        self._file = file
        self._identities = identities
        #: Gets the progress of each pass.
        self.on_progress = on_progress
        self._size = file.seek(0, os.SEEK_END)
        self.info = self._check()

    @contextlib.contextmanager
    def members(self) -> Iterator[Iterator[Member]]:
        """Yield an iterator over the members between the manifest and the summary."""
        with contextlib.closing(self._read(lambda _: None)) as members:
            yield (member for member in members if member.name not in (MANIFEST, SUMMARY))

    def _check(self) -> ArchiveInfo:
        digest = hashlib.sha256()
        manifest: Manifest | None = None
        summary: Summary | None = None
        with contextlib.closing(self._read(digest.update)) as members:
            for member in members:
                if manifest is None:
                    manifest = parse_manifest(member.read())
                elif member.name == SUMMARY:
                    summary = parse(Summary, SUMMARY, member.read())
        assert manifest is not None
        assert summary is not None
        return ArchiveInfo(manifest, summary, self._size, digest.hexdigest())

    def _read(self, on_chunk: Callable[[bytes], None]) -> Generator[Member]:
        """Yield all members. `on_chunk` gets the encrypted content."""

        def observe(chunk: bytes) -> None:
            on_chunk(chunk)
            self.on_progress(self._file.tell(), self._size)

        self._file.seek(0)
        rules = MemberRules()
        last_name = ""
        with (
            decrypting(observed(self._file, observe), self._identities) as plaintext,
            _format_errors(),
            gzip.GzipFile(fileobj=plaintext, mode="rb") as uncompressed,
            tarfile.open(fileobj=uncompressed, mode="r|") as tar,
        ):
            while (header := tar.next()) is not None:
                tar.members.clear()  # type: ignore[attr-defined]  # tarfile keeps every header
                rules.check(header)
                if not last_name and header.name != MANIFEST:
                    raise BadArchive(f"it doesn't start with {MANIFEST}")
                last_name = header.name
                yield Member(header, _content(tar, header))
            while uncompressed.read(CHUNK_BYTES):  # the last chunk proves that nothing is missing
                pass
        if last_name != SUMMARY:
            raise BadArchive("it is incomplete, because the backup didn't finish")


def _content(tar: tarfile.TarFile, header: tarfile.TarInfo) -> Iterator[bytes]:
    with _format_errors():
        if header.isreg() and (file := tar.extractfile(header)):
            yield from chunks_of(file)


@contextlib.contextmanager
def _format_errors() -> Iterator[None]:
    try:
        yield
    except tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError:
        raise BadArchive("its content isn't a complete tar.gz file") from None
