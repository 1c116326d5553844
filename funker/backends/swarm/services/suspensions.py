"""Keeps a `Suspension` in a label of its service. Pure.

- A suspended function is pinned, so that no autoscaler wakes it.
- A service that Docker's own commands start meanwhile keeps that count.
"""

from __future__ import annotations

import copy
import json

from funker.backends.suspension import Suspension
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.services.service_reader import (
    desired_replicas,
    is_function,
    labels_of,
    policies_of,
)
from funker.spec.labels import PINNED_LABEL, STOPPED_LABEL

#: The version of the format of `STOPPED_LABEL`.
_FORMAT = 1


def suspension_of(spec: ServiceSpec) -> Suspension | None:
    """Return the record, also of a service that has been started with Docker since."""
    if (label := labels_of({"Spec": spec}).get(STOPPED_LABEL)) is None:
        return None
    try:
        fields = json.loads(label)
        if fields["format"] != _FORMAT:
            return None
        return Suspension(
            int(fields["replicas"]),
            bool(fields["was_pinned"]),
            str(fields.get("app", "")),
            bool(fields.get("is_for_mtu")),
        )
    except ValueError, KeyError, TypeError:  # manually edited
        return None


def is_stopped(service: Service) -> bool:
    return suspension_of(service["Spec"]) is not None and desired_replicas(service["Spec"]) == 0


def stopped_spec(spec: ServiceSpec, *, app: str = "", is_for_mtu: bool = False) -> ServiceSpec:
    """Return the spec without replicas, and with what `resumed_spec` needs to undo that."""
    app = app or app_of(spec)
    spec = resumed_spec(spec)
    policies = policies_of({"Spec": spec})
    suspension = Suspension(desired_replicas(spec) or 0, policies.pinned, app, is_for_mtu)
    if is_function({"Spec": spec}) and policies.scale is not None:
        spec["Labels"][PINNED_LABEL] = "true"
    spec["Labels"][STOPPED_LABEL] = json.dumps({"format": _FORMAT, **suspension._asdict()})
    spec["Mode"] = {"Replicated": {"Replicas": 0}}
    return spec


def resumed_spec(spec: ServiceSpec) -> ServiceSpec:
    """Return a copy of the spec as it was before its suspension."""
    suspension = suspension_of(spec)
    spec = copy.deepcopy(spec)
    labels = spec["Labels"] = spec.get("Labels") or {}
    if desired_replicas(spec) != 0:
        labels.pop(STOPPED_LABEL, None)
    elif suspension is not None:
        del labels[STOPPED_LABEL]
        if not suspension.was_pinned and is_function({"Spec": spec}):
            labels.pop(PINNED_LABEL, None)
        spec["Mode"] = {"Replicated": {"Replicas": suspension.replicas}}
    return spec


def app_of(spec: ServiceSpec) -> str:
    return suspension.app if (suspension := suspension_of(spec)) else ""
