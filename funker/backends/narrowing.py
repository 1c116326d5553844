"""Makes the router refuse what a new version forbids, before that version starts."""

from __future__ import annotations

from funker.backends import propagation
from funker.backends.errors import AccessNotEnforced
from funker.backends.interfaces.access import AccessManager
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec
from funker.spec.access import Access, effects_of

#: How long the router may take to confirm narrower access. It needs 0.2 s, unless the reconciler
#: or the router is restarting.
CONFIRMATION_TIMEOUT_S = 15.0


def require_enforceable(backend: AccessManager, spec: FunctionSpec) -> None:
    """Raise `AccessNotEnforced` if the spec narrows access, and the reconciler is down.

    For deploys that start a canary before they change the function itself.
    """
    state = backend.access(spec.name)
    if state and (exposures := state.own.beyond(Access.of(spec))) and backend.has_controller():
        try:
            propagation.require_reconciler(backend, timeout_s=CONFIRMATION_TIMEOUT_S)
        except FunkerError as error:
            raise AccessNotEnforced(spec.name, effects_of(exposures), error.message) from error
