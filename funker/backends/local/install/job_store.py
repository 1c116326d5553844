"""The local controller's job stores, for `funker.backends.job_stores`.

A store is identified by its file or URL. `job-stores.json` in the state directory has the history.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace

from funker.backends import job_stores
from funker.backends.errors import ControllerFailed
from funker.backends.job_stores import DEFAULT, Action, StoreHistory, StoreReport
from funker.backends.local.install import lifecycle, saved_settings
from funker.backends.local.install.saved_settings import UpOptions
from funker.backends.local.state import NotUnderstood, StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.store_backend import JOBS_GIVEN_UP
from funker.backup.job_snapshot import has_store
from funker.progress_log import report_progress, report_warning
from funker.spec.parse.store_file import (
    NOT_A_STORE,
    STORE_FORMS_HINT,
    is_mistaken_store,
    read_store_location,
)
from funker.spec.parse.text_files import TextError
from funker.spec.parse.values import SpecError

_VARIABLES = ("FUNKER_STORE", "FUNKER_STORE_FILE")


class LocalJobStores:
    """The change from the store of the `saved` options to that of the `new` ones."""

    def __init__(
        self, state: StateDirectory, environ: Mapping[str, str], saved: UpOptions, new: UpOptions
    ) -> None:
        self._state = state
        self._environ = environ
        self._saved = saved
        self._new = new
        self._file = state.root / "job-stores.json"
        self._lock_descriptors: tuple[int, ...] = ()
        self._stored = self._read()

    def check_location(self) -> None:
        """Raise `SpecError` if the new store is a connection string that Funker can't use."""
        store = self._store_of(self._new)
        if store is None:
            file = self._new.settings["FUNKER_STORE_FILE"]
            if "://" in file or is_mistaken_store(file):
                hint = "Put the URL into a file, or into FUNKER_STORE."
                raise SpecError("FUNKER_STORE_FILE", "expected a file's path", hint=hint)
        elif is_mistaken_store(store):
            # It is a path up to release 0.2.0-5, and Funker can't rewrite the user's setting.
            if self.has_new_store() or not os.path.lexists(self._state.root / store):
                raise SpecError("FUNKER_STORE", NOT_A_STORE, hint=STORE_FORMS_HINT)
            report_warning(
                "FUNKER_STORE isn't a supported URL, so the jobs are in a local file with that "
                "name. To move them: FUNKER_STORE=postgresql://USER:PASSWORD@HOST/DATABASE "
                "funker up --move-jobs"
            )

    def has_new_store(self) -> bool:
        return self._store_of(self._new) not in (None, self._history().in_use)

    def check_jobs(self, *, move_jobs: bool, new_jobs: bool) -> None:
        """Raise `ControllerFailed` if `up` would go on without jobs that nobody has given up."""
        history, store = self._history(), self._store_of(self._new)
        is_file = "://" not in history.in_use
        file = self._state.root / history.in_use if history.in_use else self._state.jobs
        if new_jobs:
            if is_file and not self.has_new_store() and has_store(file):
                raise ControllerFailed(
                    f"{file} is a job store, which `--new-jobs` doesn't delete",
                    hint="To start without its jobs, run `funker down`, and move the file away.",
                )
        elif self._state.store_marker.exists() and (
            # The job service checks a database server that is unreachable now.
            not has_store(file)
            if is_file
            else self.run("inspect", history.in_use, DEFAULT).is_missing
        ):
            raise ControllerFailed(
                f"the job store {file if is_file else 'in PostgreSQL'} is missing or empty",
                hint="Restore it, or start without its jobs: `funker up --new-jobs`.",
            )
        elif store is not None and not move_jobs:
            job_stores.require_no_jobs_left(self, history, store)

    def up(self, *, move_jobs: bool, new_jobs: bool) -> list[str]:
        """Run `lifecycle.up`, and move the jobs first, or name those that stay behind."""
        history, store = self._history(), self._store_of(self._new)
        changes = []
        if history.is_moving:
            self._wait_for_move()
        if store is None:
            if move_jobs:
                raise ControllerFailed(
                    f"can't read FUNKER_STORE_FILE: {self._new.settings['FUNKER_STORE_FILE']}",
                    hint="Nothing was moved, and the job store is the same as before.",
                )
        elif move_jobs:
            self._state.create()
            changes = job_stores.move_jobs(self, history, store)
        elif new_jobs or self.has_new_store():
            self._state.create()
            with lifecycle.stopped(self._state), self._state.translate_errors():
                if new_jobs and store == DEFAULT and not has_store(self._state.jobs):
                    JOBS_GIVEN_UP.put(FileStore(self._state), time.time())
                self._state.store_marker.unlink(missing_ok=True)
        changes += lifecycle.up(self._state, environ=self._environ, options=self._new)
        if store is not None and not move_jobs:
            # An `up` that fails may have switched without a record.
            if store == history.in_use:
                history = self._stored or StoreHistory(in_use=DEFAULT)
            job_stores.warn_of_jobs_left(self, history, store)
        return changes

    def run(self, action: Action, old: str, new: str) -> StoreReport:
        default = str(self._state.jobs)
        if action == "inspect" and old == DEFAULT and not self._state.jobs.exists():
            return StoreReport(is_missing=True)  # saves a process at the first `up`
        lines = []
        with subprocess.Popen(
            [sys.executable, "-P", "-m", job_stores.PROGRAM, action],
            cwd=self._state.root,  # as for the job service, if a path is relative
            env={**self._environ, "OLD_STORE": old or default, "NEW_STORE": new or default},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            # No controller can start during a move, even if this command is killed.
            pass_fds=self._lock_descriptors,
            errors="replace",
        ) as process:
            try:
                for line in process.stdout or ():
                    job_stores.show_progress(line)
                    lines.append(line)
            except BaseException:
                process.kill()
                raise
        return StoreReport.parse(lines)

    def save(self, history: StoreHistory) -> None:
        if history != (self._stored or StoreHistory(in_use=DEFAULT)):
            self._state.write(self._file, json.dumps(history.to_json(), indent=2) + "\n")
            self._stored = history

    @contextlib.contextmanager
    def job_service_stopped(self) -> Iterator[None]:
        """Stop the whole controller, because its agent would restart the job service."""
        was_up = lifecycle.agent_status(self._state) is not None
        try:
            with lifecycle.stopped(self._state) as lock:
                self._lock_descriptors = (lock.fileno(),)
                yield
        except BaseException:
            if was_up:
                lifecycle.up(self._state, environ=self._environ, options=self._saved)
            raise
        finally:
            self._lock_descriptors = ()

    def switch(self, store: str) -> None:  # noqa: ARG002 - the new options name it
        saved, new = self._saved.settings, self._new.settings
        settings = {name: saved[name] for name in saved if name not in _VARIABLES}
        settings |= {name: new[name] for name in _VARIABLES if name in new}
        self._saved = replace(self._saved, settings=settings)
        saved_settings.write(self._state, self._saved)

    def _wait_for_move(self) -> None:
        """Wait for the program of a killed `funker up`, which still has the controller's lock."""
        if lifecycle.agent_status(self._state) is None:
            with self._state.translate_errors(), self._state.lock.open("a") as lock:
                report_progress("waiting for the interrupted move of the jobs to end")
                fcntl.flock(lock, fcntl.LOCK_EX)

    def _history(self) -> StoreHistory:
        # Without a history, jobs may remain in the default store.
        history = self._stored or StoreHistory(in_use=DEFAULT)
        if self._stored and "FUNKER_STORE_FILE" in self._saved.settings:
            return history  # the file may have changed since
        store = self._store_of(self._saved)
        return history if store is None else history.switched_to(store)

    def _store_of(self, options: UpOptions) -> str | None:
        """Return None if FUNKER_STORE_FILE is unreadable or empty. The job service says so."""
        location = options.settings.get("FUNKER_STORE", DEFAULT)
        if file := options.settings.get("FUNKER_STORE_FILE"):
            try:
                location = read_store_location(self._state.root / file)
            except TextError:
                return None
        return DEFAULT if location == str(self._state.jobs) else location

    def _read(self) -> StoreHistory | None:
        try:
            with self._state.translate_errors():
                if not self._file.exists():
                    return None
                return StoreHistory.from_json(json.loads(self._file.read_bytes()))
        except (ValueError, KeyError, TypeError) as error:
            raise NotUnderstood(str(self._file), "", repr(error)) from None
