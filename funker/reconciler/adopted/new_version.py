"""Decides when a service's new version has served, or is rolled back. Pure.

Swarm watches an update only if it replaces tasks, so it never does for a sleeping service, and it
forgets the tasks that it has replaced before a write of the replica count. So a new version is
*unproven* until one of its tasks works. Until then, it has a replica, and Funker watches it.
"""

from __future__ import annotations

from collections.abc import Sequence

from funker.adoption.record import AdoptionRecord
from funker.backends.models import AdoptedService, AdoptedTask, DeployedFunction

#: A companion without a health check may refuse connections for this long after it runs.
COMPANION_START_S = 10.0
#: Without a probe, a task counts as healthy after this long, because it may fail at once.
MIN_UPTIME_S = 1.0


def with_known_version(function: DeployedFunction, service: AdoptedService) -> AdoptionRecord:
    """Return the stored record. If it has no version, the one that has slept counts as served."""
    record = service.record
    if record.served_template or not service.has_slept:
        return record
    if function.wanted and service.version.previous_template != function.template:
        return record._replace(served_template=service.version.previous_template)
    return record._replace(served_template=function.template, served_image=function.image)


def is_unproven(function: DeployedFunction, record: AdoptionRecord) -> bool:
    return record.served_template != function.template


def has_served(
    function: DeployedFunction,
    service: AdoptedService,
    record: AdoptionRecord,
    ready: Sequence[AdoptedTask],
    unix: float,
) -> bool:
    """Whether the current version has shown that it works. `ready` are its tasks that are."""
    version = service.version
    # After a change of networks or constraints, old tasks look current until Swarm replaces them.
    is_recent = record.served_template and unix < function.updated + version.monitor_s
    if function.updating or is_recent:
        return False
    if service.has_finished:
        return True
    return any(task.is_current and unix >= task.state_since + version.monitor_s for task in ready)


def has_healthy_task(
    function: DeployedFunction, service: AdoptedService, ready: Sequence[AdoptedTask], unix: float
) -> bool:
    """Whether a task of the current version works now. `ready` are the tasks that seem to."""
    # The tasks that an update has yet to replace may look current.
    since = service.version.written_at if function.updating else 0.0
    min_age_s = 0.0 if service.settings.web else MIN_UPTIME_S
    return any(task.is_current and since <= task.state_since <= unix - min_age_s for task in ready)


def rollback_reason(
    function: DeployedFunction,
    service: AdoptedService,
    record: AdoptionRecord,
    companions: Sequence[AdoptedService],
) -> str:
    """Return why to do the rollback that Swarm would have done for an awake service, or ""."""
    version = service.version
    is_update = record.served_template and version.previous_template not in ("", function.template)
    if not (is_update and version.rolls_back and version.crash and function.wanted):
        return ""
    if function.updating or service.is_paused or service.has_finished:
        return ""
    # A deploy starts sleeping companions at the same time. A crash for lack of them proves nothing.
    for companion in companions:
        starts = [task.state_since for task in companion.tasks if task.is_running]
        is_up = starts and version.crash.created_at >= min(starts) + COMPANION_START_S
        if not (is_up or companion.has_finished):
            return ""
    return f"A new version was rolled back, because its task has ended: {version.crash.error}"


def unproven_problem(record: AdoptionRecord) -> str:
    """Describe an unproven version."""
    if not record.served_template:
        return "it hasn't served yet"
    image = f". The last one that did has the image {record.served_image}"
    return f"its new version hasn't served{image if record.served_image else ''}"
