"""`funker restore --volume` and `--jobs`, in a state directory that is in use."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from dataclasses import replace

from funker.backends.errors import BackendError, Unsupported
from funker.backends.local import rollout
from funker.backends.local.backup import files, importer, volumes
from funker.backends.local.install import lifecycle, saved_settings
from funker.backends.local.state import StateDirectory
from funker.backends.operations.locks import enter_phase
from funker.backends.operations.manager import Operations
from funker.backup.errors import BackupError
from funker.backup.reader import Archive
from funker.backup.volumes import members
from funker.progress_log import report_progress


def refuse_node(node: str) -> None:
    if node:
        raise Unsupported("local", "node", hint="Leave it out: this backend has one node.")


def restore_volumes(
    state: StateDirectory, operations: Operations, archive: Archive, names: Collection[str]
) -> list[str]:
    """See `BackupManager.restore_volumes`."""
    saved = members.named(archive, names)

    def users() -> set[str]:
        known = volumes.volumes_of(state)
        return {user for name in names if name in known for user in known[name].users}

    state.create()
    with state.translate_errors(), operations.lock_all("restore of a volume", users):
        volumes.require_space(state, saved)
        stopped = sorted(users())
        try:
            for name in stopped:
                report_progress(f"stopping {name}")
                enter_phase(name, "moving")
                rollout.stop_replicas(state, state.existing(name))
            return [*volumes.restore(state, archive, saved)]
        finally:
            for name in stopped:
                operations.leftovers.recover(name)


def restore_jobs(state: StateDirectory, archive: Archive, environ: Mapping[str, str]) -> list[str]:
    """See `BackupManager.restore_jobs`."""
    options = saved_settings.read(state)
    if options.settings.keys() & {"FUNKER_STORE", "FUNKER_STORE_FILE"}:
        raise BackendError("the jobs are in the store that FUNKER_STORE names, which no backup has")
    staged = state.root / f".{state.jobs.name}-restored"
    kept = state.root / members.name_for_present_copy(state.jobs.name)
    name = f"{files.PREFIX}/{state.jobs.name}"
    state.create()
    with state.translate_errors():
        staged.unlink(missing_ok=True)
        with archive.members() as archived:
            if (member := next((each for each in archived if each.name == name), None)) is None:
                raise BackupError("the archive has no jobs")
            importer.write_file(member, staged)
        options = replace(options, settings={**options.settings, "FUNKER_PAUSED": "1"})
        with lifecycle.stopped(state):
            saved_settings.write(state, options)
            has_previous = state.jobs.exists()
            # SQLite would apply the previous store's write-ahead log to the restored one.
            for suffix in ("", "-wal", "-shm"):
                if os.path.lexists(path := f"{state.jobs}{suffix}"):
                    os.rename(path, f"{kept}{suffix}")  # noqa: PTH104
            staged.rename(state.jobs)
    lifecycle.up(state, environ=environ, options=options)
    return ["restored the jobs", *([f"the previous store is {kept}"] if has_previous else [])]
