"""After the loss of a node, the standby router takes over, and jobs wait for their store's disk."""

from __future__ import annotations

import time
import urllib.error
import urllib.request
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import docker

from tests.waiting import WAIT_TIMEOUT_S, until

if TYPE_CHECKING:
    from tests.command_line import Funker

#: Seconds from the loss in which all calls after the takeover have to succeed. This includes the
#: time at which the swarm notices the loss and changes its DNS records.
WATCHED_S = 30.0
ROUTERS = {"label": "funker.control=router"}
#: Prints a router's role. Only the active router opens the control port, and a standby forwards
#: the router port. A standby counts once it has copied a catalogue with the test's function,
#: because the lost node may have the reconciler.
PRINT_ROLE = """
import os, pathlib, socket
from funker.protocol.key_files import CONTROL_PORT, ROUTER_PORT
from funker.router.failover import catalogue_cache
def is_open(port):
    return socket.socket().connect_ex(("127.0.0.1", port)) == 0
catalogue = catalogue_cache.load(pathlib.Path(os.environ["FUNKER_HANDOUTS"])) or b""
if is_open(CONTROL_PORT):
    print("active")
elif is_open(ROUTER_PORT) and b'"near"' in catalogue:
    print("standby")
"""


def test_the_second_router_takes_over_from_a_lost_node(
    two_nodes, funker: Funker, tmp_path: Path
) -> None:
    (tmp_path / "handler.py").write_text("def handle(x):\n    return x + 1\n")
    registry = two_nodes.registry
    funker.ok("up", "--registry", registry, "--gateways", "2", "--http", "8080", env=two_nodes.env)
    words = ("--public", "--isolation", "process", "--replicas", "2")
    funker.ok("deploy", tmp_path, "near", *words, env=two_nodes.env)
    # Routers that start before DNS lists them are both active, until one of them steps down.
    lost = until(lambda: _node_of_active_router(two_nodes), "one active router and one standby")
    survivor = 3 - lost
    address = next(
        line.split()[2] for line in two_nodes.lab("nodes").splitlines() if line[0] == str(survivor)
    )
    url = f"http://{address}:8080/function/near?x=1"
    assert _get_body(url) == b"2"
    standby = _router(two_nodes, survivor)

    two_nodes.lab("link", str(lost), "down")
    two_nodes.lab("kill", str(lost))
    watched_until = time.monotonic() + WATCHED_S

    until(lambda: _get_body(url) == b"2", "a response from the other node")
    assert _router_role(two_nodes, survivor) == "active"
    assert _router(two_nodes, survivor) == standby, "the swarm has started another router"
    while time.monotonic() < watched_until:
        assert _get_body(url) == b"2"
        time.sleep(0.1)


def test_ls_reports_a_lost_node_and_jobs_on_its_disk_wait_for_it(
    two_nodes, funker: Funker, tmp_path: Path
) -> None:
    """Only `up --new-jobs` starts the job service on another node than its jobs."""
    (tmp_path / "handler.py").write_text("def handle(x):\n    return x + 1\n")
    on_node2 = {**two_nodes.env, "FUNKER_JOBS_PLACEMENT": "node.hostname==node2"}
    funker.ok("up", "--registry", two_nodes.registry, env=on_node2)
    words = ("do=submit", "function=add", "delay=3600")
    job = funker.ok("call", "funker.jobs", *words, env=two_nodes.env).json["id"]
    funker.ok("up", env={**two_nodes.env, "FUNKER_PLACEMENT": "node.hostname==node1"})
    assert funker.ok("jobs", "ls", "-o", "name", env=two_nodes.env).stdout == f"{job}\n"

    words = ("--isolation", "process", "--replicas", "2")
    funker.ok("deploy", tmp_path, "near", *words, env=two_nodes.env)

    two_nodes.lab("kill", "2")
    _until_node_is_down(two_nodes, "node2")
    down_at = time.monotonic()
    while "the node node2 is down" not in (listed := funker.ok("ls", env=two_nodes.env)).stderr:
        assert time.monotonic() < down_at + 60
    assert "near   2/2" in listed.stdout
    # Returns although the swarm still reports the lost replica as running.
    funker.ok("scale", "near=1", env=two_nodes.env)
    for command in (["up"], ["jobs", "ls"], ["jobs", "run", "funker.callback"]):
        failed = funker(*command, env=two_nodes.env)
        assert failed.code == 125, failed
        assert "jobs wait for node2, whose disk has them" in failed.stderr
    assert "jobs wait for node2" in funker.ok("ls", env=two_nodes.env).stderr

    funker.ok("down", "-y", env=two_nodes.env)
    funker.ok("up", "--new-jobs", env=two_nodes.env)
    assert funker.ok("jobs", "ls", "-o", "name", env=two_nodes.env).stdout == ""


def _until_node_is_down(cluster, name: str) -> None:
    """Wait for the swarm's event for a node that is down."""
    client = docker.DockerClient(base_url=cluster.hosts[0])
    try:
        events = client.events(decode=True, filters={"type": "node"}, since=time.time() - 60)
        next(
            event
            for event in events
            if event["Actor"]["Attributes"].get("name") == name
            and event["Actor"]["Attributes"].get("state.new") == "down"
        )
    finally:
        client.close()


def _router(cluster, number: int) -> str:
    """Return the ID of the router's container on this node."""
    with closing(docker.DockerClient(base_url=cluster.hosts[number - 1])) as client:
        (router,) = client.containers.list(filters=ROUTERS)
        return router.id


def _node_of_active_router(cluster) -> int | None:
    """Return the number of the active router's node, if the other node has a standby."""
    roles = (_router_role(cluster, 1), _router_role(cluster, 2))
    return {("active", "standby"): 1, ("standby", "active"): 2}.get(roles)


def _router_role(cluster, number: int) -> str:
    """Return the role of this node's router. While it starts or stops, it has neither role."""
    with closing(docker.DockerClient(base_url=cluster.hosts[number - 1])) as client:
        with suppress(docker.errors.APIError):
            for router in client.containers.list(filters=ROUTERS):
                exit_code, output = router.exec_run(["python3", "-c", PRINT_ROLE])
                if exit_code == 0:
                    return output.decode().strip()
        return ""


def _get_body(url: str) -> bytes:
    """Return the response's body, which for an error is Funker's message."""
    try:
        with urllib.request.urlopen(url, timeout=WAIT_TIMEOUT_S) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.read()
