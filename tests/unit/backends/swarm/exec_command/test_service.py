"""On which node the command of `funker exec` runs."""

import contextlib

import pytest

from funker.backends.errors import BackendError
from funker.backends.swarm.exec_command import other_node, own_node, service
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

IMAGE = "sha256:" + "1" * 64


@pytest.fixture
def swarm(monkeypatch):
    monkeypatch.setattr(own_node, "run", lambda *_: "own")
    monkeypatch.setattr(other_node, "run", lambda *_: "other")
    with contextlib.closing(FakeSwarm()) as swarm:
        yield swarm


def place(swarm, home, *, has_image=True):
    swarm.images = {IMAGE: {"Id": IMAGE, "Config": {}}} if has_image else {}
    placement = {"Constraints": [f"node.hostname=={home}"] if home else []}
    template = {"ContainerSpec": {"Image": IMAGE}, "Placement": placement}
    return service.run(swarm.engine, {"Spec": {"Name": "app", "TaskTemplate": template}}, None)


@pytest.mark.parametrize(
    ("home", "has_image", "expected"),
    [("", True, "own"), ("one", True, "own"), ("two", True, "other"), ("", False, "other")],
)
def test_it_runs_on_its_own_node_only_with_the_data_and_the_image(swarm, home, has_image, expected):
    assert place(swarm, home, has_image=has_image) == expected


def test_it_fails_instead_of_running_without_the_data_or_the_image(swarm):
    swarm.nodes[1]["Status"]["State"] = "down"
    with pytest.raises(BackendError, match="can't run a command of app"):
        place(swarm, "two")
    with pytest.raises(BackendError, match="image"):
        place(swarm, "one", has_image=False)


def test_it_fails_on_a_drained_node(swarm):
    swarm.nodes[0]["Spec"]["Availability"] = "drain"
    with pytest.raises(BackendError, match="drain"):
        place(swarm, "two")
