"""Stores the streams of volumes in an archive, and finds them there."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Collection, Generator, Iterator, Sequence

from funker.backup.archive_format import SavedVolume, Summary
from funker.backup.errors import BackupError
from funker.backup.reader import Archive, Member
from funker.backup.streams import file_of
from funker.backup.writer import ArchiveWriter
from funker.progress_log import report_progress
from funker.protocol.errors import FunkerError

#: The directory with the streams, each of which is split into parts.
DIRECTORY = "data"


class VolumeWriter:
    """Adds volumes to an archive. One that fails doesn't cost the others."""

    def __init__(self, archive: ArchiveWriter) -> None:
        self._archive = archive
        self._saved: list[SavedVolume] = []
        self._failed: dict[str, str] = {}

    def add(self, name: str, stream: Generator[bytes], *, node: str = "") -> None:
        """`stream` raises `FunkerError` if the volume can't be saved."""
        report_progress(f"saving {name}")
        member = f"{DIRECTORY}/{len(self._saved) + len(self._failed)}"
        try:
            with contextlib.closing(stream):
                size = self._archive.add_parts(member, file_of(stream))
        except FunkerError as error:
            self.fail(name, error.message)
        else:
            self._saved.append(SavedVolume(name=name, member=member, size=size, node=node))

    def fail(self, name: str, reason: str) -> None:
        self._failed[name] = reason

    def summary(self, contents: dict[str, int], omitted: list[str]) -> Summary:
        contents = contents | ({"volumes": len(self._saved)} if self._saved else {})
        return Summary(contents=contents, omitted=omitted, volumes=self._saved, failed=self._failed)


def is_volume(member: Member) -> bool:
    return member.name.startswith(f"{DIRECTORY}/")


def named(archive: Archive, names: Collection[str]) -> list[SavedVolume]:
    """Return these volumes in the archive's order. Raises `BackupError` if it lacks one."""
    summary = archive.info.summary
    available = [volume.name for volume in summary.volumes]
    for name in sorted({*names} - {*available}):
        hint = f"It has {', '.join(available) or 'none'}."
        if name in summary.failed:
            hint = f"It couldn't be saved: {summary.failed[name]}. Name an earlier archive."
        raise BackupError(f"the archive has no volume {name}", hint=hint)
    return [volume for volume in summary.volumes if volume.name in names]


def streams(
    archive: Archive, volumes: Sequence[SavedVolume]
) -> Iterator[tuple[SavedVolume, Iterator[bytes]]]:
    """Yield the stream of each volume. It can only be read until the next one is."""
    wanted = {volume.member: volume for volume in volumes}
    if not wanted:
        return
    with archive.members() as members:
        for name, parts in itertools.groupby(members, lambda each: each.name.rpartition(".")[0]):
            if name in wanted:
                yield wanted.pop(name), (chunk for part in parts for chunk in part.chunks)
            if not wanted:
                return
    raise BackupError(f"the archive lacks the files of {next(iter(wanted.values())).name}")


def name_for_present_copy(name: str) -> str:
    """Return the name of the volume that keeps the files which a restore replaces."""
    plain = name.strip("/").replace("/", "-")
    safe = "".join(
        char if (char.isascii() and char.isalnum()) or char in "_.-" else "_" for char in plain
    )
    return f"{safe.lstrip('_.-')}-before-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
