"""Attaches the gateway to the networks of reverse proxies: `funker up --proxy-network`. Pure.

The option adds to the saved networks. If it replaced them, joining a second proxy's network would
cut off the services behind the first.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from funker.backends.controller_settings import OFF
from funker.backends.errors import MissingResource, NetworkUnusable
from funker.backends.swarm.engine.objects import Network, NetworkAttachment, ServiceSpec
from funker.backends.swarm.services.components import component_of
from funker.backends.swarm.services.network import FUNCTION_NETWORKS, find_network

#: The setting with the networks' names, separated by white space.
SETTING = "FUNKER_PROXY_NETWORK"
#: The gateway's label with the IDs of these networks. Its other networks belong to the operator.
LABEL = "funker.proxy-networks"


class Resolved(NamedTuple):
    #: The networks to save.
    names: list[str]
    #: The networks to join.
    ids: list[str]
    warnings: list[str]


def resolve(existing: Sequence[Network], *, given: Sequence[str], saved: Sequence[str]) -> Resolved:
    """Look up the networks by name.

    Raises `MissingResource` or `NetworkUnusable` for a network in `given`, but only warns about a
    saved one. That stays saved, so that the gateway joins it again once it is back.
    """
    warnings = []
    networks = [_overlay(existing, name) for name in given]
    names = sorted({*saved, *(network["Name"] for network in networks)})
    for name in saved:
        try:
            networks.append(_overlay(existing, name))
        except MissingResource, NetworkUnusable:
            warnings.append(
                f"the gateway can't join the proxy network {name}, which has been removed. Create "
                f"it and repeat `funker up`, or discard all with `--proxy-network {OFF}`"
            )
    ids = sorted(
        {network["Id"] for network in networks if network["Name"] not in FUNCTION_NETWORKS}
    )
    return Resolved(names, ids, warnings)


def _overlay(networks: Sequence[Network], name: str) -> Network:
    network = find_network(networks, name)
    hint = "Name the overlay network of your proxy: see `docker network ls -f driver=overlay`."
    if network is None:
        raise MissingResource(f"there is no network {name}", hint=hint)
    if network.get("Driver") != "overlay":
        raise NetworkUnusable(f"the network {name} isn't an overlay network", hint=hint)
    if network.get("Ingress"):
        raise NetworkUnusable(f"the network {name} is only for published ports", hint=hint)
    return network


def attached(spec: ServiceSpec, network_ids: Sequence[str]) -> ServiceSpec:
    """Return the spec with these networks if it is the gateway's, and unchanged otherwise."""
    if not network_ids or component_of({"Spec": spec}) != "gateway":
        return spec
    template = spec["TaskTemplate"]
    # Without aliases: `gateway` may be the name of one of the user's services.
    added: list[NetworkAttachment] = [{"Target": network_id} for network_id in network_ids]
    return {
        **spec,
        "Labels": {**spec["Labels"], LABEL: " ".join(network_ids)},
        "TaskTemplate": {**template, "Networks": [*template["Networks"], *added]},
    }


def ids_in(spec: ServiceSpec) -> list[str]:
    """Return the IDs of the networks that `attached` has added to a spec."""
    return str((spec.get("Labels") or {}).get(LABEL, "")).split()
