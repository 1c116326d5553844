"""Executes the rollback that `deploy_watch` has decided on."""

from __future__ import annotations

import logging
import time

from funker.backends.base import Backend
from funker.backends.route_conflicts import require_free_address
from funker.protocol.errors import FunkerError
from funker.reconciler.commands import RevertDeploy
from funker.reconciler.rollout.deploy_watch import AUTHOR, revert_target
from funker.spec.versions import DeployInfo, NoVersion, version_number_of

log = logging.getLogger(__name__)


def execute(backend: Backend, command: RevertDeploy) -> bool:
    """Roll back and log the result. Return False to request a retry.

    A rollback that has started is never retried, because each attempt stops the current replicas.
    """
    name = command.name
    number = command.version
    extra = {"function": command.name}
    try:
        target = revert_target(name, backend.versions(name), time.time())
        assert target.spec is not None
        require_free_address(target.spec, backend.functions())
        if version_number_of(backend.find(name).labels) != number:
            return True  # another version was deployed in the meantime
    except NoVersion as error:
        log.warning("%s stays at version %d: %s", name, number, error.message, extra=extra)
        return True
    except FunkerError as error:
        log.warning("%s can't be rolled back yet: %s", name, error.message, extra=extra)
        return False
    log.warning("%s: rolling back version %d: %s", name, number, command.reason, extra=extra)
    try:
        backend.roll_back(target, about=DeployInfo(by=AUTHOR, message=command.reason))
    except FunkerError as error:
        log.error("%s: the rollback has failed: %s", name, error, extra=extra)
    else:
        log.info("%s runs version %d again", name, target.number, extra=extra)
    return True
