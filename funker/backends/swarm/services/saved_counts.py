"""Keeps a `SavedCount` in a label of its service. Pure.

- A stopped function is pinned, so that no autoscaler wakes it.
- A stopped service that Docker's own commands start meanwhile keeps that count.
"""

from __future__ import annotations

import copy
import json

from funker.backends.saved_count import Reason, SavedCount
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


def saved_count_of(spec: ServiceSpec) -> SavedCount | None:
    """Return the record, also of a service that has been started with Docker since."""
    if (label := labels_of({"Spec": spec}).get(STOPPED_LABEL)) is None:
        return None
    try:
        fields = json.loads(label)
        if fields["format"] != _FORMAT:
            return None
        return SavedCount(
            int(fields["replicas"]),
            bool(fields["was_pinned"]),
            str(fields.get("app", "")),
            fields.get("reason", "stop"),
        )
    except ValueError, KeyError, TypeError:  # manually edited
        return None


def reason_of(spec: ServiceSpec) -> Reason | None:
    return saved.reason if (saved := saved_count_of(spec)) else None


def app_of(spec: ServiceSpec) -> str:
    return saved.app if (saved := saved_count_of(spec)) else ""


def is_stopped(service: Service) -> bool:
    return saved_count_of(service["Spec"]) is not None and desired_replicas(service["Spec"]) == 0


def with_saved_count(spec: ServiceSpec, saved: SavedCount) -> ServiceSpec:
    label = json.dumps({"format": _FORMAT, **saved._asdict()})
    return {**spec, "Labels": {**labels_of({"Spec": spec}), STOPPED_LABEL: label}}


def stopped_spec(spec: ServiceSpec, *, app: str = "", reason: Reason = "stop") -> ServiceSpec:
    """Return the spec without replicas, and with what `resumed_spec` needs to undo that."""
    app = app or app_of(spec)
    spec = resumed_spec(spec)
    policies = policies_of({"Spec": spec})
    saved = SavedCount(desired_replicas(spec) or 0, policies.pinned, app, reason)
    if is_function({"Spec": spec}) and policies.scale is not None:
        spec["Labels"][PINNED_LABEL] = "true"
    spec["Mode"] = {"Replicated": {"Replicas": 0}}
    return with_saved_count(spec, saved)


def resumed_spec(spec: ServiceSpec) -> ServiceSpec:
    """Return a copy of the spec as it was before its count was saved."""
    saved = saved_count_of(spec)
    spec = copy.deepcopy(spec)
    labels = spec["Labels"] = spec.get("Labels") or {}
    if saved and (saved.reason == "surge" or desired_replicas(spec) == 0):
        del labels[STOPPED_LABEL]
        if not saved.was_pinned and is_function({"Spec": spec}):
            labels.pop(PINNED_LABEL, None)
        spec["Mode"] = {"Replicated": {"Replicas": saved.replicas}}
    elif desired_replicas(spec) != 0:
        labels.pop(STOPPED_LABEL, None)
    return spec
