"""Waits until the reconciler has passed a change of a function on to the router."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection

from funker.backends.errors import BackendError
from funker.backends.interfaces.connections import Connector
from funker.names.canaries import canary_of
from funker.progress_log import report_progress, report_warning
from funker.protocol.defaults import CATALOGUE_OVERDUE_S
from funker.protocol.errors import FunkerError
from funker.protocol.status import RouterStatus
from funker.spec import FunctionSpec
from funker.spec.access import Access, Exposure, options_of
from funker.spec.versions import version_number_of

#: How long a deploy waits for the router to get its version. That usually takes 0.2 s, but much
#: longer if the manager is overloaded, because the reconciler has to list the services first.
VERSION_TIMEOUT_S = 30.0
_POLL_INTERVAL_S = 0.05
#: Delay before connecting again to a router that didn't respond.
_RETRY_DELAY_S = 0.5


class ReconcilerDown(BackendError):
    """Raised when the reconciler doesn't report to the router."""

    def __init__(self) -> None:
        super().__init__("the reconciler isn't responding")


def router_status(backend: Connector) -> RouterStatus:
    """Raises `FunkerError` if no router responds."""
    with backend.controller() as controller:
        return RouterStatus.from_json(controller.query("status"))


def wait_for_router(
    backend: Connector,
    is_done: Callable[[RouterStatus], bool],
    *,
    timeout_s: float,
    needs_router: bool = False,
    progress: str = "",
) -> None:
    """Poll the router's status until `is_done` accepts it.

    Raises `ReconcilerDown`, or another `FunkerError` if the change doesn't arrive or no router
    responds. With `needs_router`, a router has until the timeout to respond. `progress` is
    reported if the wait takes unusually long.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return _poll(backend, is_done, deadline, max_report_age_s=timeout_s, progress=progress)
        except FunkerError as error:
            is_final = isinstance(error, ReconcilerDown) or time.monotonic() >= deadline
            if is_final or not needs_router:
                raise
        time.sleep(_RETRY_DELAY_S)


def require_reconciler(backend: Connector, *, timeout_s: float) -> None:
    """Raise like `wait_for_router`, unless the reconciler has reported recently."""
    wait_for_router(
        backend,
        lambda status: status.report_age_s < CATALOGUE_OVERDUE_S,
        timeout_s=timeout_s,
        needs_router=True,
    )


def wait_for_version(backend: Connector, spec: FunctionSpec, *, is_new: bool) -> list[str]:
    """Wait until the router has a deployed spec. Return a warning if it doesn't confirm that."""
    number = version_number_of(spec.labels)

    withheld: list[Exposure] = []

    def has_version(status: RouterStatus) -> bool:
        nonlocal withheld
        function = status.functions.get(spec.name)
        # The version is 0 if the controller's release doesn't report it.
        if function is None or function.version is None or 0 < function.version < number:
            return False
        withheld = Access.of(spec).beyond(Access.from_json(function.http))
        return is_new or not withheld or canary_of(spec.name) in status.functions

    progress = f"{spec.name}: waiting for the router to get this version"
    try:
        wait_for_router(backend, has_version, timeout_s=VERSION_TIMEOUT_S, progress=progress)
    except ReconcilerDown as error:
        effect = f"the old settings of {spec.name}, including who may call it, still apply"
        if is_new:
            effect = f"{spec.name} can't be called yet"
        return [f"{error.message}, so {effect}. `funker up` restarts it"]
    except FunkerError as error:
        if withheld:
            return [f"{spec.name} gets {options_of(withheld)} once its old replicas have stopped"]
        if backend.has_controller():
            return [f"the router hasn't confirmed this version of {spec.name}: {error.message}"]
    return []


def wait_for_removal(backend: Connector, names: Collection[str]) -> None:
    """Wait until the router no longer lists removed functions. Warn if it doesn't confirm that."""

    def are_gone(status: RouterStatus) -> bool:
        return all(status.functions[name].http is None for name in status.functions.keys() & names)

    if not names:
        return
    try:
        wait_for_router(backend, are_gone, timeout_s=CATALOGUE_OVERDUE_S)
    except FunkerError as error:
        if backend.has_controller():
            remedy = ". `funker up` restarts it" if isinstance(error, ReconcilerDown) else ""
            report_warning(
                f"the router hasn't confirmed the removal of {', '.join(names)}, so calls may wait "
                f"instead of failing: {error.message}{remedy}"
            )


def _poll(
    backend: Connector,
    is_done: Callable[[RouterStatus], bool],
    deadline: float,
    *,
    max_report_age_s: float,
    progress: str,
) -> None:
    report_at = time.monotonic() + CATALOGUE_OVERDUE_S
    with backend.controller() as controller:
        while not is_done(status := RouterStatus.from_json(controller.query("status"))):
            is_late = time.monotonic() >= deadline
            if status.report_age_s > (CATALOGUE_OVERDUE_S if is_late else max_report_age_s):
                raise ReconcilerDown
            if is_late:
                raise BackendError("the router hasn't received the change in time")
            if progress and time.monotonic() >= report_at:
                report_progress(progress)
                progress = ""
            time.sleep(_POLL_INTERVAL_S)
