"""Refuses settings that the running controller is too old to enforce."""

from __future__ import annotations

from funker.backends.base import Backend
from funker.backends.propagation import router_status
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec, SpecError
from funker.spec.access import Access


def require_support(backend: Backend, spec: FunctionSpec, before: FunctionSpec | None) -> None:
    """Raise `SpecError` if the controller would ignore a setting that `spec` adds to `before`."""
    if not Access.of(spec).hides_errors or (before and Access.of(before).hides_errors):
        return
    try:
        status = router_status(backend)
    except FunkerError:
        return  # without a router, nobody gets errors over HTTP
    if not status.can_hide_errors:
        raise SpecError(
            "hide-errors",
            "the controller is from an earlier release, and would show errors to everyone",
            hint="Upgrade it with `funker up`, and deploy again.",
        )
