"""Waits until the router applies a function's new settings, such as `--public`."""

from __future__ import annotations

import contextlib
import time
from dataclasses import replace

from funker.backends.base import Backend
from funker.backends.models import Deployment
from funker.protocol.errors import FunkerError
from funker.protocol.status import RouterStatus

#: The reconciler passes a change on within a fraction of this, unless it is down.
_TIMEOUT_S = 5.0
_POLL_INTERVAL_S = 0.05


def latest_version_number(backend: Backend, name: str) -> int:
    return max((version.number for version in backend.versions(name)), default=0)


def wait_for_router(backend: Backend, deployment: Deployment) -> Deployment:
    """Return the deployment once the router has its version, or no working controller is found.

    Adds a warning if the router keeps the old settings because the reconciler is down.
    """
    has_waited_for_replicas = deployment.restarted and deployment.replicas
    if deployment.outcome != "updated" or has_waited_for_replicas:
        return deployment
    deadline = time.monotonic() + _TIMEOUT_S
    with contextlib.suppress(FunkerError), backend.controller() as controller:
        number = latest_version_number(backend, deployment.name)
        while time.monotonic() < deadline:
            status = RouterStatus.from_json(controller.query("status"))
            function = status.functions.get(deployment.name)
            if function is not None and (function.version or 0) >= number:
                break
            if (status.snapshot_age_s or 0.0) > _TIMEOUT_S:
                warning = (
                    f"the reconciler isn't responding, so the old settings of {deployment.name}, "
                    "including who may call it, still apply. `funker up` restarts it"
                )
                return replace(deployment, warnings=(*deployment.warnings, warning))
            time.sleep(_POLL_INTERVAL_S)
    return deployment
