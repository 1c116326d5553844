"""Reads what a service's spec and tasks show of its current task template. Pure."""

from __future__ import annotations

import hashlib
import json
import math
from collections import defaultdict
from collections.abc import Sequence
from typing import cast

from funker.backends.models import AdoptedVersion, Crash
from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.services.ownership import Ownership
from funker.backends.swarm.services.service_reader import desired_replicas, unix_time
from funker.backends.swarm.services.service_spec import normalized_spec, specs_equal
from funker.backends.swarm.services.tasks import EXITED_STATES, error_of, state_of, version_fields


def template_hash(spec: ServiceSpec) -> str:
    """Return a hash of the task template. Records have it, so each release needs the same."""
    template = normalized_spec(spec["TaskTemplate"])
    return hashlib.sha256(json.dumps(template, sort_keys=True).encode()).hexdigest()


def is_current(task: Task, spec: ServiceSpec) -> bool:
    return specs_equal(version_fields(task["Spec"]), version_fields(spec["TaskTemplate"]))


def read_version(service: Service, tasks: Sequence[Task], ownership: Ownership) -> AdoptedVersion:
    spec = service["Spec"]
    update = spec.get("UpdateConfig") or {}
    previous = cast("ServiceSpec | None", ownership.previous)
    all_ended = [
        task for task in tasks if state_of(task) in EXITED_STATES and is_current(task, spec)
    ]
    # Earlier tasks may be from a previous attempt with the same template.
    ended = [task for task in all_ended if unix_time(task["CreatedAt"]) >= ownership.written_at]
    crash = None
    failure_ratio = len({task.get("Slot") for task in ended}) / (desired_replicas(spec) or 1)
    if failure_ratio > update.get("MaxFailureRatio", 0):
        latest = max(ended, key=lambda task: unix_time(task["CreatedAt"]))
        crash = Crash(unix_time(latest["CreatedAt"]), error_of(latest) or "it exits with status 0")
    ends = defaultdict(list)
    for task in all_ended:
        ends[task.get("Slot")].append(unix_time(task["Status"]["Timestamp"]))
    repeated = (sorted(times)[-2] for times in ends.values() if len(times) > 1)
    return AdoptedVersion(
        monitor_s=update.get("Monitor", 0) / 1e9 or AdoptedVersion().monitor_s,
        rolls_back=update.get("FailureAction") == "rollback" and not ownership.is_rollback,
        written_at=ownership.written_at,
        previous_template=template_hash(previous) if previous else "",
        crash=crash,
        restarting_since=max(repeated, default=-math.inf),
        has_completed=any(state_of(task) == "complete" for task in all_ended),
    )
