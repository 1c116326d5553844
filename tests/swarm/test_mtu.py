"""Two nodes whose link loses packets of more than 1280 bytes, as a tunnel does."""

from __future__ import annotations

import contextlib
import http.client
import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import docker
import pytest

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.install import mtu_change
from funker.backends.swarm.services.network import FUNCTION_NETWORKS, MTU_OPTION
from tests.cluster import Cluster
from tests.swarm.test_nodes import registry_image
from tests.waiting import until

LINK_MTU = 1280
LOSS = f"INPUT -p udp --dport 4789 -m length --length {LINK_MTU + 1}: -j DROP"
SIZE = 1_000_000
HANDLER = f"""
def handle(text="", download=False):
    return (b"x" * {SIZE // 10} for _ in range(10)) if download else len(text)
"""


@contextlib.contextmanager
def narrow_link(cluster: Cluster) -> Iterator[None]:
    """Drop the overlays' larger packets between the nodes, without any ICMP error."""

    def on_nodes(script: str) -> None:
        for number in "12":
            cluster.lab("exec", number, "sh", "-ec", script)

    # Without `gso_max_segs`, a veth would pass a batch of segments of any size.
    on_nodes(f"ip link set eth0 gso_max_segs 1; iptables -I {LOSS}")
    try:
        yield
    finally:
        on_nodes(f"ip link set eth0 gso_max_segs 65535; iptables -D {LOSS}")


def test_nodes_names_a_wrong_mtu_and_its_remedy_makes_large_calls_work(
    two_nodes: Cluster, funker, tmp_path: Path
) -> None:
    def run(*arguments, **options):
        return funker.ok(*arguments, env=env, **options)

    def request(**arguments: object) -> bytes:
        body = json.dumps(arguments).encode()
        headers = {"content-type": "application/json"}
        call = urllib.request.Request(f"{gateway}/function/big", body, headers)
        with urllib.request.urlopen(call, timeout=8) as response:
            return response.read()

    def is_answered() -> bool:
        with contextlib.suppress(OSError):
            return request(text="x") == b"1"
        return False

    def mtus() -> list[str | None]:
        networks = (manager.networks.get(name) for name in (*FUNCTION_NETWORKS, "funker-registry"))
        return [network.attrs["Options"].get(MTU_OPTION) for network in networks]

    with contextlib.closing(docker.DockerClient(two_nodes.hosts[0], timeout=300)) as manager:
        env = {**two_nodes.env, "FUNKER_REGISTRY_IMAGE": registry_image(manager, two_nodes)}
        assert run("nodes", "--json").json[1]["large_packets"] == "untested"

        manager.networks.create("web", driver="overlay", options={MTU_OPTION: "1400"})
        env["FUNKER_PLACEMENT"] = "node.hostname==node1"
        run("up", "--with-registry", "--http", "8080")
        assert mtus() == ["1400"] * 5
        (tmp_path / "handler.py").write_text(HANDLER)
        on_node2 = ("--constraint", "node.hostname==node2", "--isolation", "process")
        run("deploy", tmp_path, "big", "--public", *on_node2)
        gateway = f"http://{manager.info()['Swarm']['NodeAddr']}:8080"
        healthy = run("nodes", "--json")
        assert [node["large_packets"] for node in healthy.json] == [None, "ok"]
        assert healthy.stderr == ""

        with narrow_link(two_nodes):
            assert request(text="x") == b"1"
            for large in ({"download": True}, {"text": "x" * SIZE}):
                with pytest.raises((OSError, http.client.IncompleteRead)):
                    request(**large)
            warning = run("nodes").stderr
            assert "large packets are lost between node1 and node2" in warning
            assert "on funker and funker-registry" in warning
            _, *remedy = warning.split("`")[1].split()
            assert remedy == ["up", "--mtu", str(LINK_MTU)]

            assert "needs confirmation" in funker(*remedy, env=env).stderr
            assert "recreated the network funker with" in run(*remedy, "-y").stdout
            assert mtus() == [remedy[-1]] * 5
            until(is_answered, "the function on the new network")
            assert request(text="x" * SIZE) == str(SIZE).encode()
            assert request(download=True) == b"x" * SIZE
            assert run("nodes", "--json").json[1]["large_packets"] == "ok"
            assert "nothing was changed" in run(*remedy).stdout

        with (
            contextlib.closing(Engine(Endpoint(two_nodes.hosts[0]))) as engine,
            mock.patch.object(mtu_change, "_remove", side_effect=InterruptedError),
            pytest.raises(InterruptedError),
        ):
            mtu_change.apply(engine, mtu_change.plan(engine, 1200))
        for command in (["call", "big"], ["scale", "big=1"], ["nodes"]):
            assert "MTU is incomplete" in funker(*command, env=env).stderr
        assert "--mtu 1200" in run("up").stderr
        assert mtus() == ["1200"] * 5
        assert run("nodes", "--json").json[1]["large_packets"] == "ok"
