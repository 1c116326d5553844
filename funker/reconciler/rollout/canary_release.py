"""Promotes or aborts a canary."""

from __future__ import annotations

import logging
from dataclasses import replace

from funker.backends.base import Backend
from funker.backends.errors import Removed
from funker.backends.models import Seen
from funker.backends.route_conflicts import require_free
from funker.names.canaries import canary_of
from funker.protocol.errors import FunkerError
from funker.reconciler.commands import ReleaseCanary, WithdrawCanary
from funker.spec.canary import read_canary
from funker.spec.versions import About

log = logging.getLogger(__name__)


def carry_out(backend: Backend, command: ReleaseCanary | WithdrawCanary) -> bool:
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
        tried = deployed.get(canary)
        found = read_canary(tried.labels) if tried is not None else None
        if found is None:
            log.warning("%s: can't read the settings of its canary %s", name, canary)
            return True
        why = command.why
        if isinstance(command, ReleaseCanary):
            try:
                about = _said(found.about, f"released: {why}")
                seen = Seen(deployed[name], is_exact=False)
                require_free(found.spec, backend.functions())
                backend.deploy(found.spec, about=about, seen=seen)
                log.info("%s: its canary gets all calls: %s", name, why)
            except Removed:
                log.info("%s was removed, and its canary with it", name)
            except FunkerError as error:
                why = f"it can't replace the present version: {error.message}"
                command = WithdrawCanary(name, why)
        if isinstance(command, WithdrawCanary):
            backend.reject(found.spec, _said(found.about, f"taken back: {why}"))
            log.warning("%s: its canary was withdrawn: %s", name, why)
        backend.remove(canary)
    except FunkerError as error:
        log.warning("%s: %s", name, error)
        return False
    return True


def _said(about: About, what: str) -> About:
    """Append the canary's outcome to the deploy message."""
    return replace(about, message="; ".join(filter(None, (about.message, what))))
