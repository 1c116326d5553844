"""Concurrent changes of a node's labels all take effect."""

from types import SimpleNamespace

import docker.errors
import pytest

from funker.backends.swarm.services import node_labels


class ContendedNode:
    """Docker's API for a node. One of `rivals` writes it between each read and the next write."""

    def __init__(self, rivals):
        self.rivals, self.labels, self.version = rivals, {}, 0

    def inspect_node(self, _):
        node = {"Spec": {"Labels": dict(self.labels)}, "Version": {"Index": self.version}}
        if self.version < self.rivals:
            self.labels[f"rival{self.version}"] = "1"
            self.version += 1
        return node

    def update_node(self, _, version, spec):
        if version != self.version:
            raise docker.errors.APIError("500", explanation="update out of sequence")
        self.labels = spec["Labels"]


def add_label(node):
    node_labels.update(SimpleNamespace(api=node), "node-1", lambda labels: {**labels, "own": "1"})


def test_the_last_of_twenty_concurrent_writers_succeeds_and_keeps_the_other_labels():
    node = ContendedNode(rivals=19)
    add_label(node)
    assert node.labels.keys() == {"own", *(f"rival{number}" for number in range(19))}


def test_endless_conflicts_end_with_docker_s_error():
    with pytest.raises(docker.errors.APIError, match="out of sequence"):
        add_label(ContendedNode(rivals=1000))
