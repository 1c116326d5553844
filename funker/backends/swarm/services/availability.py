"""Checks that the swarm can run the containers that a command needs."""

from __future__ import annotations

from collections.abc import Iterable

from funker.backends.errors import MtuChangeIncomplete, NodeUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.services.placement import hostname, node_state

#: A node has this label during a change of the MTU. Commands list the nodes anyway, so they learn
#: of the change without another request.
MTU_CHANGE_LABEL = "funker.mtu-change"

_UNAVAILABLE_STATES = {"drain": "drained", "pause": "paused"}


def require_no_mtu_change(nodes: Iterable[Node]) -> None:
    """Raise `MtuChangeIncomplete` while the networks are being recreated."""
    if any(MTU_CHANGE_LABEL in (node["Spec"].get("Labels") or {}) for node in nodes):
        raise MtuChangeIncomplete


def require_undrained(engine: Engine) -> None:
    """Raise `NodeUnavailable` on a drained node, which has no anchor and joins no overlay network.

    A paused node keeps its anchor. Also raises like `require_no_mtu_change`.
    """
    require_no_mtu_change(_require(engine, refused=("drain",)))


def require_active(engine: Engine) -> None:
    """Raise `NodeUnavailable` unless the swarm starts new tasks on this node."""
    _require(engine, refused=tuple(_UNAVAILABLE_STATES))


def _require(engine: Engine, *, refused: tuple[str, ...]) -> list[Node]:
    """Return the swarm's nodes, or none on a worker."""
    with engine.errors():
        swarm = engine.api.info().get("Swarm") or {}
        if not swarm.get("ControlAvailable"):  # only a manager can read its own availability
            return []
        nodes: list[Node] = engine.api.nodes()
    node_id = swarm["NodeID"]
    for node in nodes:
        if node["ID"] == node_id and (availability := node["Spec"].get("Availability")) in refused:
            managers = [
                hostname(other)
                for other in nodes
                if other["Spec"].get("Role") == "manager" and node_state(other) == "ready"
            ]
            state = _UNAVAILABLE_STATES[str(availability)]
            raise NodeUnavailable(hostname(node), state, managers=sorted(managers))
    return nodes
