"""Finds and restarts the local controller's processes that run, but don't respond.

The agent restarts only processes that have exited, so `funker up` kills the stalled ones.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time

from funker.backends.local import agent_api
from funker.backends.local.install import lifecycle
from funker.backends.local.state import StateDirectory
from funker.progress_log import report_warning
from funker.protocol.conditions import Condition
from funker.protocol.errors import RouterUnavailable
from funker.protocol.status import RouterStatus
from funker.telemetry.controller_conditions import (
    diagnose_controller,
    router_down,
)

#: How long a process has to report after its restart.
_RESTART_TIMEOUT_S = 10.0
#: How long the router has to respond. It may be starting, or busy.
_ROUTER_TIMEOUT_S = 5.0
_POLL_INTERVAL_S = 0.1


def find(state: StateDirectory, status: agent_api.Status) -> dict[str, int]:
    """Return the PIDs of the stalled processes, by name. `status` is the agent's."""
    names = {condition.kind for condition in _conditions(state, status)}
    return {name: pid for name, pid in status["children"].items() if pid and name in names}


def restart(state: StateDirectory, status: agent_api.Status) -> list[str]:
    """Restart the stalled processes, and return a line for each. Warns of those that stay down."""
    stalled = find(state, status)
    for pid in stalled.values():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    deadline = time.monotonic() + _RESTART_TIMEOUT_S
    while conditions := _conditions(state, status):
        is_restarting = any(condition.kind in stalled for condition in conditions)
        if not is_restarting or time.monotonic() >= deadline:
            break
        time.sleep(_POLL_INTERVAL_S)
    for condition in conditions:
        report_warning(f"{condition.message}: see {state.agent_log}")
    return [f"restarted the process {name}, which wasn't responding" for name in stalled]


def _conditions(state: StateDirectory, status: agent_api.Status) -> list[Condition]:
    """Return the conditions that say that a process is down. Their `kind` is its name."""
    try:
        lifecycle.wait_for_router(state, timeout_s=_ROUTER_TIMEOUT_S)
        with lifecycle.connected(state) as router:
            conditions = diagnose_controller(RouterStatus.from_json(router.query("status")))
    except RouterUnavailable as error:
        return [router_down(error.message)]
    names = status["children"].keys()
    if not status["http"]["address"]:
        names -= {"gateway"}
    return [condition for condition in conditions if condition.kind in names]
