"""Checks that the node of a command's engine can run the containers that the command needs."""

from __future__ import annotations

from funker.backends.errors import NodeUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.services.placement import hostname, node_state

_UNAVAILABLE_STATES = {"drain": "drained", "pause": "paused"}


def require_undrained(engine: Engine) -> None:
    """Raise `NodeUnavailable` on a drained node, which has no anchor and joins no overlay network.

    A paused node keeps its anchor.
    """
    _require(engine, refused=("drain",))


def require_active(engine: Engine) -> None:
    """Raise `NodeUnavailable` unless the swarm starts new tasks on this node."""
    _require(engine, refused=tuple(_UNAVAILABLE_STATES))


def _require(engine: Engine, *, refused: tuple[str, ...]) -> None:
    with engine.errors():
        swarm = engine.api.info().get("Swarm") or {}
        if not swarm.get("ControlAvailable"):  # only a manager can read its own availability
            return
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
