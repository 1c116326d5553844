"""The steps for a state directory."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from funker.backends.installation_format import FORMAT
from funker.backends.local.backend import Local
from funker.backends.local.install import lifecycle, saved_settings
from funker.backends.local.install.saved_settings import OFF, UpOptions
from funker.backends.local.state import StateDirectory
from funker.migrations import canaries, defaults, project_secrets
from funker.migrations.migration import Migration, Step
from funker.migrations.project_secrets import LiveFunction
from funker.spec.environments import PROJECT_LABEL

#: Matches the gateway's address in the controller's log.
_SERVING_LOG_LINE = re.compile(r'serving http://([^\s"]+)')


def _store_options(state: StateDirectory) -> None:
    """Recover the options from the agent or its log: none are stored up to release 0.2.0-1."""
    if state.options.exists():
        return
    if (status := lifecycle.agent_status(state)) is not None:
        http = status.get("http") or {"address": "", "problem": "that release has no gateway"}
        address = "" if http.get("problem") else http["address"] or OFF
        settings = {"FUNKER_REMOTE_DEPLOY": "1"} if status.get("remote_deploy") else {}
        saved_settings.write(state, UpOptions(http=address, settings=settings))
        return
    with contextlib.suppress(OSError):
        if addresses := _SERVING_LOG_LINE.findall(state.agent_log.read_text(errors="replace")):
            saved_settings.write(state, UpOptions(http=addresses[-1]))


def _store_defaults(state: StateDirectory) -> None:
    """An old agent may refuse the new fields, and the new one needs them. So neither runs now."""
    backend = Local({"FUNKER_STATE_DIR": str(state.root)})

    def complete_function(stored: Any) -> Any:
        completed = defaults.complete_holder(stored)
        if completed != stored:
            labels = stored["spec"].get("labels", {})
            canaries.move_record(backend, labels, completed["spec"]["labels"])
        return completed

    with lifecycle.stopped(state):
        for file in state.functions.glob("*.json"):
            _rewrite(state, file, complete_function)
        for file in state.functions.glob("*.versions"):
            _rewrite(state, file, lambda versions: [*map(defaults.complete_holder, versions)])


def _mark_job_store(state: StateDirectory) -> None:
    """No marker is written up to release 0.4.0. With it, an emptied file isn't taken for new."""
    if state.jobs.exists() and "FUNKER_STORE" not in saved_settings.read(state).settings:
        state.write(state.store_marker, "")


def _take_live_secrets(state: StateDirectory) -> None:
    revisions = Local({"FUNKER_STATE_DIR": str(state.root)}).stored_contents("secret")
    functions = {
        name: LiveFunction(
            record.spec.labels.get(PROJECT_LABEL, ""),
            {secret.source for secret in record.spec.secrets},
        )
        for name, record in state.records().items()
    }

    def with_live_secrets(function: LiveFunction, versions: Any) -> Any:
        names = project_secrets.replacements(function, versions, functions.values(), revisions)
        return [project_secrets.with_replacements(version, names) for version in versions]

    with state.write_lock():
        for name, function in functions.items():
            if state.versions(name).exists():
                _rewrite(state, state.versions(name), partial(with_live_secrets, function))


def _rewrite(state: StateDirectory, file: Path, change: Callable[[Any], Any]) -> None:
    with state.translate_errors(), contextlib.suppress(ValueError, TypeError):  # edited by hand
        stored = json.loads(file.read_bytes())
        if (changed := change(stored)) != stored:
            state.write(file, json.dumps(changed, indent=2) + "\n")


STEPS = (
    Step(format=3, prepare=_store_options),
    Step(format=3, prepare=_store_defaults),
    Step(format=3, prepare=_mark_job_store),
    Step(format=3, finish=_take_live_secrets),
)


class LocalMigration(Migration[StateDirectory]):
    def __init__(self, state: StateDirectory) -> None:
        super().__init__(state, STEPS, state.stored_format() or FORMAT)

    def _begin(self) -> None:
        lifecycle.kill_stalled_agent(self._target)

    def _save_format(self) -> None:
        self._target.save_format(FORMAT)
        saved_settings.write(self._target, saved_settings.read(self._target))  # with that number
