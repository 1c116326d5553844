"""Diagnoses the conditions of the controller's components, as status messages. Pure.

A component that has stopped can't report that itself. Components therefore report to the router
regularly, and clients detect missing reports in the router's status. A client detects a stopped
router by getting no reply.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Literal, NamedTuple, cast

from funker.protocol.status import HealthReport, RouterStatus
from funker.telemetry import disk_space
from funker.telemetry.function_conditions import DOWN_THRESHOLD_S, one_line

#: `engine` appears only in notifications.
Kind = Literal[
    "router",
    "reconciler",
    "gateway",
    "jobs",
    "store",
    "backup",
    "paused",
    "node",
    "disk",
    "registry",
    "pull",
    "address",
    "certificates",
    "engine",
]


class ControllerCondition(NamedTuple):
    """A failure of a controller component. The field names are JSON keys."""

    kind: Kind
    #: The status message.
    says: str
    #: A hint on how to fix the failure.
    remedy: str
    #: How long the condition has lasted. 0 if unknown.
    age_s: float = 0.0

    def to_json(self) -> dict[str, Any]:
        return self._asdict()


def router_down(reason: str) -> ControllerCondition:
    remedy = "`funker up` restarts it, or reports what is wrong"
    return ControllerCondition(
        "router", f"the controller isn't responding: {one_line(reason)}", remedy
    )


def diagnose_controller(status: RouterStatus) -> list[ControllerCondition]:
    """Return the controller's conditions, based on the router's status."""
    conditions = [
        *_check_heartbeat("reconciler", status.snapshot_age_s, status),
        # The gateway is optional, so it only counts as down if it has reported before.
        *(
            _check_heartbeat("gateway", status.gateway_age_s, status)
            if status.gateway_age_s
            else ()
        ),
        *_check_heartbeat("jobs", status.jobs_age_s, status),
        *(condition for report in status.facts if (condition := _from_report(report))),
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

_DISK_REMEDIES = {
    disk_space.JOB_STORE: "free some space, or lower FUNKER_JOBS_KEEP_SIZE to keep fewer jobs",
    disk_space.REGISTRY: "free some space, or lower FUNKER_IMAGES_KEEP to keep fewer images",
}


def _check_heartbeat(
    component: Kind, age_s: float | None, status: RouterStatus
) -> Iterator[ControllerCondition]:
    """Yield a condition if the component hasn't reported for `DOWN_THRESHOLD_S`.

    `age_s` is the age of its last report, or None if it hasn't reported since the router started.
    """
    silent_s = status.uptime_s if age_s is None else age_s
    if silent_s > DOWN_THRESHOLD_S:
        yield ControllerCondition(component, *_DOWN_MESSAGES[component], silent_s)


def _from_report(report: HealthReport) -> ControllerCondition | None:
    reason = one_line(report.why)
    if report.kind == "start" and report.hint:  # the reconciler's diagnosis, as in `funker ls`
        return ControllerCondition("jobs", reason, report.hint)
    if report.kind == "start":
        return ControllerCondition("jobs", f"the job service can't start: {reason}", "see its log")
    if report.kind == "paused":
        remedy = "check `funker jobs ls`, then run `funker up --resume`"
        return ControllerCondition("paused", "jobs and schedules are paused", remedy)
    if report.kind == "disk":  # no numbers in the message, because it becomes a metric label
        remedy = _DISK_REMEDIES.get(report.why, "free some space")
        return ControllerCondition("disk", f"the disk of {reason} is nearly full", remedy)
    if report.kind == "backup":
        remedy = "see the reconciler's log"
        return ControllerCondition("backup", reason, remedy, report.age_s)
    if report.kind == "store" and report.age_s >= DOWN_THRESHOLD_S:
        remedy = "check the disk or the database that stores the jobs"
        return ControllerCondition(
            "store", f"jobs aren't stored, and don't run: {reason}", remedy, report.age_s
        )
    if report.kind == "registry" and report.age_s >= DOWN_THRESHOLD_S:
        message = f"the registry is down, so images can't be pushed or pulled: {reason}"
        remedy = "bring it back; `funker nodes` shows missing images"
        return ControllerCondition("registry", message, remedy, report.age_s)
    if report.kind == "pull":
        message = f"images of functions can't be pulled on {reason}"
        remedy = "see `funker nodes`; a private registry needs `funker up --with-registry-auth`"
        return ControllerCondition("pull", message, remedy)
    if report.kind in ("address", "certificates") and report.age_s >= DOWN_THRESHOLD_S:
        return ControllerCondition(cast(Kind, report.kind), reason, report.hint, report.age_s)
    if report.kind == "node" and report.age_s >= DOWN_THRESHOLD_S:
        message = f"the node {reason} is down, and its replicas don't count"
        remedy = f"bring it back. If it is lost for good: `docker node rm {reason}`"
        return ControllerCondition("node", message, remedy, report.age_s)
    return None
