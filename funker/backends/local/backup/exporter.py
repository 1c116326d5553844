"""Writes the state directory to a backup archive. The controller may be running."""

from __future__ import annotations

import contextlib
import io
import os
import sqlite3
import stat
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from funker.backends.errors import NoController
from funker.backends.labelled_store import VERSION_LABEL
from funker.backends.local.backup import files, volumes
from funker.backends.local.builder.snapshot import referenced_snapshots
from funker.backends.local.install import saved_settings
from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.store_backend import JOBS_GIVEN_UP, RESTORE_MARKER, stored_keys
from funker.backup.archive_format import Summary
from funker.backup.job_snapshot import count_jobs, has_store, job_snapshot
from funker.backup.restore_state import require_complete
from funker.backup.volumes.members import LOCAL_JOB_STORE, VolumeWriter
from funker.backup.writer import ArchiveWriter
from funker.progress_log import report_progress


def export(state: StateDirectory, archive: ArchiveWriter) -> Summary:
    """Raises `BackupError`, `StateUnusable`, or `NoController` if there is nothing to back up."""
    require_complete(RESTORE_MARKER.get(FileStore(state)))
    if not state.router_key.exists():
        raise NoController(
            f"there is nothing to back up: no controller has run in {state.root}",
            hint="Check FUNKER_STATE_DIR, and the user who runs this command.",
        )
    with state.translate_errors():
        # Read the small files first: a slow output must not keep the lock from the autoscaler.
        with state.write_lock():
            small_files = list(_read_small_files(state))
            snapshots = sorted(referenced_snapshots(state))
            contents = _count(state)
        code = [
            path
            for name in snapshots
            for top in (state.code / name, state.code / f"{name}.json")
            if top.exists()
            for path in _walk(top)
        ]
        archive.expect(sum(path.lstat().st_size for path in code))
        for header, content in small_files:
            archive.add(header.name, header, io.BytesIO(content))
        saved = VolumeWriter(archive)
        try:
            contents["jobs"] = _add_jobs(state, archive)
        except sqlite3.Error as error:
            saved.fail(LOCAL_JOB_STORE, str(error))
        if given_up_at := JOBS_GIVEN_UP.get(FileStore(state)):
            saved.mark_given_up(LOCAL_JOB_STORE, given_up_at)
        report_progress("saving the functions' files")
        for path in code:
            header = _header(state, path, path.lstat())
            with path.open("rb") if header.isreg() else contextlib.nullcontext() as file:
                archive.add(header.name, header, file)
        omitted = volumes.save(state, archive, saved)
    return saved.summary(contents, [*omitted, *_omitted_jobs(state)])


def _read_small_files(state: StateDirectory) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    """Yield all files except the job store and the functions' code."""
    tops = [
        path
        for path in sorted(state.root.iterdir())
        if files.is_backed_up(path.name)
        and path.name not in (state.code.name, state.jobs.name, *files.VOLUMES)
    ]
    for path in (path for top in tops for path in _walk(top, follow_links=True)):
        with contextlib.suppress(FileNotFoundError):  # a temporary file has been renamed
            if path.is_file() and path.name != ".lock":
                header = _header(state, path, path.stat())
                content = path.read_bytes()
                header.size = len(content)
                yield header, content


def _walk(top: Path, *, follow_links: bool = False) -> Iterable[Path]:
    """Yield a path and everything below it, each directory before its content."""
    yield top
    if top.is_dir() and (follow_links or not top.is_symlink()):
        for child in sorted(top.iterdir()):
            yield from _walk(child, follow_links=follow_links)


def _header(state: StateDirectory, path: Path, status: os.stat_result) -> tarfile.TarInfo:
    header = tarfile.TarInfo(f"{files.PREFIX}/{path.relative_to(state.root)}")
    header.mode = stat.S_IMODE(status.st_mode)
    header.mtime = int(status.st_mtime)
    if stat.S_ISLNK(status.st_mode):
        header.type = tarfile.SYMTYPE
        header.linkname = str(path.readlink())
    elif stat.S_ISDIR(status.st_mode):
        header.type = tarfile.DIRTYPE
    else:
        header.size = status.st_size
    return header


def _store_settings(state: StateDirectory) -> list[str]:
    """Return the variables that name another job store than the one in the state directory."""
    settings = saved_settings.read(state).settings
    return [name for name in ("FUNKER_STORE", "FUNKER_STORE_FILE") if name in settings]


def _add_jobs(state: StateDirectory, archive: ArchiveWriter) -> int:
    """Add the job store, and return the number of jobs. Raises `sqlite3.Error`."""
    if not has_store(state.jobs):
        if state.store_marker.exists() and not _store_settings(state):
            raise sqlite3.Error(f"the job store {state.jobs} is missing or empty")
        return 0
    report_progress("saving the jobs")
    count = count_jobs(state.jobs)
    with job_snapshot(state.jobs) as copy:
        archive.expect(size := os.fstat(copy.fileno()).st_size)
        archive.add_file(f"{files.PREFIX}/{state.jobs.name}", copy, size)
    return count


def _count(state: StateDirectory) -> dict[str, int]:
    store = FileStore(state)
    return {
        "functions": len(state.stored()),
        "versions": len(store.items("config", VERSION_LABEL)),
        "keys": sum(not key.for_others for key in stored_keys(store)),
        "secrets": len(list(state.contents("secret").glob("[!.]*"))),
    }


def _omitted_jobs(state: StateDirectory) -> list[str]:
    return [
        f"the jobs in the database that {name} names, such as PostgreSQL"
        for name in _store_settings(state)
    ]
