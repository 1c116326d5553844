"""Stores the streams of volumes in an archive, and finds them there."""

from __future__ import annotations

import contextlib
import itertools
import tarfile
import time
from collections.abc import Callable, Collection, Generator, Iterator, Sequence
from typing import IO

from funker.backup.archive_format import SavedVolume, Summary
from funker.backup.errors import BackupError
from funker.backup.reader import Archive, Member
from funker.backup.streams import CHUNK_BYTES, chunks_of, file_of
from funker.backup.volumes import packing
from funker.backup.writer import ArchiveWriter
from funker.progress_log import report_progress
from funker.protocol.errors import FunkerError

#: The directory with the streams, each of which is split into parts.
DIRECTORY = "data"
#: The directory with plain files for each component of a swarm's controller that has a volume.
COMPONENTS = "volumes"
#: The user and group that own a component's files, as in the stack files. The default is root.
OWNERS = {"jobs": 10001}
#: The name of the local backend's job store in a summary.
LOCAL_JOB_STORE = "jobs.db"


class VolumeWriter:
    """Adds volumes to an archive. One that fails doesn't cost the others."""

    def __init__(self, archive: ArchiveWriter) -> None:
        self._archive = archive
        self._saved: list[SavedVolume] = []
        self._failed: dict[str, str] = {}
        self._given_up_at: dict[str, float] = {}

    def add(self, name: str, stream: Generator[bytes], *, node: str = "") -> None:
        """`stream` raises `FunkerError` if the volume can't be saved."""
        member = f"{DIRECTORY}/{len(self._saved) + len(self._failed)}"
        with contextlib.closing(stream):
            self._save(name, member, node, lambda: self._archive.add_parts(member, file_of(stream)))

    def add_files(
        self,
        name: str,
        component: str,
        files: Generator[tuple[tarfile.TarInfo, IO[bytes]]],
        *,
        node: str,
    ) -> None:
        """Like `add`, for the volume of a component."""
        member = f"{COMPONENTS}/{component}"

        def write() -> int:
            size = 0
            for header, content in files:
                size += header.size
                self._archive.expect(header.size)
                padded = file_of(self._padded(name, content))
                self._archive.add(f"{member}/{header.name}", header, padded)
                if name in self._failed:
                    break
            return size

        with contextlib.closing(files):
            self._save(name, member, node, write)

    def _save(self, name: str, member: str, node: str, write: Callable[[], int]) -> None:
        """Record the volume as saved or as failed. `write` returns its size."""
        report_progress(f"saving {name}")
        try:
            size = write()
        except FunkerError as error:
            self.fail(name, error.message)
        if name not in self._failed:
            self._saved.append(SavedVolume(name=name, member=member, size=size, node=node))

    def _padded(self, name: str, content: IO[bytes]) -> Iterator[bytes]:
        """Continue a file that breaks off with zeros, because its size is in the archive."""
        try:
            yield from chunks_of(content)
        except FunkerError as error:
            self.fail(name, error.message)
            yield from itertools.repeat(bytes(CHUNK_BYTES))

    def fail(self, name: str, reason: str) -> None:
        self._failed[name] = reason

    def mark_given_up(self, name: str, at: float) -> None:
        """Record when earlier data was given up, so that retention keeps its last archive."""
        self._given_up_at[name] = at

    def has(self, name: str) -> bool:
        return any(volume.name == name for volume in self._saved)

    def summary(self, contents: dict[str, int], omitted: list[str]) -> Summary:
        count = sum(not component_in(volume.member) for volume in self._saved)
        contents = contents | ({"volumes": count} if count else {})
        return Summary(
            contents=contents,
            omitted=omitted,
            volumes=self._saved,
            failed=self._failed,
            given_up_at={n: at for n, at in self._given_up_at.items() if n not in self._failed},
        )


def component_in(member: str) -> str:
    """Return the component to whose volume a member belongs. Empty for any other member."""
    return member.split("/")[1] if member.startswith(f"{COMPONENTS}/") else ""


def job_store_name(summary: Summary) -> str:
    names = (volume.name for volume in summary.volumes if component_in(volume.member) == "jobs")
    return next(names, LOCAL_JOB_STORE)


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
        for name, parts in itertools.groupby(members, _volume_of):
            if name in wanted:
                yield wanted.pop(name), _stream(name, parts)
            if not wanted:
                return
    raise BackupError(f"the archive lacks the files of {next(iter(wanted.values())).name}")


def _volume_of(member: Member) -> str:
    component = component_in(member.name)
    return f"{COMPONENTS}/{component}" if component else member.name.rpartition(".")[0]


def _stream(volume: str, parts: Iterator[Member]) -> Iterator[bytes]:
    if not (component := component_in(volume)):
        return (chunk for part in parts for chunk in part.chunks)
    files = (
        (file.name.removeprefix(f"{volume}/"), file.header.size, file.chunks) for file in parts
    )
    return packing.stream_of(files, owner=OWNERS.get(component, 0))


def name_for_present_copy(name: str) -> str:
    """Return the name of the volume that keeps the files which a restore replaces."""
    plain = name.strip("/").replace("/", "-")
    safe = "".join(
        char if (char.isascii() and char.isalnum()) or char in "_.-" else "_" for char in plain
    )
    return f"{safe.lstrip('_.-')}-before-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
