"""Stores holds in a `LabelledStore`, on any backend.

A hold is the time until which `funker wake` keeps a function or an adopted service awake. Each is
an item with a name of its own, so the removal of an expired hold can't remove a newer one.
"""

from __future__ import annotations

import contextlib
import json
import secrets

from funker.backends.errors import BackendError
from funker.backends.labelled_store import HOLD_LABEL, Item, LabelledStore, item_name

_FORMAT = 1
#: In the year 2286. A later time can't be a hold's end, and may be too large to display.
_MAX_UNIX_TIME = 1e10


class HoldStore:
    """Implements `base.HoldStore` for a `StoreBackend`. Methods may raise `BackendError`."""

    _store: LabelledStore

    def held_until(self, name: str) -> float:
        items = self._store.items("config", HOLD_LABEL, name)
        return max((_end_of(item) or 0.0 for item in items), default=0.0)

    def hold_awake(self, name: str, until: float) -> None:
        replaced = self._store.items("config", HOLD_LABEL, name)
        if until:
            content = json.dumps({"format": _FORMAT, "until": until}).encode()
            item = item_name(name, f".funker-hold-{secrets.token_hex(4)}")
            self._store.put("config", item, content, {HOLD_LABEL: name})
        for old in replaced:
            self._store.remove(old)


def collect_holds(store: LabelledStore, now: float) -> dict[str, float]:
    """Return the end of each hold by name, and remove those that have ended. Times are Unix times.

    Of two holds that were written at the same time, the longer one counts.
    """
    holds: dict[str, float] = {}
    for item in store.items("config", HOLD_LABEL):
        if (until := _end_of(item)) is None:
            continue
        name = item.labels[HOLD_LABEL]
        if until > now:
            holds[name] = max(until, holds.get(name, 0.0))
        else:
            with contextlib.suppress(BackendError):  # the next call tries again
                store.remove(item)
    return holds


def _end_of(item: Item) -> float | None:
    """Return None for an item in a newer format, or one that was edited by hand."""
    with contextlib.suppress(ValueError, TypeError, KeyError, OverflowError):
        fields = json.loads(item.content)
        if fields["format"] == _FORMAT and 0 < (until := float(fields["until"])) < _MAX_UNIX_TIME:
            return until
    return None
