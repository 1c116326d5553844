"""Stores holds in a `LabelledStore`, on any backend.

A hold is the time until which `funker wake` keeps a function or an adopted service awake. Each is
an item with a name of its own, so the removal of an expired hold can't remove a newer one.
A request of `funker sleep` is such an item with another field.
"""

from __future__ import annotations

import contextlib
import json
import secrets
from collections.abc import Sequence

from funker.backends.errors import BackendError
from funker.backends.labelled_store import HOLD_LABEL, Item, LabelledStore, item_name
from funker.backends.models import Holds

_FORMAT = 1
_AWAKE_FIELD = "until"
_SLEEP_FIELD = "sleep_until"
#: In the year 2286. A later time can't be a hold's end, and may be too large to display.
_MAX_UNIX_TIME = 1e10


class HoldStore:
    """Implements `base.HoldStore` for a `StoreBackend`. Methods may raise `BackendError`."""

    _store: LabelledStore

    def held_until(self, name: str) -> float:
        items = self._store.items("config", HOLD_LABEL, name)
        return max((_end_of(item, _AWAKE_FIELD) or 0.0 for item in items), default=0.0)

    def hold_awake(self, name: str, until: float) -> None:
        self._replace(self._store.items("config", HOLD_LABEL, name), name, _AWAKE_FIELD, until)

    def request_sleep(self, name: str, until: float) -> None:
        items = self._store.items("config", HOLD_LABEL, name)
        requests = [item for item in items if _end_of(item, _SLEEP_FIELD)]
        self._replace(requests, name, _SLEEP_FIELD, until)

    def _replace(self, replaced: Sequence[Item], name: str, field: str, until: float) -> None:
        if until:
            content = json.dumps({"format": _FORMAT, field: until}).encode()
            item = item_name(name, f".funker-hold-{secrets.token_hex(4)}")
            self._store.put("config", item, content, {HOLD_LABEL: name})
        for old in replaced:
            self._store.remove(old)


def collect_holds(store: LabelledStore, now: float) -> Holds:
    """Return the end of each hold by name, and remove those that have ended. Times are Unix times.

    Of two holds that were written at the same time, the longer one counts.
    """
    items = store.items("config", HOLD_LABEL)
    return Holds(
        _collect(store, items, _AWAKE_FIELD, now), _collect(store, items, _SLEEP_FIELD, now)
    )


def _collect(
    store: LabelledStore, items: Sequence[Item], field: str, now: float
) -> dict[str, float]:
    holds: dict[str, float] = {}
    for item in items:
        if (until := _end_of(item, field)) is None:
            continue
        name = item.labels[HOLD_LABEL]
        if until > now:
            holds[name] = max(until, holds.get(name, 0.0))
        else:
            with contextlib.suppress(BackendError):  # the next call tries again
                store.remove(item)
    return holds


def _end_of(item: Item, field: str) -> float | None:
    """Return None for an item of the other kind, in a newer format, or edited by hand."""
    with contextlib.suppress(ValueError, TypeError, KeyError, OverflowError):
        fields = json.loads(item.content)
        if fields["format"] == _FORMAT and 0 < (until := float(fields[field])) < _MAX_UNIX_TIME:
            return until
    return None
