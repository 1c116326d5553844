"""A web server on a node that is drained has its stop timeout."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import docker

from tests.waiting import until

ECHO_APP = Path(__file__).parents[1] / "journeys" / "websites" / "echo"


def test_a_server_on_a_drained_node_gets_its_stop_timeout_to_shut_down(two_nodes, funker, tmp_path):
    tmp_path.chmod(0o777)
    events = tmp_path / "events"
    funker.ok("up", "--registry", two_nodes.registry, env=two_nodes.env)
    options = ["--port", "8000", "--command", "python3 app.py", "-e", "STOP_S=8"]
    options += ["-e", "DATA=/data", "--mount", f"type=bind,source={tmp_path},target=/data"]
    options += ["--label", "funker.shared-volumes=true"]  # all nodes are on this machine
    options += ["--constraint", "node.hostname==node2"]
    funker.ok("deploy", ECHO_APP, "slow", *options, env=two_nodes.env)
    with closing(docker.DockerClient(base_url=two_nodes.hosts[0])) as manager:
        node = manager.nodes.get("node2")
        node.update({**node.attrs["Spec"], "Availability": "drain"})
    until(lambda: events.read_text().splitlines() == ["serve 1", "saved 1"])
