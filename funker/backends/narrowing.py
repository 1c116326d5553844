"""Makes the router refuse what a new version forbids, before that version starts.

    limit the function -> the router confirms -> write the version -> the router applies it

Invariant: no replica starts while the router allows more than the replica's version. Without a
controller nothing is served, so no confirmation is needed. Widening needs no step of a command: the
reconciler does it once no replica of a narrower version can get a call.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import replace

from funker.backends import propagation
from funker.backends.errors import AccessNotEnforced, EngineUnavailable, NotAManager
from funker.backends.interfaces.access import AccessManager
from funker.backends.models import Deployment
from funker.backends.operations.locks import require_lock
from funker.progress_log import report_progress
from funker.protocol.defaults import MIN_REFRESH_INTERVAL_S
from funker.protocol.errors import FunkerError
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.spec import FunctionSpec
from funker.spec.access import Access, effects_of

#: How long the router may take to confirm narrower access. It needs 0.2 s, unless the reconciler
#: or the router is restarting.
CONFIRMATION_TIMEOUT_S = 15.0


def deploy(backend: AccessManager, spec: FunctionSpec, run: Callable[[], Deployment]) -> Deployment:
    """Narrow the function's access to that of the spec, and call `run`, which deploys the spec.

    Returns once the router applies the new settings, or with a warning that it doesn't. Raises
    `AccessNotEnforced` without calling `run`, or the errors of `run`.
    """
    name, upcoming = spec.name, Access.of(spec)
    before = backend.access(name)
    try:
        with contextlib.ExitStack() as undo:
            if before is not None:
                narrow(backend, spec, undo)
            deployment = run()
            undo.pop_all()
    except FunkerError as error:
        if before and before.beyond(upcoming) and not isinstance(error, AccessNotEnforced):
            _add_open_hint(backend, spec, error)
        raise
    warnings = propagation.wait_for_version(backend, spec, is_new=before is None)
    if before and upcoming.beyond(before):
        time.sleep(MIN_REFRESH_INTERVAL_S)  # or a gateway might refuse the user's next request
    with contextlib.suppress(EngineUnavailable, NotAManager):  # it was deployed all the same
        require_lock(name)  # a rollback may have replaced it during the last wait
    return replace(
        deployment, warnings=(*deployment.warnings, *warnings), is_confirmed=not warnings
    )


def narrow(
    backend: AccessManager, spec: FunctionSpec, undo: contextlib.ExitStack | None = None
) -> None:
    """Make the router refuse what the spec forbids. Raises `AccessNotEnforced`.

    The limit lasts until a version is written, or until `undo` is closed.
    """
    name, upcoming = spec.name, Access.of(spec)
    current = backend.access(name) or upcoming
    if exposures := current.beyond(upcoming):
        report_progress(f"{name}: narrowing its access first")
        former = backend.set_upcoming_access(name, current.limited_to(upcoming))
        if undo is not None:
            undo.callback(_reopen, backend, name, former)
    if not backend.has_controller():
        return

    # The router may be behind the stored settings, so it is asked even if those allow less.
    def is_enforced(status: RouterStatus) -> bool:
        nonlocal exposures
        function = status.functions.get(name, FunctionStatus())
        exposures = Access.from_json(function.http).beyond(upcoming)
        return function.http is None or not exposures

    try:
        propagation.wait_for_router(
            backend, is_enforced, timeout_s=CONFIRMATION_TIMEOUT_S, needs_router=bool(exposures)
        )
    except FunkerError as error:
        if exposures:
            raise AccessNotEnforced(name, effects_of(exposures), error.message) from error


def _reopen(backend: AccessManager, name: str, former: Access | None) -> None:
    with contextlib.suppress(FunkerError):  # the function stays closed
        backend.set_upcoming_access(name, former)


def _add_open_hint(backend: AccessManager, spec: FunctionSpec, error: FunkerError) -> None:
    with contextlib.suppress(FunkerError):
        if (access := backend.access(spec.name)) and (exposures := access.beyond(Access.of(spec))):
            error.add_hint(f"{spec.name} is still open: {effects_of(exposures)}.")


def require_enforceable(backend: AccessManager, spec: FunctionSpec) -> None:
    """Raise `AccessNotEnforced` if the spec narrows access, and the reconciler is down.

    For deploys that start a canary before they change the function itself.
    """
    current = backend.access(spec.name)
    if current and (exposures := current.beyond(Access.of(spec))) and backend.has_controller():
        try:
            propagation.require_reconciler(backend, timeout_s=CONFIRMATION_TIMEOUT_S)
        except FunkerError as error:
            raise AccessNotEnforced(spec.name, effects_of(exposures), error.message) from error
