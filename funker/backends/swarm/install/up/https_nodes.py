"""Chooses the nodes that serve HTTPS, so that addresses and certificates are kept. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import NoNodeFits
from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.install.address import homes
from funker.backends.swarm.services.placement import hostname, node_state


def choose(
    count: int, *, allowed: Sequence[Node], nodes: Sequence[Node], local_node_id: str
) -> list[Node]:
    """Return `count` of the `allowed` nodes. Raises `NoNodeFits`."""
    current = homes.HTTPS_NODE.nodes(nodes)

    def preference(node: Node) -> tuple[bool, bool, str]:
        return not _is_ready(node), node["ID"] != local_node_id, hostname(node)

    ranked = sorted(allowed, key=preference)
    kept = [node for node in ranked if node in current][:count]
    if current and not any(map(_is_ready, kept)):
        reason = "unavailable" if kept else "excluded by the placement"
        raise NoNodeFits(
            f"the HTTPS address and the certificates are on {names(kept or current)}: {reason}",
            hint=f"To take them along, run {homes.MOVE_CADDY} while that node is available and "
            f"allowed. To have Caddy order them again: {homes.REPLACE_CADDY}.",
        )
    chosen = [*kept, *(node for node in ranked if node not in current and _is_ready(node))][:count]
    if not chosen:
        hint = "See `docker node ls`, FUNKER_PLACEMENT and FUNKER_CADDY_PLACEMENT."
        raise NoNodeFits("the swarm has no available node for Caddy", hint=hint)
    if len(chosen) < count:
        raise NoNodeFits(
            f"--https-nodes {count} needs {count} nodes, and can use {names(chosen)}",
            hint="Each has to be available, to get the controller's image (`--with-registry`), and "
            "to match FUNKER_PLACEMENT and FUNKER_CADDY_PLACEMENT. An empty variable discards its "
            f"saved value: `FUNKER_CADDY_PLACEMENT= funker up --https-nodes {count}`.",
        )
    return chosen


def names(nodes: Sequence[Node]) -> str:
    return ", ".join(sorted(map(hostname, nodes)))


def _is_ready(node: Node) -> bool:
    return node_state(node) == "ready"
