"""The reconciler pulls missing images, and retries with a backoff."""

import contextlib

import pytest

from funker.backends.swarm.images.puller import ImagePuller
from funker.backends.swarm.services import node_images
from funker.backends.swarm.snapshot import read_snapshot
from funker.protocol.conditions import messages_of
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

IMAGE = "registry.example/add@sha256:" + "a" * 64
ADD = {"Spec": {"Name": "add", "TaskTemplate": {"ContainerSpec": {"Image": IMAGE}}}}


@pytest.fixture
def swarm():
    with contextlib.closing(FakeSwarm()) as swarm:
        yield swarm


def puller_of(swarm, *, is_registry_down=False):
    return ImagePuller(swarm.engine, lambda _: is_registry_down)


def snapshot_of(swarm, now=0):
    return read_snapshot(swarm.engine)._replace(now=now, functions={"add": ADD})


def conditions_of(puller, swarm):
    _, *conditions = puller.reconcile(snapshot_of(swarm))
    return conditions


def pulls(swarm):
    return sum(isinstance(change, dict) for change in swarm.changes)


def test_an_image_is_pulled_once(swarm):
    puller = puller_of(swarm)
    puller.pull_missing(snapshot_of(swarm, 0))
    puller.pull_missing(snapshot_of(swarm, 1000))
    assert [node_images.has_image(node, IMAGE) for node in swarm.nodes] == [True, True]
    assert (pulls(swarm), swarm.services) == (1, {})


def test_an_image_is_pulled_again_on_a_node_that_has_lost_it(swarm):
    puller = puller_of(swarm)
    puller.pull_missing(snapshot_of(swarm, 0))
    node_images.keep_only(swarm.engine, swarm.nodes[1], [])
    puller.pull_missing(snapshot_of(swarm, 1))
    assert swarm.changes[2]["TaskTemplate"]["Placement"] == {"Constraints": ["node.id!=node-1"]}
    assert node_images.has_image(swarm.nodes[1], IMAGE)


def test_an_image_stays_recorded_until_its_deploy_has_had_time_to_use_it(swarm):
    expiry, grace_s = node_images.Expiry(swarm.engine), node_images.UNUSED_GRACE_S
    node_images.add(swarm.engine, "node-2", IMAGE)
    for now, used, is_recorded in [
        (0, [], True),
        (grace_s - 1, [], True),
        (grace_s, [IMAGE], True),
        (grace_s * 2, [], True),
        (grace_s * 3, [], False),
    ]:
        expiry.check(swarm.nodes[1], used, now)
        assert node_images.has_image(swarm.nodes[1], IMAGE) == is_recorded


def test_a_node_is_reported_after_three_failed_pulls_and_until_one_succeeds(swarm):
    swarm.task_overrides = {"node-2": ("rejected", "No such image: add")}
    puller = puller_of(swarm)
    for now in (0, 9, 10, 29):
        puller.pull_missing(snapshot_of(swarm, now))
    assert (pulls(swarm), conditions_of(puller, swarm)) == (2, [])
    puller.pull_missing(snapshot_of(swarm, 30))
    assert messages_of(conditions_of(puller, swarm), "pull") == [
        "images of functions can't be pulled on two"
    ]

    swarm.task_overrides = {}
    puller.pull_missing(snapshot_of(swarm, 105))
    puller.pull_missing(snapshot_of(swarm, 106))
    assert conditions_of(puller, swarm) == []


def test_while_the_registry_is_down_one_pull_shows_which_nodes_have_the_image(swarm):
    swarm.task_overrides = {"node-2": ("rejected", "No such image: add")}
    puller = puller_of(swarm, is_registry_down=True)
    for now in (0, 1000, 2000):
        puller.pull_missing(snapshot_of(swarm, now))
    assert [node_images.has_image(node, IMAGE) for node in swarm.nodes] == [True, False]
    assert (pulls(swarm), conditions_of(puller, swarm)) == (1, [])
