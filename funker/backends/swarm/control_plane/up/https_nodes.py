"""Chooses the nodes that serve HTTPS, so that addresses and certificates are kept. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import NoNodeFits
from funker.backends.swarm.control_plane.address import homes
from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.services.placement import hostname, node_state


def choose(
    count: int, *, allowed: Sequence[Node], nodes: Sequence[Node], local_node_id: str
) -> list[Node]:
    """Return `count` of the `allowed` nodes, or none to let the swarm place a single Caddy.

    Raises `NoNodeFits`.
    """
    first_home = homes.SINGLE_CADDY.nodes(nodes)
    current = homes.HTTPS_NODE.nodes(nodes) or first_home

    def preference(node: Node) -> tuple[bool, bool, bool, str]:
        # A restore writes the certificates to the local node.
        is_local = node["ID"] == local_node_id
        return not _is_ready(node), node not in first_home, not is_local, hostname(node)

    ranked = sorted(allowed, key=preference)
    kept = [node for node in ranked if node in current][:count]
    if count == 1 and not kept:
        return []
    if current and not any(map(_is_ready, kept)):
        reason = "unavailable" if kept else "excluded by the placement"
        raise NoNodeFits(
            f"the HTTPS address and the certificates are on {names(kept or current)}: {reason}",
            hint="Bring that node back. Or move Caddy, which then orders its certificates again: "
            "`FUNKER_CADDY_PLACEMENT=node.hostname==NODE funker up --https-nodes 1`.",
        )
    chosen = [*kept, *(node for node in ranked if node not in current and _is_ready(node))][:count]
    if len(chosen) < count:
        raise NoNodeFits(
            f"--https-nodes {count} needs {count} nodes, and can use {names(chosen) or 'none'}",
            hint="Each has to be available, to get the controller's image (`--with-registry`), and "
            "to match FUNKER_PLACEMENT and FUNKER_CADDY_PLACEMENT. An empty variable discards its "
            f"saved value: `FUNKER_CADDY_PLACEMENT= funker up --https-nodes {count}`.",
        )
    return chosen


def names(nodes: Sequence[Node]) -> str:
    return ", ".join(sorted(map(hostname, nodes)))


def _is_ready(node: Node) -> bool:
    return node_state(node) == "ready"
