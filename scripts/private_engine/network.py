"""The lab's network: a bridge on the host, and a network namespace for each node.

On the host the lab adds one bridge, one MASQUERADE rule and two FORWARD rules, and sets ip_forward.
Engines change interfaces and iptables chains only in their own namespaces.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

from private_engine.commands import run, works
from private_engine.errors import LabError
from private_engine.state import Lab, Node

#: The start of Docker's default pool, and the default subnets of Funker's networks.
OVERLAY_SUBNETS = ("10.0.0.0/16", "10.212.0.0/15")
IP_FORWARD = Path("/proc/sys/net/ipv4/ip_forward")
#: The value of ip_forward before the machine's first lab. In /run, because a reboot resets both.
IP_FORWARD_BEFORE = Path("/run/funker-lab/ip_forward")
INTERFACES = Path("/sys/class/net")
NAMESPACES = Path("/run/netns")
SLOTS = range(200)
#: Bytes: the default for bridges and their links.
MTU = 1500


def choose_slot() -> int:
    """Return the first slot that no other lab and no route of this machine uses."""
    routes = run("ip", "route", "show", "table", "all")
    for slot in SLOTS:
        if not (INTERFACES / f"funker{slot}").exists() and f"10.77.{slot}." not in routes:
            return slot
    raise LabError("no free subnet in 10.77.0.0/16 for the lab")


def make_bridge(lab: Lab) -> None:
    if not (INTERFACES / lab.bridge).exists():
        if not bridges():
            IP_FORWARD_BEFORE.parent.mkdir(parents=True, exist_ok=True)
            IP_FORWARD_BEFORE.write_text(IP_FORWARD.read_text())
        run("ip", "link", "add", lab.bridge, "type", "bridge")
    run("ip", "address", "replace", f"{lab.gateway}/24", "dev", lab.bridge)
    run("ip", "link", "set", lab.bridge, "up")
    IP_FORWARD.write_text("1\n")
    for rule in _rules(lab):
        if not works("iptables", *rule.check):
            run("iptables", *rule.insert)


def remove_bridge(lab: Lab) -> None:
    for rule in _rules(lab):
        while works("iptables", *rule.delete):
            pass
    if (INTERFACES / lab.bridge).exists():
        run("ip", "link", "delete", lab.bridge)
    if not bridges() and IP_FORWARD_BEFORE.exists():
        IP_FORWARD.write_text(IP_FORWARD_BEFORE.read_text())
        IP_FORWARD_BEFORE.unlink()
        IP_FORWARD_BEFORE.parent.rmdir()


def make_namespace(node: Node) -> None:
    """Create a namespace with `eth0` on the lab's bridge and a default route to the host."""
    remove_namespace(node)
    inside = ("ip", "-n", node.namespace)
    run("ip", "netns", "add", node.namespace)
    peer = ("peer", "name", "eth0", "netns", node.namespace)
    run("ip", "link", "add", node.link, "type", "veth", *peer)
    run("ip", "link", "set", node.link, "master", node.lab.bridge, "up")
    run(*inside, "link", "set", "lo", "up")
    run(*inside, "address", "add", f"{node.address}/24", "dev", "eth0")
    run(*inside, "link", "set", "eth0", "up")
    run(*inside, "route", "add", "default", "via", node.lab.gateway)
    # A container that isn't on an overlay network would send its requests for it out of the lab.
    for subnet in OVERLAY_SUBNETS:
        run(*inside, "route", "add", "unreachable", subnet)


def remove_namespace(node: Node) -> None:
    if (INTERFACES / node.link).exists():
        run("ip", "link", "delete", node.link)
    if (NAMESPACES / node.namespace).exists():
        run("ip", "netns", "delete", node.namespace)


def outward_mtu() -> int:
    """Return the largest packet, in bytes, that leaves the machine without fragmentation."""
    routes = json.loads(run("ip", "-json", "route", "show", "default") or "[]")
    sizes = [int((INTERFACES / route["dev"] / "mtu").read_text()) for route in routes]
    return min([MTU, *sizes])


def name_servers() -> list[str]:
    """Return the machine's IPv4 resolvers that a namespace can reach.

    A namespace can't reach a stub resolver on the loopback (systemd-resolved). The function then
    reads the file with the stub's upstream servers.
    """
    for file in (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf")):
        if not file.exists():
            continue
        lines = [line.split() for line in file.read_text().splitlines()]
        servers = [words[1] for words in lines if len(words) > 1 and words[0] == "nameserver"]
        reachable = [server for server in servers if not re.match(r"127\.|.*:", server)]
        if reachable:
            return reachable
    return []


class _Rule:
    """The arguments to check, insert and delete an iptables rule."""

    def __init__(self, table: str, chain: str, *match: str) -> None:
        self.check = ["-w", "-t", table, "-C", chain, *match]
        self.insert = ["-w", "-t", table, "-I", chain, *match]
        self.delete = ["-w", "-t", table, "-D", chain, *match]


def _rules(lab: Lab) -> list[_Rule]:
    outward = ("-s", lab.subnet, "!", "-d", lab.subnet, "-j", "MASQUERADE")
    return [
        _Rule("nat", "POSTROUTING", *outward),
        # Another engine on the machine sets FORWARD to DROP. With bridge-netfilter, this also drops
        # traffic between nodes, so joins would time out.
        _Rule("filter", "FORWARD", "-i", lab.bridge, "-j", "ACCEPT"),
        _Rule("filter", "FORWARD", "-o", lab.bridge, "-j", "ACCEPT"),
    ]


def bridges() -> list[Path]:
    """Return the bridges of all labs on this machine. Links of nodes have an `n` in their names."""
    return [path for path in INTERFACES.glob("funker*") if path.name[len("funker") :].isdigit()]
