"""Operations on a deployed environment: its functions, expiry and removal."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from funker.admin import jobs_admin_api
from funker.backends.errors import ControllerFailed, NameTaken
from funker.backends.interfaces.combined import EnvironmentBackend
from funker.backends.interfaces.connections import Connector
from funker.backends.interfaces.versions import VersionManager
from funker.client.transport.base import invoke
from funker.deploy import pending_deploys
from funker.protocol.errors import FunctionNotFound, FunkerError
from funker.spec import FunctionSpec
from funker.spec.environments import PROJECT_LABEL, is_preview, read

#: Timeout of the call to the `cleanup` function, including its cold start.
CLEANUP_TIMEOUT_S = 60.0
#: Timeout of the requests that cancel waiting jobs, or claim a name.
_JOBS_TIMEOUT_S = 10.0
#: Short, because it delays `funker rm` while no job service runs.
_COUNT_TIMEOUT_S = 1.0

Functions = Mapping[str, FunctionSpec]


def functions_of(full_name: str, deployed: Functions) -> dict[str, FunctionSpec]:
    """Return the functions of an environment with a suffix, like `shop/preview/42`."""
    return {
        name: spec
        for name, spec in sorted(deployed.items())
        if spec.labels.get(PROJECT_LABEL) == full_name and read(spec.labels)
    }


def claim_preview_name(backend: Connector, name: str, project: str) -> None:
    """Claim a new preview function's name, unless a removed function or key has jobs under it.

    Raises `NameTaken`, or `ControllerFailed` if the job service doesn't respond.
    """
    request = jobs_admin_api.claim_preview_name(name, project)
    try:
        with backend.controller() as controller:
            response = request.result(controller.run(request.call(deadline=_JOBS_TIMEOUT_S)))
    except FunkerError as error:
        raise ControllerFailed(
            f"can't check whether jobs remain under the name {name}: {error.message}",
            hint="Deploy again once the job service runs.",
        ) from error
    if not response["is_free"]:
        raise NameTaken(
            f"{name} would get the jobs or calls of a removed function or key",
            hint="Give the preview another name. If it may have them, let an operator deploy it.",
        )


def clean_up(backend: Connector, functions: Functions) -> list[str]:
    """Call the `cleanup` function of an environment that is about to be removed. Return warnings.

    A failure is only a warning, or the environment might never be removed.
    """
    for name, spec in functions.items():
        if (
            (environment := read(spec.labels))
            and environment.cleanup
            and name == environment.cleanup + environment.suffix
        ):
            try:
                with backend.transport(name) as transport:
                    invoke(transport, name, b"{}", deadline=CLEANUP_TIMEOUT_S)
            except FunkerError as error:
                return [f"{name} couldn't clean up: {error.message}"]
    return []


def contents_of(backend: VersionManager, functions: Functions) -> set[str]:
    """Return the secrets and configs of all versions of these functions."""
    version_specs = [version.spec for name in functions for version in backend.versions(name)]
    specs = [*functions.values(), *filter(None, version_specs)]
    return {file.source for spec in specs for file in (*spec.secrets, *spec.configs)}


def cancel_jobs(backend: Connector, functions: Functions) -> list[str]:
    """Cancel previews' waiting jobs, and return a warning if that fails."""
    names = [name for name, spec in functions.items() if is_preview(spec.labels)]
    if not names:
        return []
    request = jobs_admin_api.cancel_waiting(names)
    try:
        with backend.controller() as controller:
            request.result(controller.run(request.call(deadline=_JOBS_TIMEOUT_S)))
    except FunkerError as error:
        effect = "the waiting jobs aren't cancelled, and may run in a later preview of this name"
        return [f"{effect}: {error.message}"]
    return []


def count_jobs(backend: Connector, names: Collection[str]) -> dict[str, Counter[str]]:
    """Return each function's number of jobs by state, as far as a job service responds."""
    counts = {}
    with contextlib.suppress(FunkerError), backend.controller() as controller:
        for name in names:
            request = jobs_admin_api.count(function=name)
            by_state = request.result(controller.run(request.call(deadline=_COUNT_TIMEOUT_S)))
            counts[name] = Counter(by_state)
    return counts


def remove(backend: EnvironmentBackend, functions: Functions) -> list[str]:
    """Remove an environment's functions, and return warnings. In-flight calls continue."""
    contents = contents_of(backend, functions)
    warnings = clean_up(backend, functions)
    for name in functions:
        with contextlib.suppress(FunctionNotFound):  # removed concurrently
            backend.remove(name, wait=False)
    pending_deploys.forget(backend, {name: spec.labels for name, spec in functions.items()})
    warnings += cancel_jobs(backend, functions)
    if contents:
        backend.prune_contents(contents)
    return warnings


def expired(functions: Iterable[tuple[str, Mapping[str, str]]], now: float) -> list[list[str]]:
    """Return the function names of each expired environment, given all names and labels.

    An environment is removed as a unit, at the expiry time that its latest deploy set.
    """
    by_environment: dict[tuple[str, str], dict[str, int]] = {}
    for name, labels in functions:
        if environment := read(labels):
            by_environment.setdefault((environment.qualified_name, environment.suffix), {})[
                name
            ] = environment.expires
    return [
        [*expiries]
        for expiries in by_environment.values()
        if all(0 < expiry <= now for expiry in expiries.values())
    ]
