"""Stores the records of rollouts in a `LabelledStore`, on any backend."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable
from dataclasses import replace

from funker.backends.labelled_store import ROLLOUT_LABEL, Item, LabelledStore, Revisions
from funker.spec.rollout import RolloutRecord


class RolloutStore:
    """Implements `base.RolloutStore` for a `StoreBackend`. Methods may raise `BackendError`."""

    _store: LabelledStore

    def rollouts(self, function: str = "") -> list[RolloutRecord]:
        return _latest(self._store.items("config", ROLLOUT_LABEL, function))

    def save_rollout(self, record: RolloutRecord) -> RolloutRecord | None:
        prefix = ".funker-canary-" if record.is_canary else ".funker-rollout-"
        revisions = Revisions(self._store, ROLLOUT_LABEL, record.function, prefix)
        before = revisions.read()
        if max((each.revision for each in _latest(before.values())), default=0) != record.revision:
            return None
        saved = replace(record, revision=max(before, default=0) + 1)
        content = json.dumps(saved.to_json(), separators=(",", ":")).encode()
        return saved if revisions.put(saved.revision, content) else None

    def remove_rollouts(self, function: str) -> None:
        for item in self._store.items("config", ROLLOUT_LABEL, function):
            self._store.remove(item)


def _latest(items: Iterable[Item]) -> list[RolloutRecord]:
    """Return the latest revision of each record that this release can read."""
    records = []
    for item in items:
        with contextlib.suppress(ValueError, TypeError, KeyError):
            records.append(RolloutRecord.from_json(json.loads(item.content)))
    records.sort(key=lambda record: record.revision)
    return [*{(record.function, record.is_canary): record for record in records}.values()]
