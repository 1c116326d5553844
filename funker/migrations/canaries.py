"""Keeps the record of a running canary, whose id is a hash of the label that a step rewrites."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from funker.backends.store_backend import StoreBackend
from funker.spec.rollout import canary_id


def move_record(store: StoreBackend, before: Mapping[str, str], after: Mapping[str, str]) -> None:
    """Give the record the id of the new labels. Without it, the canary's calls are counted anew."""
    old_id, new_id = canary_id(before), canary_id(after)
    for record in store.rollouts() if old_id != new_id else ():
        if record.id == old_id:
            store.save_rollout(replace(record, id=new_id))
