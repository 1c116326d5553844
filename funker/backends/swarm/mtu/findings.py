"""Turns the results of the test into a status for each node, and a remedy. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from funker.backends.models import NodeReport, PacketStatus

#: A node gets the first of these that applies to any of the networks.
_WORST_FIRST: Sequence[PacketStatus] = ("lost", "no reply", "untested", "ok")


class Result(NamedTuple):
    """The test between this node and another one, on one network."""

    node: str
    network: str
    status: PacketStatus
    #: With `lost`, the largest MTU that the network may have.
    mtu: int = 0
    #: With `untested`, why the test has failed. Empty if there was nothing to test.
    error: str = ""


def with_findings(
    reports: Iterable[NodeReport], results: Sequence[Result], *, local_node: str
) -> list[NodeReport]:
    """Add the results to the reports. Nodes with the same problem get the same text."""

    def complete(report: NodeReport) -> NodeReport:
        own = [result for result in results if result.node == report.name]
        if not own:
            return report
        worst = min(own, key=lambda result: (_WORST_FIRST.index(result.status), not result.error))
        alike = [r for r in results if (r.status, r.error) == (worst.status, worst.error)]
        problem = _problem(alike, local_node)
        return replace(report, large_packets=worst.status, network_problem=problem)

    return [*map(complete, reports)]


def lost_packets_problem(results: Sequence[Result], *, local_node: str) -> str:
    """Say where large packets are lost, and the remedy. Empty if none are."""
    lost = [result for result in results if result.status == "lost"]
    return _problem(lost, local_node) if lost else ""


def _problem(results: Sequence[Result], local_node: str) -> str:
    nodes = ", ".join(sorted({result.node for result in results}))
    networks = " and ".join(sorted({result.network for result in results}))
    path = f"between {local_node} and {nodes} on {networks}"
    if results[0].status == "lost":
        mtu = min(result.mtu for result in results)
        return (
            f"large packets are lost {path}, so large calls, downloads and pulls hang: the link's "
            f"MTU is only {mtu}. Run `funker up --mtu {mtu}`, which stops the functions and the "
            "controller while it recreates the networks"
        )
    if results[0].status == "no reply":
        return (
            f"no packets pass {path}. Unless a node has just started or stopped, check that its "
            "firewall allows UDP port 4789, and TCP and UDP port 7946"
        )
    return f"large packets weren't tested {path}: {results[0].error}" if results[0].error else ""
