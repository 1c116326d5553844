"""Rolls out a new value of a secret to local functions, provided that all of them start with it."""

from __future__ import annotations

import contextlib
import dataclasses
import secrets
import time
from collections.abc import Iterator
from pathlib import Path

from funker.backends.errors import NoController
from funker.backends.local import agent_api, function_secrets, is_running
from funker.backends.local.rollout import LocalRestart
from funker.backends.local.state import Record, StateDirectory
from funker.backends.models import SecretChange
from funker.backends.policy import restarts
from funker.backends.policy.url_check import CheckedBackend
from funker.progress_log import report_warning


def set_secret(
    state: StateDirectory,
    name: str,
    value: bytes,
    *,
    replace: bool,
    force: bool,
    deployer_owned: bool,
    url_backend: CheckedBackend | None,
) -> SecretChange:
    """See `SecretStore.set_secret`."""

    def put(content: bytes, *, of_deployers: bool) -> None:
        function_secrets.put(state, name, content, replace=replace, deployer_owned=of_deployers)

    old_value = function_secrets.read(state, name) if replace else None
    holders = function_secrets.functions_using(state, name)
    change = SecretChange(
        outcome="created" if old_value is None else "replaced",
        users=tuple(sorted(holder.spec.name for holder in holders)),
    )
    # A killed command may have stored this value without restarting the replicas.
    is_current = old_value == value and not (force or _staged_files(state, name))
    if old_value is None or is_current or not holders:
        put(value, of_deployers=deployer_owned)
        return change
    if not is_running({"FUNKER_STATE_DIR": str(state.root)}):
        if _has_crashed(state) and not force:
            with restarts.with_old_value_hint(name):
                raise NoController(
                    f"no local controller is up for {state.root}: it has crashed or was killed",
                    hint="`funker up --backend local` starts one.",
                )
        report_warning(f"skipping the preflight for the new value of {name}: no controller is up")
        put(value, of_deployers=deployer_owned)
        return change
    was_deployer_owned = name in function_secrets.list_names(state, deployer_owned=True)
    with restarts.with_old_value_hint(name, is_forced=force), _staged(state, name, value) as staged:
        unchecked = [
            LocalRestart(state, holder, _preflight_variables(state, holder, name, staged))
            for holder in holders
        ]
        changes = restarts.with_url_checks(unchecked, url_backend)
        if not force:
            restarts.verify_all(changes)
        put(value, of_deployers=deployer_owned)
        restarts.apply_all(
            changes, wait=not force, undo=lambda: put(old_value, of_deployers=was_deployer_owned)
        )
    if not force:
        return change
    restarts.warn_of_failed_starts(changes, name)
    outdated = restarts.wait_for_old_value(lambda: _old_value_users(state, name))
    return dataclasses.replace(change, outdated=outdated)


def _has_crashed(state: StateDirectory) -> bool:
    """Whether an agent has left its socket behind since the machine has started."""
    try:
        return time.time() - Path(state.agent_socket).stat().st_mtime < time.monotonic()
    except OSError:
        return False


def _old_value_users(state: StateDirectory, name: str) -> Iterator[restarts.OldValueUser]:
    """Yield the secret's functions that have a replica of an earlier revision."""
    statuses = agent_api.send_request(state, "status")["functions"]
    for record in function_secrets.functions_using(state, name):
        status = statuses.get(record.spec.name)
        if status and any(replica["revision"] != record.revision for replica in status["replicas"]):
            has_failed = status["revision"] == record.revision and bool(status["failure"])
            yield restarts.OldValueUser(record.spec.name, is_stuck=has_failed)


@contextlib.contextmanager
def _staged(state: StateDirectory, name: str, value: bytes) -> Iterator[Path]:
    """Yield a temporary file with the new value, which only preflights read."""
    with state.translate_errors():
        for leftover in _staged_files(state, name):  # from a killed command
            leftover.unlink(missing_ok=True)
    staged = state.contents("secret") / f".{name}.staged-{secrets.token_hex(4)}"
    state.write(staged, value)
    try:
        yield staged
    finally:
        with state.translate_errors():
            staged.unlink(missing_ok=True)


def _staged_files(state: StateDirectory, name: str) -> list[Path]:
    with state.translate_errors():
        return [*state.contents("secret").glob(f".{name}.staged-*")]


def _preflight_variables(
    state: StateDirectory, holder: Record, name: str, staged: Path
) -> dict[str, str]:
    """Return the environment variables that point a function's preflight at the staged value."""
    live_path = str(state.contents("secret") / name)
    paths = function_secrets.paths(state, holder.spec)
    return {variable: str(staged) for variable, path in paths.items() if path == live_path}
