"""The records that all backends keep, and the methods of `Backend` that need nothing else."""

from __future__ import annotations

import contextlib
import hashlib
import secrets
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Annotated

from pydantic import BaseModel, Field

from funker.backends.errors import BackendError, NameTaken
from funker.backends.labelled_store import (
    ALERTS_LABEL,
    BACKUP_KEY_LABEL,
    BACKUP_STATE_LABEL,
    CONTENT_LABEL,
    DIGEST_LABEL,
    HOLD_LABEL,
    NEW_JOBS_LABEL,
    NUMBER_LABEL,
    PENDING_LABEL,
    RESTORE_LABEL,
    ROLLOUT_LABEL,
    SECRET_LABEL,
    VOLUME_PROJECT_LABEL,
    Item,
    LabelledStore,
    VersionStore,
)
from funker.backends.models import Holds
from funker.backends.records import (
    BYTES,
    TEXT,
    Records,
    Revisions,
    json_codec,
    model_codec,
    revision_of,
)
from funker.backup.restore_state import RestoreMarker
from funker.protocol.key_permissions import Key
from funker.spec.content import Kind, StoredContent, find_or_next_revision, unused_contents
from funker.spec.function import FunctionSpec
from funker.spec.labels import KEY_LABEL
from funker.spec.rollout import RolloutRecord
from funker.spec.versions import DeployInfo

#: A Unix time before the year 2286. A later one may be too large to display.
type _Time = Annotated[float, Field(ge=0, lt=1e10)]


class _Hold(BaseModel, frozen=True):
    """Until when `funker wake` keeps a service awake, or `funker sleep` asks it to sleep."""

    until: _Time = 0.0
    sleep_until: _Time = 0.0


def _unknown_rollout(item: Item) -> RolloutRecord:
    return RolloutRecord(
        function=item.labels[ROLLOUT_LABEL],
        kind="canary" if _CANARIES.infix in item.name else "deploy",
        id="",
        phase="ended",
        outcome="withdrawn",
        started=0.0,
        revision=revision_of(item),
    )


_ROLLOUT_CODEC = json_codec(RolloutRecord.to_json, RolloutRecord.from_json)
_ROLLOUTS = Revisions(ROLLOUT_LABEL, ".funker-rollout-", _ROLLOUT_CODEC, _unknown_rollout)
_CANARIES = replace(_ROLLOUTS, infix=".funker-canary-")
#: A service can have several, so that the removal of an expired one can't remove a newer one.
_HOLDS = Records(HOLD_LABEL, ".funker-hold-", model_codec(_Hold))
_PENDING = Records(PENDING_LABEL, ".funker-pending-", TEXT)
_CLAIMS = Records(VOLUME_PROJECT_LABEL, "funker-project-of-", TEXT)
_BACKUP_STATE = Records(BACKUP_STATE_LABEL, "funker-backup-state-", BYTES)
_BACKUP_KEY: Records[str] = Records(
    BACKUP_KEY_LABEL,
    "funker-backup-key-",
    json_codec(lambda key: {"public_key": key}, lambda fields: str(fields["public_key"])),
)
ALERTS = Records(ALERTS_LABEL, "funker-alerts-", BYTES)
#: A Unix time. A swarm has it in the record of the job store's volume.
JOBS_GIVEN_UP: Records[float] = Records(
    NEW_JOBS_LABEL,
    "funker-new-jobs-",
    json_codec(lambda at: {"given_up_at": at}, lambda fields: float(fields["given_up_at"])),
)
#: The keys that users have created, without their secrets.
KEYS = Records(KEY_LABEL, "-funker-key", json_codec(Key.to_json, Key.from_json))
#: An unreadable one counts as another archive's incomplete import.
RESTORE_MARKER = Records(
    RESTORE_LABEL,
    "funker-restore-",
    model_codec(RestoreMarker),
    lambda _: RestoreMarker(archive="unknown"),
)


def stored_keys(store: LabelledStore) -> list[Key]:
    return sorted(KEYS.all(store).values())


def collect_holds(store: LabelledStore, now: float) -> Holds:
    """Return the end of each hold by name, and remove those that have ended. Times are Unix times.

    Of two holds that were written at the same time, the longer one counts.
    """
    awake: dict[str, float] = {}
    asleep: dict[str, float] = {}
    for item in store.items("config", HOLD_LABEL):
        if (hold := _HOLDS.read(item)) and (until := hold.until or hold.sleep_until):
            name = item.labels[HOLD_LABEL]
            if until > now:
                ends = awake if hold.until else asleep
                ends[name] = max(until, ends.get(name, 0.0))
            else:
                with contextlib.suppress(BackendError):  # the next call tries again
                    store.remove(item)
    return Holds(awake, asleep)


class StoreBackend:
    """Methods may raise `BackendError`."""

    def __init__(self, store: LabelledStore) -> None:
        self._store = store
        self._versions = VersionStore(store)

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

    def rollouts(self, function: str = "") -> list[RolloutRecord]:
        kinds = (_ROLLOUTS, _CANARIES)
        return [record for kind in kinds for record in kind.all(self._store, function).values()]

    def save_rollout(self, record: RolloutRecord) -> RolloutRecord | None:
        kind = _CANARIES if record.is_canary else _ROLLOUTS
        saved = replace(record, revision=record.revision + 1)
        return saved if kind.save(self._store, saved, saved.function, saved.revision) else None

    def remove_rollouts(self, function: str) -> None:
        for kind in (_ROLLOUTS, _CANARIES):
            kind.remove(self._store, function)

    def held_until(self, name: str) -> float:
        holds = map(_HOLDS.read, self._store.items("config", HOLD_LABEL, name))
        return max((hold.until for hold in holds if hold), default=0.0)

    def hold_awake(self, name: str, until: float) -> None:
        self._replace_holds(self._store.items("config", HOLD_LABEL, name), name, _Hold(until=until))

    def request_sleep(self, name: str, until: float) -> None:
        items = self._store.items("config", HOLD_LABEL, name)
        requests = [item for item in items if (_HOLDS.read(item) or _Hold()).sleep_until]
        self._replace_holds(requests, name, _Hold(sleep_until=until))

    def pending_deploys(self) -> dict[str, str]:
        return _PENDING.all(self._store)

    def mark_pending_deploy(self, function: str, note: str) -> None:
        _PENDING.put(self._store, note, function)

    def clear_pending_deploy(self, function: str) -> None:
        _PENDING.remove(self._store, function)

    def volume_projects(self) -> dict[str, str]:
        return _CLAIMS.all(self._store)

    def claim_volume(self, volume: str, project: str) -> None:
        # A volume's name can be a template, which a config's name can't.
        name = _CLAIMS.infix + hashlib.sha256(volume.encode()).hexdigest()[:20]
        self._store.put("config", name, project.encode(), {VOLUME_PROJECT_LABEL: volume})

    def notification_state(self) -> bytes:
        return ALERTS.get(self._store) or b""

    def save_notification_state(self, content: bytes) -> None:
        ALERTS.put(self._store, content)

    def backup_state(self) -> bytes:
        return _BACKUP_STATE.get(self._store) or b""

    def save_backup_state(self, content: bytes) -> None:
        _BACKUP_STATE.put(self._store, content)

    def backup_key(self) -> str:
        return _BACKUP_KEY.get(self._store) or ""

    def set_backup_key(self, public_key: str) -> None:
        _BACKUP_KEY.put(self._store, public_key)

    def keys(self) -> list[Key]:
        return stored_keys(self._store)

    def add_key(self, key: Key) -> None:
        # The label counts, too, because a replaced key's item has another name.
        is_taken = self._store.items("config", KEY_LABEL, key.name)
        if is_taken or not KEYS.add(self._store, key, key.name, ""):
            raise NameTaken(f"a key {key.name} already exists")

    def replace_key(self, key: Key) -> None:
        KEYS.put(self._store, key, key.name)

    def remove_key(self, name: str) -> None:
        KEYS.remove(self._store, name)

    def _replace_holds(self, replaced: Sequence[Item], name: str, hold: _Hold) -> None:
        if hold != _Hold():
            _HOLDS.add(self._store, hold, name, secrets.token_hex(4))
        for item in replaced:
            self._store.remove(item)

    def _contents(self, kind: Kind) -> dict[StoredContent, Item]:
        contents = {}
        for item in self._store.items(kind, CONTENT_LABEL):
            with contextlib.suppress(KeyError, ValueError):  # edited by hand
                number = int(item.labels[NUMBER_LABEL])
                digest = item.labels[DIGEST_LABEL]
                contents[StoredContent(item.labels[CONTENT_LABEL], number, digest)] = item
        return contents
