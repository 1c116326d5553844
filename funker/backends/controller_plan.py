"""The part of the plan of a `funker up` that both backends share: secrets and tests. Pure.

A stored secret is named after its content. So a new value changes the controller's settings, which
restarts the processes, and the previous value still exists if the update has to be rolled back.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from funker.backends.controller_config import ControllerConfig
from funker.backends.controller_settings import (
    CONTROLLER_SETTINGS,
    SECRETS,
    SecretFile,
    without_defaults,
)
from funker.backup import stored_key
from funker.backup.scheduled.settings import DESTINATION, LOGIN, missing_login, needs_login
from funker.protocol.pause import is_paused

_TEST = "test "


class StoredSecret(NamedTuple):
    name: str
    #: See `SecretValue.detail`.
    detail: str = "true"


@dataclass(frozen=True, kw_only=True)
class SecretPlan:
    file: SecretFile
    #: What is stored now, newest first.
    before: Sequence[StoredSecret]
    #: The secret that the controller gets, if any.
    after: StoredSecret | None
    #: Its content, if this command gives it.
    content: bytes | None = field(repr=False)

    @property
    def is_new(self) -> bool:
        return self.after is not None and self.after.name not in (old.name for old in self.before)

    def changes(self, store: str, remove: str) -> list[str]:
        """Return a line for each change, beginning with one of these verbs."""
        if self.after is None:
            return [f"{remove} {self.file.description.format(old.detail)}" for old in self.before]
        return [f"{store} {self.file.description.format(self.after.detail)}"] if self.is_new else []


@dataclass(frozen=True, kw_only=True)
class OptionsPlan:
    config: ControllerConfig
    #: By variable, in the order of the settings table.
    secrets: Mapping[str, SecretPlan]
    #: Whether to test the backups' destination before the controller changes.
    tests_backups: bool

    def describe(self, settings: Mapping[str, str]) -> Iterator[str]:
        """Yield the steps. `settings` are those that the backend would save."""
        before, after = without_defaults(self.config.previous), without_defaults(settings)
        secret_files = {file.variable for file in SECRETS.values()}
        for name, row in CONTROLLER_SETTINGS.items():
            if name in secret_files or before.get(name) == after.get(name):
                continue
            if name not in after:
                yield f"unset {row.as_typed(before[name])}"
            elif name in before:
                yield f"set {row.as_typed(after[name])} in place of {row.as_typed(before[name])}"
            else:
                yield f"set {row.as_typed(after[name])}"
        for secret in self.secrets.values():
            yield from secret.changes("store", "remove")
        if self.config.backups and self.tests_backups:
            yield f"{_TEST}{self.config.backups.destination}"
        if not is_paused(settings):
            yield from (f"{_TEST}{option.description}" for option in self.config.notification_urls)
        if self.config.new_jobs:
            yield "go on without the present jobs"
        if self.config.move_jobs:
            yield "move the jobs of earlier job stores"


def is_change(step: str) -> bool:
    """Whether a step of a dry run changes anything. A test doesn't."""
    return not step.startswith(_TEST)


def plan_options(
    config: ControllerConfig,
    stored: Mapping[str, Sequence[StoredSecret]],
    name_of: Callable[[SecretFile, bytes], str],
    backup_key: Callable[[], str],
) -> OptionsPlan:
    """Plan the secrets and tests. Raises `BackupError` if backups lack a key or a login.

    `stored` has the backend's secrets by variable, and `name_of` returns its name for a content.
    """
    secrets = {}
    for name, file in SECRETS.items():
        before = stored.get(name, ())
        value = config.secrets.get(name)
        after: StoredSecret | None
        if value is not None:
            after = StoredSecret(name_of(file, value.content), value.detail)
        else:
            after = before[0] if before and name not in config.secrets else None
        content = value.content if value else None
        secrets[name] = SecretPlan(file=file, before=before, after=after, content=content)
    placement = "FUNKER_BACKUP_PLACEMENT"
    tests_backups = config.backups is not None and (
        DESTINATION in config.given
        or secrets[LOGIN].is_new
        or config.settings.get(placement, "") != config.previous.get(placement, "")
    )
    if tests_backups:
        stored_key.required(backup_key())
    if needs_login(config.backups) and secrets[LOGIN].after is None:
        raise missing_login()
    return OptionsPlan(config=config, secrets=secrets, tests_backups=tests_backups)
