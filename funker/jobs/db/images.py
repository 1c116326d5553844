"""The order in which images were first deployed, which tells older code from newer.

Version numbers can't: a rollback gets a new one, and so does a change of settings after it.
"""

from __future__ import annotations

from collections.abc import Collection

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.prepared import Prepared
from funker.jobs.db.schema import images

_select = Prepared(sa.select(images.c.deployed_at).where(images.c.digest == sa.bindparam("of")))


def record(store: Database, digests: Collection[str], now: float) -> None:
    """Note that these images are deployed. An image keeps its first time."""
    with store.transaction() as connection:
        rows = [{"digest": digest, "deployed_at": now} for digest in sorted(digests)]
        connection.execute(store.insert(images).on_conflict_do_nothing(), rows)


def is_older(store: Database, digest: str, other: str) -> bool:
    """Whether an image may have been deployed before another. An unknown image is the newest."""
    if digest == other or not (own := store.execute(_select, of=digest)):
        return False
    return all(own[0].deployed_at <= row.deployed_at for row in store.execute(_select, of=other))
