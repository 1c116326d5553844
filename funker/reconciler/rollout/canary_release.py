"""Promotes or aborts a canary."""

from __future__ import annotations

import logging
from dataclasses import replace

from funker.backends.base import Backend
from funker.backends.errors import Removed
from funker.backends.models import ExpectedState
from funker.backends.route_conflicts import require_free_address
from funker.names.canaries import canary_of
from funker.protocol.errors import FunkerError
from funker.reconciler.commands import AbortCanary, PromoteCanary
from funker.spec.canary import read_canary
from funker.spec.versions import DeployInfo

log = logging.getLogger(__name__)


def execute(backend: Backend, command: PromoteCanary | AbortCanary) -> bool:
    """Execute and log the decision. Return False to request a retry.

    A canary whose promotion fails is aborted.
    """
    name = command.name
    canary = canary_of(command.name)
    try:
        deployed = backend.deployed()
        if name not in deployed:
            backend.remove(canary)
            log.info("%s was removed, and its canary with it", name)
            return True
        canary_spec = deployed.get(canary)
        canary_info = read_canary(canary_spec.labels) if canary_spec is not None else None
        if canary_info is None:
            log.warning("%s: can't read the settings of its canary %s", name, canary)
            return True
        reason = command.reason
        if isinstance(command, PromoteCanary):
            try:
                metadata = _with_outcome(canary_info.about, f"promoted: {reason}")
                seen = ExpectedState(deployed[name], is_exact=False)
                require_free_address(canary_info.spec, backend.functions())
                backend.deploy(canary_info.spec, about=metadata, expected=seen)
                log.info("%s: its canary was promoted: %s", name, reason)
            except Removed:
                log.info("%s was removed, and its canary with it", name)
            except FunkerError as error:
                reason = f"it can't replace the current version: {error.message}"
                command = AbortCanary(name, reason)
        if isinstance(command, AbortCanary):
            backend.reject(
                canary_info.spec, _with_outcome(canary_info.about, f"canary aborted: {reason}")
            )
            log.warning("%s: its canary was aborted: %s", name, reason)
        backend.remove(canary)
    except FunkerError as error:
        log.warning("%s: %s", name, error)
        return False
    return True


def _with_outcome(metadata: DeployInfo, outcome: str) -> DeployInfo:
    """Append the canary's outcome to the deploy message."""
    return replace(metadata, message="; ".join(filter(None, (metadata.message, outcome))))
