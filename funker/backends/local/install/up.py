"""`funker up` on the local backend: reads the state directory, makes the plan, and applies it."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from pathlib import Path

from funker.backends.controller_config import parse_config
from funker.backends.controller_plan import OptionsPlan
from funker.backends.controller_settings import CONTROLLER_SETTINGS, without_defaults
from funker.backends.errors import BackendError, ControllerStalled, Unsupported
from funker.backends.local.install import lifecycle, saved_settings, stalled_processes
from funker.backends.local.install.job_store import LocalJobStores
from funker.backends.local.install.plan import Plan, plan_up
from funker.backends.local.install.requirements import check_requirements
from funker.backends.local.install.saved_settings import UpOptions
from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory
from funker.backup.errors import BadDestination
from funker.progress_log import report_progress
from funker.protocol.pause import is_paused
from funker.spec.settings_table import SETTINGS


def prepare(
    state: StateDirectory,
    environ: Mapping[str, str],
    overrides: Mapping[str, str],
    *,
    reset: bool,
    backup_key: Callable[[], str],
) -> Plan:
    """Return the plan, and change nothing. Raises `FunkerError` for options that can't work."""
    check_requirements()
    refuse_swarm_settings(overrides)
    saved = saved_settings.read(state)
    config = parse_config(
        "local", saved=saved.variables, environ=environ, overrides=overrides, reset=reset
    )
    plan = plan_up(config, saved, state.root, backup_key)
    stores = LocalJobStores(state, environ, plan.saved, plan.new)
    stores.check_location()
    stores.check_jobs(move_jobs=config.move_jobs, new_jobs=config.new_jobs)
    if plan.new.https:
        _require_caddy(plan.new, environ)
    if config.backups and plan.options.tests_backups:
        _require_outside(config.backups.destination, state)
    config.require_usable_email()
    return plan


def describe(state: StateDirectory, environ: Mapping[str, str], plan: Plan) -> list[str]:
    stores = LocalJobStores(state, environ, plan.saved, plan.new)
    try:
        status = lifecycle.agent_status(state)
    except ControllerStalled:
        status = None
    steps = [*plan.describe(status, has_new_store=stores.has_new_store())]
    if status and not plan.restarts(status, has_new_store=stores.has_new_store()):
        stalled = stalled_processes.find(state, status)
        steps += [f"restart the process {name}, which isn't responding" for name in stalled]
    return steps


def apply(state: StateDirectory, environ: Mapping[str, str], plan: Plan) -> list[str]:
    """Carry out the plan, and return a line for each change."""
    lines = [*_test_backups(state, plan), *_test_urls(plan.options)]
    _store_secrets(state, plan.options)
    stores = LocalJobStores(state, environ, plan.saved, plan.new)
    lines += lifecycle.kill_stalled_agent(state)
    status = lifecycle.agent_status(state)
    if status and not plan.restarts(status, has_new_store=stores.has_new_store()):
        lines += stalled_processes.restart(state, status)
    config = plan.options.config
    lines += stores.up(move_jobs=config.move_jobs, new_jobs=config.new_jobs)
    _remove_unused_secrets(state, plan.options)
    return lines


def _test_backups(state: StateDirectory, plan: Plan) -> list[str]:
    backups = plan.options.config.backups
    if not (backups and plan.options.tests_backups):
        return []
    from funker.backup.scheduled import operations

    report_progress(f"testing {backups.destination}")
    login = plan.options.config.backup_login
    variables = {**plan.new.settings, "FUNKER_STATE_DIR": str(state.root)}
    destination = operations.open_destination(backups.destination, variables, login, fail_fast=True)
    operations.check_access(destination)
    return [f"backups go to {backups.destination}"]


def _test_urls(plan: OptionsPlan) -> list[str]:
    if not (given := plan.config.notification_urls):
        return []
    from funker.notifications import check

    report_progress("testing the notification URLs")
    settings = plan.config.settings
    return [check.PAUSED_NOTE] if is_paused(settings) else check.send_tests(given, settings)


def _store_secrets(state: StateDirectory, plan: OptionsPlan) -> None:
    for secret in plan.secrets.values():
        if secret.after and secret.content:
            state.create()
            path = state.root / secret.after.name
            if secret.file.is_in_directory:
                with state.translate_errors():
                    path.parent.mkdir(mode=0o700, exist_ok=True)
                path /= Path(secret.file.local_path).name
            state.write(path, secret.content)


def _remove_unused_secrets(state: StateDirectory, plan: OptionsPlan) -> None:
    """Remove the previous secrets, and those of commands that have failed."""
    for secret in plan.secrets.values():
        if not secret.file.local_path:
            continue
        in_use = state.root / secret.after.name if secret.after else None
        pattern = Path(secret.file.local_path.format("*"))
        with state.translate_errors():
            if secret.file.is_in_directory:
                for directory in {*state.root.glob(str(pattern.parent))} - {in_use}:
                    remove_tree(directory)
            else:
                for file in {*state.root.glob(str(pattern))} - {in_use}:
                    file.unlink(missing_ok=True)


def refuse_swarm_settings(overrides: Mapping[str, str]) -> None:
    """Raise `Unsupported` for an option that only a swarm has."""
    for name in without_defaults(overrides):
        row = CONTROLLER_SETTINGS[name]
        # `base` and `registry` are also function settings, so their variables may be set.
        if row.only == "swarm" and row.option not in SETTINGS:
            hint = "Remove it: it applies only to a controller on a swarm."
            raise Unsupported("local", row.option, hint=hint)


def _require_caddy(options: UpOptions, environ: Mapping[str, str]) -> None:
    if not options.address:
        raise BackendError(
            "HTTPS needs the gateway", hint="Add `--http 8080`, or turn HTTPS off: `--no-https`."
        )
    if shutil.which("caddy", path=environ.get("PATH")) is None:
        raise BackendError(
            "HTTPS needs the program caddy, which isn't on the PATH",
            hint="Install it: `apt install caddy && systemctl disable --now caddy`, "
            "`brew install caddy`, or see https://caddyserver.com/docs/install.",
        )


def _require_outside(destination: object, state: StateDirectory) -> None:
    if isinstance(destination, Path) and destination.resolve().is_relative_to(state.root.resolve()):
        raise BadDestination(
            f"{destination} is in the state directory, so each backup would contain the earlier "
            "ones",
            hint="Choose a directory on another disk.",
        )
