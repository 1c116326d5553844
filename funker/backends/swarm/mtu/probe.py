"""Sends large packets from this node to each other one, on each of Funker's networks.

The sender is a component that runs on every node, so the test starts no container, and changes
nothing. It doesn't cover the link between two other nodes.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import EngineInfo, Network, Node, Task
from funker.backends.swarm.mtu import echo
from funker.backends.swarm.mtu.findings import Result
from funker.backends.swarm.services import components
from funker.backends.swarm.services.network import NETWORK, REGISTRY_NETWORK, find_network
from funker.backends.swarm.services.placement import hostname, is_down
from funker.backends.swarm.services.tasks import addresses_of, is_running

#: The component that sends the packets on each network.
_SENDERS = {NETWORK: "anchor", REGISTRY_NETWORK: "registry-door"}
#: The bytes that VXLAN adds to a packet, and that IPsec adds on an encrypted network.
_VXLAN_BYTES, _IPSEC_BYTES = 50, 26


def probe(
    engine: Engine, info: EngineInfo, nodes: Sequence[Node], tasks: Sequence[Task]
) -> list[Result]:
    """Return a result for each of the other nodes on each network. Raises Docker's errors."""
    others = [node for node in nodes if node["ID"] != info["Swarm"]["NodeID"]]
    if not others:
        return []
    existing = engine.api.networks()
    networks = [network for name in _SENDERS if (network := find_network(existing, name))]
    if not networks:
        return [Result(hostname(node), NETWORK, "untested") for node in others]
    with ThreadPoolExecutor() as pool:
        results = pool.map(lambda network: [*_probe(engine, network, others, tasks)], networks)
        return [result for of_network in results for result in of_network]


def _probe(
    engine: Engine, network: Network, nodes: Sequence[Node], tasks: Sequence[Task]
) -> Iterator[Result]:
    name = network["Name"]
    targets = {node["ID"]: _address(node, name, tasks) for node in nodes}
    sizes: dict[str, list[int]] = {}
    error = ""
    if addresses := set(targets.values()) - {""}:
        try:
            sizes = _send(engine, _SENDERS[name], addresses)
        except BackendError as failure:
            error = failure.message
    is_encrypted = "encrypted" in (network.get("Options") or {})
    overhead = _VXLAN_BYTES + (_IPSEC_BYTES if is_encrypted else 0)
    for node in nodes:
        address = targets[node["ID"]]
        if address not in sizes:
            yield Result(hostname(node), name, "untested", error=error if address else "")
            continue
        largest, mtu = sizes[address]
        if largest >= mtu:
            yield Result(hostname(node), name, "ok")
        elif largest:
            yield Result(hostname(node), name, "lost", mtu=largest + overhead)
        else:
            yield Result(hostname(node), name, "no reply")


def _address(node: Node, network: str, tasks: Sequence[Task]) -> str:
    """Return the address of the node's oldest task on the network, which is least likely to end."""
    running = [task for task in tasks if task.get("NodeID") == node["ID"] and is_running(task)]
    running.sort(key=lambda task: task["CreatedAt"])
    addresses = (address for task in running for address in addresses_of(task, [network]))
    return "" if is_down(node) else next(addresses, "")


def _send(engine: Engine, component: str, addresses: Collection[str]) -> dict[str, list[int]]:
    """Run `echo` in this node's container of the component. Raises `BackendError`."""
    with engine.errors():
        containers = components.containers(engine, component)
    if not containers:
        raise BackendError(f"this node runs no {component}, from which to send them")
    command = ["python3", "-I", "-c", inspect.getsource(echo), *addresses]
    place = f"the {component}"
    output = components.run_in(engine, containers[0]["Id"], command, place=place, name="the test")
    sizes: dict[str, list[int]] = json.loads(output)
    return sizes
