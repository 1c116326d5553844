"""Refuses settings that the running controller is too old to enforce."""

from __future__ import annotations

from funker.backends.base import Backend
from funker.protocol.errors import FunkerError
from funker.protocol.hidden_errors import HIDE_ERRORS
from funker.protocol.status import RouterStatus
from funker.spec import FunctionSpec, SpecError


def require_support(backend: Backend, spec: FunctionSpec, before: FunctionSpec | None) -> None:
    """Raise `SpecError` if the controller would ignore a setting that `spec` adds to `before`."""
    if not _hides_errors(spec) or (before is not None and _hides_errors(before)):
        return
    try:
        with backend.controller() as controller:
            status = RouterStatus.from_json(controller.query("status"))
    except FunkerError:
        return  # without a router, nobody gets errors over HTTP
    if not status.can_hide_errors:
        raise SpecError(
            "hide-errors",
            "the controller is from an earlier release, and would show errors to everyone",
            hint="Upgrade it with `funker up`, and deploy again.",
        )


def _hides_errors(spec: FunctionSpec) -> bool:
    return HIDE_ERRORS in spec.non_defaults()
