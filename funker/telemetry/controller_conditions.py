"""Diagnoses the conditions of the controller's components, as status messages. Pure.

A component that has stopped can't report that itself. Components therefore report to the router
regularly, and clients detect missing reports in the router's status. A client detects a stopped
router by getting no reply.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from funker.protocol.conditions import Condition, ControllerKind
from funker.protocol.status import RouterStatus
from funker.telemetry.function_conditions import DOWN_THRESHOLD_S, confirmed, one_line


def router_down(reason: str) -> Condition:
    message = f"the controller isn't responding: {one_line(reason)}"
    return Condition("bad", "router", message, "`funker up` restarts it, or reports what is wrong")


def diagnose_controller(status: RouterStatus) -> list[Condition]:
    """Return the controller's failures, based on the router's status."""
    reported = confirmed(status.conditions)
    conditions = [
        *_check_heartbeat("reconciler", status.snapshot_age_s, status),
        # The gateway is optional, so it only counts as down if it has reported before.
        *(
            _check_heartbeat("gateway", status.gateway_age_s, status)
            if status.gateway_age_s
            else ()
        ),
        *_check_heartbeat("jobs", status.jobs_age_s, status),
        *(each for each in reported if not each.subject and each.level != "note"),
    ]
    return [*dict.fromkeys(conditions)]


#: The status message and hint for each component that has stopped reporting.
_DOWN_MESSAGES: Mapping[str, tuple[str, str]] = {
    "reconciler": (
        "the reconciler isn't responding, so replicas neither start nor stop",
        "`funker up` restarts it",
    ),
    "gateway": (
        "the gateway isn't responding, so functions have no URLs",
        "`funker up` restarts it",
    ),
    "jobs": (
        "the job service isn't responding, so jobs and schedules don't run",
        "`funker up` restarts it, or reports what is wrong",
    ),
}


def _check_heartbeat(
    component: ControllerKind, age_s: float | None, status: RouterStatus
) -> Iterator[Condition]:
    """Yield a condition if the component hasn't reported for `DOWN_THRESHOLD_S`.

    `age_s` is the age of its last report, or None if it hasn't reported since the router started.
    """
    silent_s = status.uptime_s if age_s is None else age_s
    if silent_s > DOWN_THRESHOLD_S:
        yield Condition("bad", component, *_DOWN_MESSAGES[component], age_s=silent_s)
