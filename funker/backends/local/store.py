"""Implements `LabelledStore` on the state directory, in a layout that all releases share.

functions/NAME.versions  the versions of a function: a list of JSON objects, newest first
keys/NAME.json           a user-created key
pending/NAME             marks a function that a project deploy has yet to change
rollouts/NAME@ITEM       a revision of the record of a function's rollout
operations/NAME@ITEM     a revision of a function's operation record
holds/NAME@ITEM          the time until which `funker wake` keeps a function awake
claims/VOLUME@ITEM       the project that first used a volume
secrets/BASE.NUMBER      the content of a project's secret, with a digest in `.BASE.NUMBER.digest`
configs/BASE.NUMBER      the content of a project's config, likewise
notifications/alerts     the state of notifications
scheduled-backups/state  the state of scheduled backups
backup-key.json          the public key for backups
new-jobs.json            when `--new-jobs` last replaced the job store
restore.json             marks an unfinished restore
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from funker.backends.labelled_store import (
    ALERTS_LABEL,
    BACKUP_KEY_LABEL,
    BACKUP_STATE_LABEL,
    CONTENT_LABEL,
    DIGEST_LABEL,
    HOLD_LABEL,
    NEW_JOBS_LABEL,
    NUMBER_LABEL,
    OPERATION_LABEL,
    PENDING_LABEL,
    RESTORE_LABEL,
    ROLLOUT_LABEL,
    VERSION_LABEL,
    VOLUME_PROJECT_LABEL,
    Item,
    item_name,
)
from funker.backends.local.state import StateDirectory
from funker.backends.records import ONLY
from funker.spec.content import Kind
from funker.spec.labels import KEY_LABEL

#: The file of each kind of record, by its label. `key` is the label's value, and `name` the item's.
_RECORD_FILES = {
    KEY_LABEL: "keys/{key}.json",
    PENDING_LABEL: "pending/{key}",
    ROLLOUT_LABEL: "rollouts/{key}@{name}",
    OPERATION_LABEL: "operations/{key}@{name}",
    HOLD_LABEL: "holds/{key}@{name}",
    VOLUME_PROJECT_LABEL: "claims/{key}@{name}",
    ALERTS_LABEL: "notifications/alerts",
    BACKUP_STATE_LABEL: "scheduled-backups/state",
    BACKUP_KEY_LABEL: "backup-key.json",
    NEW_JOBS_LABEL: "new-jobs.json",
    RESTORE_LABEL: "restore.json",
}


class FileStore:
    def __init__(self, state: StateDirectory) -> None:
        self._state = state

    def put(self, kind: Kind, name: str, content: bytes, labels: Mapping[str, str]) -> str:
        self._state.create()
        with self._state.write_lock():
            if function := labels.get(VERSION_LABEL):
                versions = _read_versions(self._state.versions(function))
                if name in versions:
                    return ""
                self._write_versions(function, {name: json.loads(content), **versions})
                return name
            file = self._file(kind, name, labels)
            digest = labels.get(DIGEST_LABEL, "")
            if file.exists() and (not digest or digest_file(file).exists()):
                return ""
            self._state.write(file, content)
            if digest:
                self._state.write(digest_file(file), digest)
        return name

    def items(self, kind: Kind, label: str, value: str = "") -> list[Item]:
        """Return the matching items. Projects' secrets and configs come without their content."""
        with self._state.translate_errors():
            if label in _RECORD_FILES:
                return self._records(label, value or "*")
            find = {VERSION_LABEL: self._versions, CONTENT_LABEL: self._contents}[label]
            return list(find(kind, value or "*"))

    def replace(self, kind: Kind, name: str, content: bytes, label: str, value: str) -> None:
        """Overwrite the one file that items with this label share."""
        self._state.create()
        with self._state.write_lock():
            self._state.write(self._file(kind, name, {label: value}), content)

    def remove(self, item: Item) -> None:
        with self._state.write_lock(), self._state.translate_errors():
            if function := item.labels.get(VERSION_LABEL):
                versions = _read_versions(self._state.versions(function))
                if versions.pop(item.name, None):
                    self._write_versions(function, versions)
            else:
                file = self._file(item.kind, item.name, item.labels)
                if (
                    OPERATION_LABEL in item.labels
                    and file.exists()
                    and file.read_bytes() != item.content
                ):
                    return  # the next operation has got the same name
                file.unlink(missing_ok=True)
                digest_file(file).unlink(missing_ok=True)

    def references_text(self) -> str:
        """Return the text of all function files, including those written by newer releases."""
        with self._state.translate_errors():
            files = self._state.functions.glob("*.json")
            return "\n".join(file.read_text("utf-8", "replace") for file in files)

    def _versions(self, kind: Kind, function: str) -> Iterator[Item]:
        for file in self._state.functions.glob(f"{function}.versions"):
            for name, fields in _read_versions(file).items():
                yield Item(kind, name, {VERSION_LABEL: file.stem}, json.dumps(fields).encode())

    def _records(self, label: str, key: str) -> list[Item]:
        items, pattern = [], _RECORD_FILES[label]
        fields = re.compile(pattern.format(key="(?P<key>[^@]+)", name="(?P<name>.+)"))
        for file in self._state.root.glob(pattern.format(key=key, name="*")):
            match = fields.fullmatch(str(file.relative_to(self._state.root)))
            if match and not file.name.startswith("."):  # or it is still being written
                found = {"key": ONLY, "name": file.name} | match.groupdict()
                try:
                    content = file.read_bytes()
                except FileNotFoundError:  # the listing may lack the item that has just replaced it
                    if file.is_symlink():
                        continue
                    return self._records(label, key)
                items.append(Item("config", found["name"], {label: found["key"]}, content))
        return items

    def _contents(self, kind: Kind, base_name: str) -> Iterator[Item]:
        for file in self._state.contents(kind).glob(f"{base_name}.*"):
            with contextlib.suppress(FileNotFoundError):  # no digest: not a project's file
                digest = digest_file(file).read_text()
                created = file.stat().st_mtime
                owner, _, number = file.name.rpartition(".")
                labels = {CONTENT_LABEL: owner, NUMBER_LABEL: number, DIGEST_LABEL: digest}
                yield Item(kind, file.name, labels, created=created)

    def _file(self, kind: Kind, name: str, labels: Mapping[str, str]) -> Path:
        for label in _RECORD_FILES.keys() & labels:
            return self._state.root / _RECORD_FILES[label].format(key=labels[label], name=name)
        return self._state.contents(kind) / name

    def _write_versions(self, function: str, versions: Mapping[str, Any]) -> None:
        text = json.dumps([*versions.values()], indent=1) + "\n"
        self._state.write(self._state.versions(function), text)


def digest_file(content: Path) -> Path:
    """Return the file that marks a secret or config as a project's."""
    return content.with_name(f".{content.name}.digest")


def _read_versions(file: Path) -> dict[str, Any]:
    """Return the fields of each version, by item name."""
    try:
        stored = json.loads(file.read_bytes())
    except FileNotFoundError, ValueError:
        return {}
    versions = [entry for entry in stored if isinstance(entry, dict)]
    return {
        item_name(file.stem, f"-version-{version.get('number')}"): version for version in versions
    }
