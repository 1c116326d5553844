"""Records which function names belong, or last belonged, to the previews of a project.

Jobs and recorded calls refer to functions and keys by name, and outlive them. A preview runs
untrusted code, so it may take a free name only if nobody else has left anything under that name.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import IS_RUNNING, IS_WAITING, jobs, preview_names
from funker.protocol.key_permissions import CALLBACK

_c = preview_names.c
_EXISTS = _c.removed_at == 0


def record(
    store: Database, projects: Mapping[str, str], others: Collection[str], removed_at: float
) -> None:
    """Record the project of each preview function. `others` are all remaining functions.

    A preview function that is in neither was removed at `removed_at`, or later.
    """
    rows = [{"name": name, "project": projects[name], "removed_at": 0} for name in sorted(projects)]
    with store.transaction() as connection:
        connection.execute(preview_names.delete().where(_c.name.in_(others)))
        removed = preview_names.update().where(_EXISTS, _c.name.not_in(projects))
        connection.execute(removed.values(removed_at=removed_at))
        store.upsert(preview_names, rows)


def claim(store: Database, name: str, project: str, now: float) -> None:
    """Assign a free name to a project, like that of a preview function that was removed `now`."""
    store.upsert(preview_names, [{"name": name, "project": project, "removed_at": now}])


def removal_time(store: Database, name: str, project: str) -> float | None:
    """Return when the project's preview function with this name was removed, or 0 if it exists.

    None unless the last function with this name was in a preview of the project.
    """
    query = sa.select(_c.removed_at).where(_c.name == name, _c.project == project)
    with store.transaction() as connection:
        removed_at: float | None = connection.scalar(query)
    return removed_at


def has_foreign_jobs(store: Database, name: str, project: str, removed_at: float | None) -> bool:
    """Whether a function with this name would get jobs that aren't of the project's previews.

    `removed_at` is the name's `removal_time`.
    """
    is_other: sa.ColumnElement[bool]
    own_names = sa.select(_c.name).where(_c.project == project)
    if removed_at is None:
        is_other = jobs.c.caller.not_in(own_names)
        conditions = [
            jobs.c.caller == name,
            sa.and_(jobs.c.function == name, is_other),
            sa.and_(IS_WAITING | IS_RUNNING, jobs.c.callback == name, is_other),
        ]
    else:
        # A key may have had the name since. The preview's last calls also submit jobs after
        # its removal, but these go to its own functions.
        is_other = sa.and_(jobs.c.function.not_in(own_names), jobs.c.function != CALLBACK)
        conditions = [sa.and_(jobs.c.caller == name, jobs.c.created_at > removed_at, is_other)]
    with store.transaction() as connection:
        return any(connection.scalar(sa.select(sa.exists().where(each))) for each in conditions)


def remove_old(store: Database, before: float) -> None:
    """Forget the functions that were removed before a time."""
    with store.transaction() as connection:
        connection.execute(preview_names.delete().where(~_EXISTS, _c.removed_at < before))
