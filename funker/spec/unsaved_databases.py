"""Finds the databases that would be deleted with a function's replicas. Pure."""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Iterable
from typing import NamedTuple

from funker.protocol.status import ReplicaStatus
from funker.spec import disposable
from funker.spec.environments import temporary_owner
from funker.spec.function import FunctionSettings

#: The directory of a replica that reports none.
_APP_DIRECTORY = "/app"


class UnsavedDatabase(NamedTuple):
    #: The absolute path in the container, as `funker.disposable` names it.
    path: str
    replica: ReplicaStatus
    #: The path as the replica has reported it.
    reported_path: str

    @property
    def rescue_command(self) -> str:
        """Copies the database and its journals to the current directory."""
        if host_directory := self.replica.host_directory:
            return f"cp {shlex.quote(posixpath.join(host_directory, self.reported_path))}* ."
        directory, name = map(shlex.quote, posixpath.split(self.path))
        archive = shlex.quote(f"cd {directory} && tar c {name}*")
        return f"docker exec {shlex.quote(self.replica.replica)} sh -c {archive} | tar x"


def unsaved_databases(
    spec: FunctionSettings, replicas: Iterable[ReplicaStatus]
) -> list[UnsavedDatabase]:
    """Return the databases of the serving replicas, except those that the spec calls disposable."""
    if temporary_owner(spec.labels):  # `funker dev` keeps its databases
        return []
    without_data = (*disposable.TRANSIENT_PATHS, *disposable.paths_of(spec.labels))
    databases = (
        UnsavedDatabase(posixpath.join(replica.directory or _APP_DIRECTORY, path), replica, path)
        for replica in replicas
        if not replica.leaving
        for path in replica.databases
    )
    return [each for each in databases if not disposable.is_below(each.path, without_data)]
