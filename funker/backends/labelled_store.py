"""Storage for versions, keys, and projects' secrets and configs, shared by all backends.

Built on `LabelledStore`, a small store of labelled items. A swarm keeps the items in Docker configs
and secrets, the local backend in files. Nothing here reads a secret back, because Docker secrets
are write-only.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import secrets
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol

from funker import __version__
from funker.backends.errors import BackendError, NameTaken
from funker.protocol.key_permissions import Key
from funker.spec.content import Kind, StoredContent, find_or_next_revision, unused_contents
from funker.spec.function import FunctionSpec
from funker.spec.labels import KEY_LABEL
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
#: Format version of a stored key. Increment it for any change after which an older release would
#: grant the key too many permissions.
_KEY_FORMAT = 1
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


class Revisions(NamedTuple):
    """The revisions of a function's record, which writers replace by compare-and-swap.

    Items are immutable, and a name can be taken only once. So each revision is an item of its own,
    and of two writers that start from the same revision, only one succeeds.
    """

    store: LabelledStore
    label: str
    function: str
    #: Precedes the number in the items' names.
    prefix: str

    def read(self) -> dict[int, Item]:
        return {
            int(number): item
            for item in self.store.items("config", self.label, self.function)
            if (number := item.name.rpartition(self.prefix)[2]).isdecimal()
        }

    def put(self, number: int, content: bytes) -> bool:
        """Store a revision, remove the older ones, and return whether it is the newest."""
        name = item_name(self.function, f"{self.prefix}{number}")
        if not self.store.put("config", name, content, {self.label: self.function}):
            return False
        # The name may have been free because later revisions have replaced it meanwhile.
        revisions = self.read()
        numbers = sorted(revisions)
        for older in numbers[:-1]:
            self.store.remove(revisions[older])
        return numbers[-1:] == [number] and revisions[number].content == content

    def remove_up_to(self, last: int) -> None:
        for number, item in sorted(self.read().items()):
            if number <= last:
                self.store.remove(item)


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


class KeyStore:
    """Stores user-created keys, without their secrets. Methods may raise `BackendError`."""

    def __init__(self, store: LabelledStore) -> None:
        self._store = store

    def all(self) -> list[Key]:
        """Return the keys sorted by name, skipping replaced keys and those in a newer format."""
        newest: dict[str, Item] = {}
        for item in self._store.items("config", KEY_LABEL):
            newest.setdefault(item.labels[KEY_LABEL], item)
        keys = []
        for item in newest.values():
            with contextlib.suppress(ValueError, TypeError, AttributeError):  # edited by hand
                fields = json.loads(item.content)
                if fields.get("format", 1) == _KEY_FORMAT:
                    keys.append(Key.from_json(fields))
        return sorted(keys)

    def add(self, key: Key) -> None:
        """Store a new key. Raises `NameTaken`."""
        name = item_name(key.name, "-funker-key")
        labels = {KEY_LABEL: key.name}
        # Check the label too: `replace` stores a key under a different item name.
        if self._store.items("config", KEY_LABEL, key.name) or not self._store.put(
            "config", name, _encode_key(key), labels
        ):
            raise NameTaken(f"a key {key.name} already exists")

    def replace(self, key: Key) -> None:
        name = item_name(key.name, f"-funker-key-{secrets.token_hex(4)}")
        self._store.replace("config", name, _encode_key(key), KEY_LABEL, key.name)

    def remove(self, name: str) -> None:
        # Oldest first, or a replaced key would briefly become valid again.
        for item in reversed(self._store.items("config", KEY_LABEL, name)):
            self._store.remove(item)


def _encode_key(key: Key) -> bytes:
    return json.dumps({"format": _KEY_FORMAT, "funker": __version__, **key.to_json()}).encode()


class StoreBackend:
    """Implements the `Backend` methods that need only a `LabelledStore`."""

    def __init__(self, store: LabelledStore) -> None:
        self._store = store
        self._versions = VersionStore(store)
        self._keys = KeyStore(store)

    def reject(self, spec: FunctionSpec, about: DeployInfo, *, at: float) -> None:
        self._versions.reject(spec, about, at=at)

    def store_content(
        self, kind: Kind, base_name: str, content: bytes, *, create: bool = True
    ) -> tuple[str, bool]:
        previous_contents = None
        while True:
            existing_contents = self._contents(kind).keys()
            entry, is_new = find_or_next_revision(existing_contents, base_name, content)
            labels = {
                CONTENT_LABEL: base_name,
                NUMBER_LABEL: str(entry.number),
                DIGEST_LABEL: entry.digest,
            }
            if kind == "secret":
                labels[SECRET_LABEL] = entry.name
            if not (is_new and create) or self._store.put(kind, entry.name, content, labels):
                return entry.name, is_new
            if existing_contents == previous_contents:
                raise NameTaken(
                    f"a {kind} {entry.name} already exists, and doesn't belong to the project",
                    hint="Rename it in the project file.",
                )
            previous_contents = existing_contents  # lost a race with another deploy

    def stored_contents(self, kind: Kind) -> list[StoredContent]:
        return [*self._contents(kind)]

    def prune_contents(self, gone: Collection[str] = ()) -> None:
        kinds: tuple[Kind, ...] = ("secret", "config")
        for kind in kinds:
            stored = self._contents(kind)
            ages = {entry: time.time() - item.created for entry, item in stored.items()}
            if not unused_contents(ages, (), gone):
                continue
            references = f"{self._store.references_text()}\n{self._versions.all_text()}"
            used = {entry.name for entry in stored if entry.name in references}
            for entry in unused_contents(ages, used, gone):
                with contextlib.suppress(BackendError):  # a function has just started using it
                    self._store.remove(stored[entry])

    def pending_deploys(self) -> dict[str, str]:
        items = self._store.items("config", PENDING_LABEL)
        return {item.labels[PENDING_LABEL]: item.content.decode() for item in items}

    def mark_pending_deploy(self, function: str, note: str) -> None:
        name = item_name(function, ".funker-pending")
        labels = {PENDING_LABEL: function}
        if not self._store.put("config", name, note.encode(), labels):
            self.clear_pending_deploy(function)
            self._store.put("config", name, note.encode(), labels)

    def clear_pending_deploy(self, function: str) -> None:
        for item in self._store.items("config", PENDING_LABEL, function):
            self._store.remove(item)

    def volume_projects(self) -> dict[str, str]:
        items = self._store.items("config", VOLUME_PROJECT_LABEL)
        return {item.labels[VOLUME_PROJECT_LABEL]: item.content.decode() for item in items}

    def claim_volume(self, volume: str, project: str) -> None:
        # A volume's name can be a template, which a config's name can't.
        name = f"funker-project-of-{hashlib.sha256(volume.encode()).hexdigest()[:20]}"
        self._store.put("config", name, project.encode(), {VOLUME_PROJECT_LABEL: volume})

    def notification_state(self) -> bytes:
        return self._read_config(ALERTS_LABEL)

    def save_notification_state(self, content: bytes) -> None:
        self._replace_config(ALERTS_LABEL, "funker-alerts", content)

    def backup_state(self) -> bytes:
        return self._read_config(BACKUP_STATE_LABEL)

    def save_backup_state(self, content: bytes) -> None:
        self._replace_config(BACKUP_STATE_LABEL, "funker-backup-state", content)

    def _read_config(self, label: str) -> bytes:
        items = self._store.items("config", label)
        return items[0].content if items else b""

    def _replace_config(self, label: str, name_prefix: str, content: bytes) -> None:
        name = f"{name_prefix}-{secrets.token_hex(4)}"
        self._store.replace("config", name, content, label, "true")

    def keys(self) -> list[Key]:
        return self._keys.all()

    def add_key(self, key: Key) -> None:
        self._keys.add(key)

    def replace_key(self, key: Key) -> None:
        self._keys.replace(key)

    def remove_key(self, name: str) -> None:
        self._keys.remove(name)

    def _contents(self, kind: Kind) -> dict[StoredContent, Item]:
        contents = {}
        for item in self._store.items(kind, CONTENT_LABEL):
            with contextlib.suppress(KeyError, ValueError):  # edited by hand
                number = int(item.labels[NUMBER_LABEL])
                digest = item.labels[DIGEST_LABEL]
                contents[StoredContent(item.labels[CONTENT_LABEL], number, digest)] = item
        return contents
