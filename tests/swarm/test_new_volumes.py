"""A node that gets a function's volume later can write to it, too."""

from __future__ import annotations

from contextlib import closing

import docker

from tests.waiting import until

WRITER = """
import os

def handle():
    with open(os.environ["FUNKER_VOLUME_DATA"] + "/file", "w"):
        return os.environ["FUNKER_NODE"]
"""


def test_a_volume_is_writable_on_a_node_that_comes_later(two_nodes, funker, tmp_path):
    (tmp_path / "handler.py").write_text(WRITER)
    with closing(docker.DockerClient(base_url=two_nodes.hosts[0])) as manager:

        def label(hostname, labels):
            node = manager.nodes.get(hostname)
            node.update({**node.attrs["Spec"], "Labels": labels})

        label("node1", {"data": "here"})
        options = ["--mount=source=later,target=/data", "--constraint=node.labels.data==here"]
        options += ["--registry", two_nodes.registry, "--isolation=none", "--replicas=1"]
        options.append("--label=funker.shared-volumes=true")  # or it would wait for node1
        funker.ok("deploy", tmp_path, "writer", *options, env=two_nodes.env)
        assert funker.ok("call", "writer", env=two_nodes.env).stdout == "node1"
        label("node2", {"data": "here"})
        label("node1", {})
    until(lambda: funker("call", "writer", env=two_nodes.env).stdout == "node2")
