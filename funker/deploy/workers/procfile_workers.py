"""Finds the workers that were deployed from a Procfile. They have no project label to go by."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from funker.backends.interfaces.function_reader import FunctionReader
from funker.deploy.ownership import NO_OWNER, owner_of
from funker.project import last_applied
from funker.spec import FunctionSpec
from funker.spec.versions import version_from_labels


class Workers(NamedTuple):
    known: list[str]
    #: Those of which only the name suggests the app, which is unrecorded up to release 0.3.0.
    presumed: list[str]


def other_workers(
    backend: FunctionReader, deployed: Mapping[str, FunctionSpec], names: Collection[str]
) -> Workers:
    """Return the deployed workers of the apps in `names` that aren't in `names` themselves."""
    workers = Workers([], [])
    candidates = {name for name, spec in deployed.items() if _is_detected_worker(spec)} - {*names}
    for function in backend.functions() if candidates else ():
        if function.name in candidates and (version := version_from_labels(function.labels)):
            has_prefix = any(function.name.startswith(f"{name}-") for name in names)
            if version.about.app in names:
                workers.known.append(function.name)
            elif has_prefix and not version.about.deploy_id:
                workers.presumed.append(function.name)
    return workers


def _is_detected_worker(spec: FunctionSpec) -> bool:
    """Whether a function is a worker although neither an option nor a file has said so."""
    return (
        spec.worker
        and owner_of(spec.labels) == NO_OWNER
        and "worker" not in last_applied.read(spec)
    )
