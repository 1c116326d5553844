"""Finds the deployed functions that a project or a Procfile no longer has."""

from __future__ import annotations

from collections.abc import Mapping

from funker.backends.interfaces.function_reader import FunctionReader
from funker.deploy.request import DeployRequest
from funker.deploy.workers.procfile_workers import Workers, other_workers
from funker.progress_log import report_warning
from funker.project.scope import ProjectScope
from funker.spec import FunctionSpec
from funker.spec.canary import main_function
from funker.spec.environments import is_preview


def of_project(project: ProjectScope, deployed: Mapping[str, FunctionSpec]) -> list[str]:
    return [
        name
        for name, spec in sorted(deployed.items())
        if project.owns(spec) and main_function(name, spec.labels) not in project.owners
    ]


def orphans_of(
    backend: FunctionReader, request: DeployRequest, deployed: Mapping[str, FunctionSpec]
) -> Workers:
    """Return the orphans. A deploy of some of a project's functions has none."""
    if request.project and request.is_named:
        return Workers([], [])
    # A preview chooses its names freely, so it mustn't pass for the app of a worker.
    apps = [each.name for each in request.functions if not is_preview(each.config.labels)]
    workers = other_workers(backend, deployed, apps)
    in_project = of_project(request.project, deployed) if request.project else []
    return workers._replace(known=[*in_project, *workers.known])


def report_orphans(request: DeployRequest, orphans: Workers) -> None:
    """Warn of the orphans that stay deployed."""
    can_prune = bool(request.project.label if request.project else request.about.app)
    for name in () if request.prune else orphans.known:
        remedy = "A deploy with `--prune`" if can_prune else f"`funker rm {name}`"
        report_warning(
            f"{name} is no longer part of the app, but stays deployed. {remedy} removes it"
        )
    for name in orphans.presumed:
        report_warning(
            f"{name} seems to be a worker that is no longer in the Procfile, but its deploy didn't "
            f"record its app. If so, `funker rm {name}` removes it"
        )
