"""Keeps the labels, networks and replica count that an operator has given the gateway. Pure.

They are added with the Docker CLI, for example for a reverse proxy, and outlast `funker up`.
"""

from __future__ import annotations

from funker.backends.swarm.adopted.leaving import HAND_BACK_LABEL
from funker.backends.swarm.engine.objects import ServiceSpec
from funker.backends.swarm.install import proxy_networks
from funker.backends.swarm.services.saved_counts import resumed_spec

#: The label that records the gateway's replica count as set by `up`, to detect manual scaling.
_GATEWAYS_LABEL = "funker.gateways"


def operator_changes(gateway: ServiceSpec) -> ServiceSpec:
    """Return the fields of the gateway's spec that `with_operator_changes` reads."""
    gateway = resumed_spec(gateway)
    return {
        "Labels": gateway.get("Labels") or {},
        "TaskTemplate": {"Networks": gateway["TaskTemplate"].get("Networks") or []},
        "Mode": gateway["Mode"],
    }


def with_operator_changes(desired_spec: ServiceSpec, current: ServiceSpec) -> ServiceSpec:
    """Merge in the labels, networks and replica count that an operator has set on the gateway."""
    current = resumed_spec(current)
    template = desired_spec["TaskTemplate"]
    desired_networks = {network["Target"]: network for network in template["Networks"]}
    left = set(proxy_networks.ids_in(current)) - desired_networks.keys()
    # Keep the current order, because reordering networks would restart the gateway.
    networks = {
        network["Target"]: network
        for network in current["TaskTemplate"].get("Networks") or ()
        if network["Target"] not in left
    }
    for target, network in desired_networks.items():
        networks[target] = {**networks.get(target, {}), **network}
    labels = {
        name: value
        for name, value in (current.get("Labels") or {}).items()
        if name not in (proxy_networks.LABEL, HAND_BACK_LABEL)
    }
    replicas = ((current.get("Mode") or {}).get("Replicated") or {}).get("Replicas")
    is_scaled = replicas and str(replicas) != (current.get("Labels") or {}).get(
        _GATEWAYS_LABEL, "1"
    )
    return {
        **desired_spec,
        "Labels": {**labels, **desired_spec["Labels"]},
        "TaskTemplate": {**template, "Networks": [*networks.values()]},
        "Mode": current["Mode"] if is_scaled else desired_spec["Mode"],
    }
