"""Records which function names belong, or last belonged, to the previews of a project.

Jobs refer to functions and keys by name, and outlive them. A preview runs untrusted code, so it may
take a free name only if nobody else has left jobs under that name.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import IS_RUNNING, IS_WAITING, jobs, preview_names

#: The `project` of a revoked name. No project has a slash in its name.
_REVOKED = "/"

_c = preview_names.c
_EXISTS = _c.removed_at == 0


def record(
    store: Database, projects: Mapping[str, str], others: Collection[str], now: float
) -> None:
    """Record the project of each preview function. `others` are all remaining functions.

    A revoked name stays revoked, because `projects` may be older than the revocation.
    """
    rows = [{"name": name, "project": projects[name], "removed_at": 0} for name in sorted(projects)]
    upsert = store.insert(preview_names)
    upsert = upsert.on_conflict_do_update(
        index_elements=[_c.name],
        set_={"project": upsert.excluded.project, "removed_at": 0},
        where=_c.project != _REVOKED,
    )
    with store.transaction() as connection:
        connection.execute(preview_names.delete().where(_c.name.in_(others)))
        removed = preview_names.update().where(_EXISTS, _c.name.not_in(projects))
        connection.execute(removed.values(removed_at=now))
        if rows:
            connection.execute(upsert, rows)


def claim(store: Database, name: str, project: str, now: float) -> None:
    """Assign a free name to a project, like that of a preview function that was removed `now`."""
    store.upsert(preview_names, [{"name": name, "project": project, "removed_at": now}])


def revoke(store: Database, name: str, project: str, now: float) -> None:
    """Take a name away from a project, until the next `claim`."""
    update = preview_names.update().where(_c.name == name, _c.project == project)
    with store.transaction() as connection:
        connection.execute(update.values(project=_REVOKED, removed_at=now))


def project_of(store: Database, name: str) -> str | None:
    """Return the project whose previews have this name, or were the last to have it."""
    query = sa.select(_c.project).where(_c.name == name, _c.project != _REVOKED)
    with store.transaction() as connection:
        project: str | None = connection.scalar(query)
    return project


def has_foreign_jobs(store: Database, name: str, project: str) -> bool:
    """Whether a function that takes this name would get jobs of others than the project."""
    is_other = jobs.c.caller.not_in(sa.select(_c.name).where(_c.project == project))
    conditions = [
        jobs.c.caller == name,
        sa.and_(jobs.c.function == name, is_other),
        sa.and_(IS_WAITING | IS_RUNNING, jobs.c.callback == name, is_other),
    ]
    with store.transaction() as connection:
        return any(connection.scalar(sa.select(sa.exists().where(each))) for each in conditions)


def remove_old(store: Database, before: float) -> None:
    """Forget the names that were removed or revoked before a time."""
    with store.transaction() as connection:
        connection.execute(preview_names.delete().where(~_EXISTS, _c.removed_at < before))
