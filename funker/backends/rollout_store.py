"""Stores the records of rollouts in a `LabelledStore`, on any backend.

Items are immutable, and a name can be taken only once. So each revision of a record is an item of
its own, and of two writers that start from the same revision, only one succeeds.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable
from dataclasses import replace

from funker.backends.labelled_store import ROLLOUT_LABEL, Item, LabelledStore, item_name
from funker.spec.rollout import RolloutRecord


class RolloutStore:
    """Implements `base.RolloutStore` for a `StoreBackend`. Methods may raise `BackendError`."""

    _store: LabelledStore

    def rollouts(self, function: str = "") -> list[RolloutRecord]:
        return _latest(self._store.items("config", ROLLOUT_LABEL, function))

    def save_rollout(self, record: RolloutRecord) -> RolloutRecord | None:
        store = self._store
        prefix = ".funker-canary-" if record.is_canary else ".funker-rollout-"

        def revisions() -> dict[int, Item]:
            items = store.items("config", ROLLOUT_LABEL, record.function)
            return {
                int(number): item
                for item in items
                if (number := item.name.rpartition(prefix)[2]).isdecimal()
            }

        before = revisions()
        if max((each.revision for each in _latest(before.values())), default=0) != record.revision:
            return None
        saved = replace(record, revision=max(before, default=0) + 1)
        name = item_name(record.function, f"{prefix}{saved.revision}")
        content = json.dumps(saved.to_json(), separators=(",", ":")).encode()
        if not store.put("config", name, content, {ROLLOUT_LABEL: record.function}):
            return None
        # The name may have been free because later revisions have replaced it meanwhile.
        after = revisions()
        newest = max(after, default=0)
        for number, item in after.items():
            if number < newest:
                store.remove(item)
        return saved if newest == saved.revision else None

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
