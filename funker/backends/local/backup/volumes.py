"""Saves the volumes of local functions in an archive, and restores them."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from funker.backends.local.backup import pack_program
from funker.backends.local.builder.volumes import directory_of
from funker.backends.local.state import StateDirectory
from funker.backup.archive_format import SavedVolume
from funker.backup.errors import BackupError, BadArchive
from funker.backup.reader import Archive
from funker.backup.streams import chunks_of, file_of
from funker.backup.volumes import members, packing, unpacking
from funker.backup.volumes.members import VolumeWriter
from funker.backup.writer import ArchiveWriter
from funker.progress_log import report_progress
from funker.spec import Mount, backup_label
from funker.spec.environments import temporary_owner


@dataclass
class Volume:
    directory: Path
    users: list[str] = field(default_factory=list)
    writers: list[str] = field(default_factory=list)
    is_included: bool = False


def volumes_of(state: StateDirectory) -> dict[str, Volume]:
    """Return the volumes by name. That of a volume in a given directory is its path."""
    volumes = {path.name: Volume(path) for path in sorted(state.volumes.glob("*/"))}
    for name, record in state.records().items():
        for mount in () if temporary_owner(record.spec.labels) else record.spec.mounts:
            directory = directory_of(state, mount)
            key = str(directory) if mount.volume_options else mount.source
            volume = volumes.setdefault(key, Volume(directory))
            volume.users.append(name)
            volume.writers += [] if mount.read_only else [name]
            volume.is_included |= backup_label.includes(
                record.spec.labels, mount.target, default=True
            )
    return volumes


def save(state: StateDirectory, archive: ArchiveWriter, writer: VolumeWriter) -> list[str]:
    """Add the volumes that belong to a backup, and describe the others."""
    omitted = []
    for name, volume in volumes_of(state).items():
        if not volume.is_included:
            omitted.append(f"the volume {name} of {', '.join(volume.users) or 'no function'}")
        elif volume.directory.is_dir():
            archive.expect(packing.used_bytes(str(volume.directory)))
            writer.add(name, _stream(state, volume))
        else:
            writer.fail(name, f"its directory {volume.directory} is missing")
    return omitted


def _stream(state: StateDirectory, volume: Volume) -> Generator[bytes]:
    with subprocess.Popen(
        [sys.executable, "-P", "-m", pack_program.__name__, volume.directory, *volume.writers],
        env={**os.environ, "FUNKER_STATE_DIR": str(state.root), "TMPDIR": str(state.root)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        yield from chunks_of(process.stdout)
        reason = process.stderr.read().decode(errors="replace").strip().rpartition("\n")[2]
    if process.returncode:
        raise BackupError(reason or "the program that reads it was killed")


def directory_for(state: StateDirectory, name: str) -> Path:
    """Return where a volume of an archive belongs. Raises `BackupError`."""
    if volume := volumes_of(state).get(name):
        return volume.directory
    if not Mount(source=name, target="/").has_plain_name:
        raise BackupError(f"no function mounts {name}", hint="Deploy one that does first.")
    return state.volumes / name


def require_space(state: StateDirectory, volumes: Collection[SavedVolume]) -> None:
    """The present files count, too, because they are copied to another volume."""
    directories = [directory_for(state, volume.name) for volume in volumes]
    needed = sum(volume.size for volume in volumes) + sum(
        map(packing.used_bytes, map(str, directories))
    )
    if (missing := needed - shutil.disk_usage(state.root).free) > 0:
        raise BackupError(f"the restore needs {missing // 2**20 + 1} MiB more free disk space")


def restore(
    state: StateDirectory, archive: Archive, volumes: Sequence[SavedVolume]
) -> Iterator[str]:
    """Replace the files of volumes whose users are stopped, and yield a line for each change."""
    for volume, chunks in members.streams(archive, volumes):
        report_progress(f"restoring {volume.name}")
        directory, kept = directory_for(state, volume.name), None
        if unpacking.has_files(directory):
            kept = state.volumes / members.name_for_present_copy(volume.name)
        _install(volume.name, chunks, directory, kept)
        yield f"restored {volume.name}"
        if kept:
            yield f"its previous files are in {kept}"


def _install(name: str, chunks: Iterable[bytes], directory: Path, kept: Path | None) -> None:
    try:
        directory.mkdir(parents=True, exist_ok=True)
        if kept:
            kept.mkdir(parents=True)
        unpacking.install(file_of(chunks), directory, kept)
    except (unpacking.BadStream, KeyError, TypeError, ValueError, OverflowError) as error:
        raise BadArchive(f"the volume {name} is invalid: {error}") from None
    except (packing.Unstable, OSError) as error:
        raise BackupError(f"can't restore {name}: {error}") from None
