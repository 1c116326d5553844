"""The store of labelled items that each backend provides, and the versions of functions in it.

A swarm keeps the items in Docker configs and secrets, the local backend in files. Nothing reads a
secret back, because Docker secrets are write-only.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol

from funker.spec.content import Kind
from funker.spec.function import FunctionSpec
from funker.spec.versions import DeployInfo, Version, expired_numbers, is_same, next_version

#: Marks a config that holds a version. The value is the function's name.
VERSION_LABEL = "funker.version-of"
#: Marks a secret for functions on a swarm. The value is the name under which users refer to it.
SECRET_LABEL = "funker.secret"  # noqa: S105
#: Marks a project's secret or config. The value is the project's name for it.
CONTENT_LABEL = "funker.content-of"
#: The sequence number of a project's secret or config (see `spec.content`).
NUMBER_LABEL = "funker.content-number"
#: The digest of what the last deploy has read from the project's files for a secret or config.
DIGEST_LABEL = "funker.content-digest"
#: Marks a config that records an unfinished project deploy. The value is the function's name.
PENDING_LABEL = "funker.pending-deploy"
#: Marks a config that holds the record of a rollout. The value is the function's name.
ROLLOUT_LABEL = "funker.rollout-of"
#: Marks a config that holds an operation record. The value is the function's name.
OPERATION_LABEL = "funker.operation-of"
#: Marks a config with a hold of `funker wake`. The value is the function's or service's name.
HOLD_LABEL = "funker.hold-of"
#: Marks a config that names the project that first used a volume. The value is the volume's name.
VOLUME_PROJECT_LABEL = "funker.project-of-volume"
#: Marks the config with the state of notifications.
ALERTS_LABEL = "funker.alerts"
#: Marks the config with the state of scheduled backups.
BACKUP_STATE_LABEL = "funker.backup-state"
#: Marks the config with the public key that backups are encrypted with.
BACKUP_KEY_LABEL = "funker.backup-key"
#: Marks the record of when `--new-jobs` last replaced the local job store.
NEW_JOBS_LABEL = "funker.new-jobs"
#: Marks the config that records an unfinished restore.
RESTORE_LABEL = "funker.restore"
#: Docker's limit for the name of a config or secret, in characters.
_MAX_NAME_LENGTH = 64


class Item(NamedTuple):
    kind: Kind
    name: str
    labels: Mapping[str, str]
    #: Empty for a secret.
    content: bytes = b""
    #: Unix time in seconds.
    created: float = 0.0
    #: The ID of the Docker object, on a swarm.
    id: str = ""


class LabelledStore(Protocol):
    """Stores secrets and configs, and finds them by label. Methods may raise `BackendError`."""

    def put(self, kind: Kind, name: str, content: bytes, labels: Mapping[str, str]) -> str:
        """Store an item and return its ID, or an empty string if the name is taken."""

    def items(self, kind: Kind, label: str, value: str = "") -> Sequence[Item]:
        """Return the items with this label and, unless `value` is empty, this value.

        If several items hold a key of the same name, the newest comes first.
        """

    def replace(self, kind: Kind, name: str, content: bytes, label: str, value: str) -> None:
        """Store an item under an unused name, and then remove the others with this label."""

    def remove(self, item: Item) -> None:
        """Remove an item if it exists."""

    def references_text(self) -> str:
        """Return a text that contains the name of every secret and config that functions use."""


def item_name(owner: str, suffix: str, *, max_chars: int = _MAX_NAME_LENGTH) -> str:
    """Return `owner + suffix`, shortened with a hash of `owner` if it exceeds the length limit."""
    if len(owner) + len(suffix) > max_chars:
        suffix = f"-{hashlib.sha256(owner.encode()).hexdigest()[:8]}{suffix}"
    return owner[: max_chars - len(suffix)] + suffix


class VersionStore:
    """The recent versions of each function. Methods may raise `BackendError`."""

    def __init__(self, store: LabelledStore) -> None:
        self._store = store

    def history(self, function: str) -> list[Version]:
        """Return the function's versions, newest first."""
        return [version for version, _ in self._stored(function)]

    def add(self, function: str, version: Version) -> None:
        """Store a version under the next free number, and prune the oldest versions.

        Does nothing if the version is already stored.
        """
        self._append(function, version)
        self._prune(function)

    def reject(self, spec: FunctionSpec, about: DeployInfo, *, at: float) -> None:
        """Record a version that was tried, followed by a rollback to the current version.

        Both get the Unix time `at`, by which a repeated call finds what is already stored.
        """
        versions = self.history(spec.name)
        if not any(version.at == at for version in versions):
            self._append(spec.name, replace(next_version(versions, spec, about), at=at))
            versions = self.history(spec.name)
        if len(versions) < 2 or versions[0].at != at or versions[0].gives_up:
            return
        if (current := versions[1]).spec is not None:
            rollback = next_version(versions, current.spec, about, back_to=current.number)
            self.add(spec.name, replace(rollback, at=at))

    def all_text(self) -> str:
        """Return the stored text of all versions of all functions."""
        items = self._store.items("config", VERSION_LABEL)
        return "\n".join(item.content.decode() for item in items)

    def remove_all(self, function: str) -> None:
        for item in self._store.items("config", VERSION_LABEL, function):
            self._store.remove(item)

    def _append(self, function: str, version: Version) -> None:
        while not self._put(function, version):  # the number is taken
            existing = next((v for v in self.history(function) if v.number == version.number), None)
            if existing is not None and is_same(existing.spec, version.spec):
                return
            version = replace(version, number=version.number + 1)

    def _prune(self, function: str) -> None:
        stored = self._stored(function)
        expired = expired_numbers([version for version, _ in stored])
        for version, item in reversed(stored):  # a canary goes before its abort
            if version.number in expired:
                self._store.remove(item)

    def _put(self, function: str, version: Version) -> str:
        name = item_name(function, f"-version-{version.number}")
        text = json.dumps(version.to_json(), separators=(",", ":"))
        return self._store.put("config", name, text.encode(), {VERSION_LABEL: function})

    def _stored(self, function: str) -> list[tuple[Version, Item]]:
        versions = []
        for item in self._store.items("config", VERSION_LABEL, function):
            with contextlib.suppress(ValueError, TypeError, KeyError):  # edited by hand
                versions.append((Version.from_json(json.loads(item.content)), item))
        return sorted(versions, key=lambda entry: entry[0].number, reverse=True)
