"""Chooses the workers that stop for an app's `stop-first` migration, and holds their records.

Their old code uses the app's data, too. Each starts again when its record is released, unless its
own deploy has started it before, or the result of the migration is unknown.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator

from funker.backends.interfaces.combined import DeployBackend
from funker.backends.operations.locks import current_locks
from funker.deploy.ownership import owner_of
from funker.deploy.workers.procfile_workers import other_workers
from funker.spec import FunctionSpec
from funker.spec.environments import temporary_owner


def workers_of(backend: DeployBackend, app: FunctionSpec, declared: Collection[str]) -> list[str]:
    """Return the workers of the app's Procfile, or of its project and environment.

    `declared` has the functions of the project file. No label groups them if that has no name.
    """
    workers = {
        name: spec
        for name, spec in backend.deployed().items()
        if spec.worker
        and name != app.name
        and owner_of(spec.labels).matches(owner_of(app.labels))
        and temporary_owner(spec.labels) == temporary_owner(app.labels)
    }
    related = {*declared, *other_workers(backend, workers, [app.name]).known}
    related |= {name for name, spec in workers.items() if owner_of(spec.labels).project}
    return sorted(related & workers.keys())


@contextlib.contextmanager
def locked(backend: DeployBackend, workers: Collection[str], deploy_id: str) -> Iterator[None]:
    """Hold the workers' records during the deploy of their app."""
    with backend.operations.lock("deploy", *workers, deploy_id=deploy_id):
        for name in workers:
            current_locks.get()[name].needs_recovery = True
        yield
