"""Fills an unused state directory from a backup archive, and marks its controller as paused.

The archive is extracted to a staging directory first, so a full disk or an invalid member changes
nothing. The state directory may have another path than the original.
"""

from __future__ import annotations

import contextlib
import os
import re
import sqlite3
import time
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from funker.backends.errors import NoController
from funker.backends.installation_format import FIRST_FORMAT
from funker.backends.local import agent_api
from funker.backends.local.backup import files, volumes
from funker.backends.local.install import saved_settings
from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.store_backend import ALERTS, RESTORE_MARKER, stored_keys
from funker.backup.errors import BadArchive
from funker.backup.job_snapshot import count_jobs, has_store
from funker.backup.reader import Archive, Member
from funker.backup.restore_state import RestoreMarker, needs_import
from funker.backup.volumes.members import is_volume
from funker.backup.volumes.unpacking import has_files
from funker.notifications import stored_state
from funker.progress_log import report_progress, report_warning

_CLEANUP_HINT = (
    "To start from an empty directory, set FUNKER_STATE_DIR, or run `funker down` and move {} away."
)
_ROUTER_ADDRESS = re.compile(r"^ROUTER_ADDRESS=.*$", re.MULTILINE)


def import_archive(state: StateDirectory, archive: Archive) -> None:
    """Raises `TargetInUse`, `BadArchive` or `StateUnusable`."""
    digest = archive.info.sha256
    with state.translate_errors():
        existing = _existing(state)
    hint = _CLEANUP_HINT.format(state.root)
    store = FileStore(state)
    if not needs_import(RESTORE_MARKER.get(store), digest, existing=existing, cleanup_hint=hint):
        return
    report_progress(f"restoring {state.root}")
    state.create()
    staged = StateDirectory(state.root / files.STAGING)
    with state.acquire_agent_lock() as lock, state.translate_errors():
        try:
            remove_tree(staged.root)
            staged.root.mkdir(mode=0o700)
            with archive.members() as members:
                _extract((each for each in members if not is_volume(each)), staged.root)
            _adapt(staged, state)
            RESTORE_MARKER.put(store, RestoreMarker(archive=digest))
            _move_into_place(staged, state)
            _restore_volumes(state, archive)
            RESTORE_MARKER.put(store, RestoreMarker(archive=digest, is_imported=True))
        finally:
            remove_tree(staged.root)
            lock.truncate(0)


def _restore_volumes(state: StateDirectory, archive: Archive) -> None:
    """A volume that has files may be newer than the archive, and stays as it is."""
    missing = []
    for volume in archive.info.summary.volumes:
        if has_files(volumes.directory_for(state, volume.name)):
            report_warning(f"{volume.name} keeps the files that it has. `--volume` replaces them")
        else:
            missing.append(volume)
    volumes.require_space(state, missing)
    for line in volumes.restore(state, archive, missing):
        report_progress(line)


def _existing(state: StateDirectory) -> list[str]:
    """Describe what a restore would overwrite, apart from a stopped controller's own keys."""
    keys = stored_keys(FileStore(state))
    existing = [
        *(f"the function {name}" for name in state.stored()),
        *(f"the key {key.name}" for key in keys if not key.for_others),
        *(f"the secret {path.name}" for path in state.contents("secret").glob("[!.]*")),
    ]
    try:
        if has_store(state.jobs) and count_jobs(state.jobs):
            existing.append("jobs")
    except sqlite3.Error:
        existing.append("a job store that can't be read")
    with contextlib.suppress(NoController):
        agent_api.send_request(state, "status")
        existing.insert(0, "a running controller")
    return existing


def _extract(members: Iterable[Member], destination: Path) -> None:
    """Extract to an empty directory. The reader has rejected paths that could leave it."""
    directory_modes = {}
    for member in members:
        prefix, _, relative = member.name.partition("/")
        if prefix != files.PREFIX or not relative:
            raise BadArchive(f"the member {member.name!r} is unknown")
        if not files.is_backed_up(relative.partition("/")[0]):
            raise BadArchive(f"the member {member.name!r} doesn't belong to a backup")
        path = destination / relative
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if member.header.isdir():
            path.mkdir(mode=0o700, exist_ok=True)
            directory_modes[path] = member.header.mode & 0o755 | 0o500
        elif member.header.issym():
            path.symlink_to(member.header.linkname)
        else:
            write_file(member, path)
    for path, mode in directory_modes.items():  # last, because snapshots are read-only
        path.chmod(mode)


def write_file(member: Member, path: Path) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.writelines(member.chunks)
        file.flush()
        os.fchmod(file.fileno(), member.header.mode & 0o755)
        os.fsync(file.fileno())


def _adapt(staged: StateDirectory, state: StateDirectory) -> None:
    """Pause the controller, and replace the paths and alerts of the original machine."""
    if not staged.router_key.is_file():
        raise BadArchive("it has no router key")
    # Without a number of its own, the archive would keep that of the new directory.
    staged.save_format(staged.stored_format() or FIRST_FORMAT)
    address = f"ROUTER_ADDRESS={state.router_endpoint}"
    for path in (staged.client_key, staged.gateway_key, *staged.functions.glob("*.key")):
        if path.exists():
            staged.write(path, _ROUTER_ADDRESS.sub(lambda _: address, path.read_text()))
    options = saved_settings.read(staged)
    settings = {**options.settings, "FUNKER_PAUSED": "1"}
    if directory := settings.get("FUNKER_CERTIFICATES"):
        settings["FUNKER_CERTIFICATES"] = str(state.certificates / Path(directory).name)
    saved_settings.write(staged, replace(options, settings=settings))
    if alerts := ALERTS.get(FileStore(staged)):
        ALERTS.put(FileStore(staged), stored_state.restored(alerts, time.time()))


def _move_into_place(staged: StateDirectory, state: StateDirectory) -> None:
    """Replace the entries that the archive has. Others may be the user's own files."""
    # SQLite would apply an earlier store's write-ahead log to the restored one.
    for path in state.root.glob(f"{state.jobs.name}*"):
        path.unlink()
    # The first router would apply the access in an earlier router's cached catalogue.
    remove_tree(state.dispatch_log)
    for source in sorted(staged.root.iterdir()):
        target = state.root / source.name
        if target.is_symlink() or not target.is_dir():
            target.unlink(missing_ok=True)
        else:
            remove_tree(target)
        source.rename(target)
