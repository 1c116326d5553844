"""Warns of nodes whose engine can leave a task without its network. Pure.

These engines lose the network of a task that starts just as the node's last other task on that
network ends. The anchor keeps the network `funker` on each node, so only adopted services, which
sleep on networks of their own, are at risk.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.services.placement import engine_version, hostname

_FIRST_AFFECTED = (28, 0, 0)
_FIRST_FIXED = (29, 2, 1)
#: No adopted service sleeps without one of these settings.
_ADOPTION_SETTINGS = ("FUNKER_TRAEFIK", "FUNKER_PROXY_NETWORK", "FUNKER_PROMETHEUS")


def lost_network_warning(nodes: Sequence[Node], settings: Mapping[str, str]) -> str:
    """Return the warning for a controller with these settings, or "" if none is needed."""
    affected = sorted(
        f"{hostname(node)} ({node['Description']['Engine']['EngineVersion']})"
        for node in nodes
        if _FIRST_AFFECTED <= engine_version(node) < _FIRST_FIXED
    )
    if not (affected and any(map(settings.get, _ADOPTION_SETTINGS))):
        return ""
    return (
        f"Docker on {', '.join(affected)} can start a task without its network, which delays the "
        f"wake-up of an adopted service. Upgrade to {'.'.join(map(str, _FIRST_FIXED))} or later"
    )
