"""The ancestry of a function's images, which tells which code has succeeded which.

An image's parent is the one that the function had when the image was first deployed, also as a
canary. So after a rollback, the next image descends from the restored one, and not from the one
that was rolled back, although that has a higher version number and a later time.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import function_images

_c = function_images.c
_of_function = _c.function == sa.bindparam("of_function")
_select = Prepared(sa.select(_c.digest, _c.parent, _c.deployed_at).where(_of_function))
_update = Prepared(function_images.update().where(_of_function, _c.digest == sa.bindparam("of")))


def record(store: Database, function: str, digest: str, now: float, *, canary: str = "") -> None:
    """Note a function's current image, and that of its canary. An image keeps its first parent."""
    with store.transaction() as connection:
        previous = current(store, function)
        rows = [{"function": function, "digest": digest, "parent": previous}]
        if canary:
            rows.append({"function": function, "digest": canary, "parent": digest})
        connection.execute(store.insert(function_images).on_conflict_do_nothing(), rows)
        if digest != previous:
            store.execute(_update, of_function=function, of=digest, deployed_at=now)


def current(store: Database, function: str) -> str:
    return _current(store.execute(_select, of_function=function))


def has_served(store: Database, function: str, digest: str, *, before: float) -> bool:
    """Whether an image is the current one, or was last deployed before a time."""
    rows = store.execute(_select, of_function=function)
    is_earlier = any(row.digest == digest and 0 < row.deployed_at < before for row in rows)
    return is_earlier or digest == _current(rows)


def ancestry(store: Database, function: str, digest: str) -> set[str]:
    """Return an image and its ancestors. An unknown image is about to replace the current one."""
    rows = store.execute(_select, of_function=function)
    parents = {digest: _current(rows)} | {row.digest: row.parent for row in rows}
    found = {digest}
    while digest := parents.pop(digest, ""):
        found.add(digest)
    return found


def _current(rows: Sequence[Any]) -> str:
    return str(max(rows, key=lambda row: row.deployed_at).digest) if rows else ""
