"""Functions avoid the nodes that can't get their image, and a stale inventory is corrected."""

import contextlib
import copy

import pytest

from funker.backends.swarm.images import image_distribution, node_exclusion
from funker.backends.swarm.images.monitor import StorageMonitor
from funker.backends.swarm.images.puller import ImagePuller
from funker.backends.swarm.services import exclusion_label, node_images
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import constraints_of
from funker.backends.swarm.services.service_settings import read_constraints
from funker.backends.swarm.services.service_spec import specs_equal
from funker.backends.swarm.snapshot import read_snapshot
from funker.backends.swarm.stack_versions import template_of
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

IMAGE = "registry.example/add@sha256:" + "a" * 64
LABEL = "funker.no-image.v1.add.aaaaaaaaaaaa"
NO_IMAGE = ("rejected", "No such image: add")


def function(**template):
    return {
        "Name": "add",
        "Labels": {},
        "TaskTemplate": {"ContainerSpec": {"Image": IMAGE}, **template},
        "Mode": {"Replicated": {"Replicas": 1}},
    }


def tasks_of(*states, image=IMAGE):
    """Return tasks on the second node, oldest first."""
    return [
        {
            "ID": f"task-{number}",
            "NodeID": "node-2",
            "CreatedAt": f"2026-01-31T12:00:0{number}Z",
            "Spec": {"ContainerSpec": {"Image": image}},
            "Status": {"State": state, "Err": NO_IMAGE[1]}
            if state == "rejected"
            else {"State": state, "ContainerStatus": {"ContainerID": "c"}},
        }
        for number, state in enumerate(states)
    ]


@pytest.fixture
def swarm():
    """Both nodes are recorded to have the image of the function `add`."""
    with contextlib.closing(FakeSwarm()) as swarm:
        swarm.add(function())
        for node in swarm.nodes:
            node_images.add(swarm.engine, node["ID"], IMAGE)
        yield swarm


def snapshot_of(swarm):
    return read_snapshot(swarm.engine)._replace(functions={"add": service_of(swarm)})


def service_of(swarm):
    return copy.deepcopy(swarm.services["service-1"])


def excluded(swarm):
    return [node["ID"] for node in swarm.nodes if LABEL in node["Spec"]["Labels"]]


def with_image(swarm):
    return [node["ID"] for node in swarm.nodes if node_images.has_image(node, IMAGE)]


@pytest.mark.parametrize(
    ("tasks", "handled", "is_lacking"),
    [
        (tasks_of("rejected"), (), True),
        (tasks_of("shutdown", "rejected"), (), True),
        (tasks_of("rejected", "rejected"), ["task-0"], True),
        (tasks_of("rejected"), ["task-0"], False),
        (tasks_of("rejected", "complete"), (), False),
        (tasks_of("running", "rejected"), (), False),
        (tasks_of("failed"), (), False),
        (tasks_of("rejected", image="older@sha256:1"), (), False),
    ],
)
def test_only_a_new_rejection_shows_that_a_node_lacks_the_image(tasks, handled, is_lacking):
    assert node_exclusion.rejecting_nodes(IMAGE, tasks, handled) == (
        {"node-2"} if is_lacking else set()
    )


def test_a_rejection_excludes_the_node_and_is_no_failure_of_the_function(swarm):
    rejections = node_exclusion.Rejections(swarm.engine)
    assert rejections.handle(service_of(swarm), tasks_of("rejected")) == []
    assert (with_image(swarm), excluded(swarm)) == (["node-1"], ["node-2"])
    assert rejections.handle(service_of(swarm), tasks_of("rejected", "rejected")) == []
    placement = service_of(swarm)["Spec"]["TaskTemplate"]["Placement"]
    assert placement == {"Constraints": [f"node.labels.{LABEL}!=true"]}


def test_without_another_node_a_rejection_is_a_failure(swarm):
    swarm.nodes[0]["Spec"]["Availability"] = "drain"
    tasks = tasks_of("rejected")
    assert node_exclusion.Rejections(swarm.engine).handle(service_of(swarm), tasks) == tasks
    assert (with_image(swarm), excluded(swarm)) == (["node-1"], [])
    assert service_of(swarm)["Spec"] == function()


def test_a_deploy_excludes_the_nodes_that_cannot_pull_until_they_can(swarm):
    swarm.task_overrides = {"node-2": NO_IMAGE}
    spec = function()
    image_distribution.distribute(swarm.engine, spec)
    assert excluded(swarm) == ["node-2"]
    assert spec["TaskTemplate"]["Placement"] == {"Constraints": [f"node.labels.{LABEL}!=true"]}
    swarm.task_overrides = {}
    image_distribution.distribute(swarm.engine, spec, only_missing=True)
    assert (with_image(swarm), excluded(swarm)) == (["node-1", "node-2"], [])


@pytest.mark.parametrize(("registry", "count"), [("127.0.0.1:5000", 1), ("private.example", 0)])
def test_the_reconciler_s_failed_pull_only_counts_if_it_needs_no_login(swarm, registry, count):
    image = IMAGE.replace("registry.example", registry)
    swarm.services["service-1"]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = image
    node_images.add(swarm.engine, "node-1", image)
    swarm.task_overrides = {"node-2": NO_IMAGE}
    puller = ImagePuller(swarm.engine, lambda _: False)
    puller.pull_missing(snapshot_of(swarm))
    spec = service_of(swarm)["Spec"]
    assert sum(node_exclusion.is_excluded(spec, node) for node in swarm.nodes) == count


def test_the_same_digest_under_another_name_is_another_image(swarm):
    assert not node_images.has_image(swarm.nodes[0], IMAGE.replace("/add@", "/sum@"))


def test_a_deploy_excludes_no_node_if_none_can_pull(swarm):
    swarm.task_overrides = {"node-1": NO_IMAGE, "node-2": NO_IMAGE}
    spec = function()
    image_distribution.distribute(swarm.engine, spec)
    assert (spec, excluded(swarm)) == (function(), [])


@pytest.mark.parametrize(
    ("event", "remains"),
    [
        ("nothing", True),
        ("the function isn't deployed yet", True),
        ("the node has the image", False),
        ("the other node is down", False),
        ("the other node has lost the image", False),
        ("the time is up", False),
    ],
)
def test_an_exclusion_lasts_while_it_helps(swarm, event, remains):
    node_exclusion.Rejections(swarm.engine).handle(service_of(swarm), tasks_of("rejected"))
    expiry, services, now = node_exclusion.Expiry(swarm.engine), [service_of(swarm)], 1
    expiry.check(services, swarm.engine.api.nodes(), 0)
    match event:
        case "the function isn't deployed yet":
            services = []
        case "the node has the image":
            node_images.add(swarm.engine, "node-2", IMAGE)
        case "the other node is down":
            swarm.nodes[0]["Status"]["State"] = "down"
        case "the other node has lost the image":
            node_images.discard(swarm.engine, "node-1", [IMAGE])
        case "the time is up":
            now = node_exclusion.MAX_AGE_S
    expiry.check(services, swarm.engine.api.nodes(), now)
    assert bool(excluded(swarm)) == remains


@pytest.mark.parametrize("own", [[], ["node.role==manager"]])
def test_the_constraint_is_no_setting_of_the_function(swarm, own):
    plain = function(Placement={"Constraints": own}) if own else function()
    placement = {"Constraints": [*own, exclusion_label.constraint_of(plain)]}
    spec = function(Placement=placement)
    assert specs_equal(spec, plain)
    assert template_of(spec) == template_of(plain)
    assert constraints_of(spec) == read_constraints(placement, is_local=False) == own
    swarm.nodes[1]["Spec"]["Labels"][LABEL] = "true"
    assert eligible_nodes(spec["TaskTemplate"], swarm.nodes) == swarm.nodes


@pytest.fixture
def monitor(swarm):
    container = {"Image": "funker", "User": "0", "CapabilityDrop": [], "Mounts": []}
    swarm.add(
        {
            "Name": "funker_reconciler",
            "Mode": {"Replicated": {"Replicas": 1}},
            "Labels": {"com.docker.stack.namespace": "funker"},
            "TaskTemplate": {
                "ContainerSpec": {**container, "Labels": {"funker.control": "reconciler"}}
            },
        }
    )
    monitor = StorageMonitor(swarm.engine)
    monitor.reconcile(snapshot_of(swarm)._replace(functions={}))
    return monitor


def test_an_image_that_was_pruned_while_unused_is_dropped_when_it_is_used_again(swarm, monitor):
    monitor.check_elsewhere()
    assert "node-2" in with_image(swarm)
    swarm.output = '{"missing": [0]}'
    monitor.reconcile(snapshot_of(swarm))
    monitor.check_elsewhere()
    assert "node-2" not in with_image(swarm)


@pytest.mark.parametrize(
    ("was_drained", "output", "is_trusted"),
    [
        (True, '{"missing": []}', True),
        (True, '{"missing": [0]}', False),
        (True, "", False),
        (False, "", True),
    ],
)
def test_the_inventory_of_a_returned_node_must_be_verified(
    swarm, monitor, was_drained, output, is_trusted
):
    monitor.reconcile(snapshot_of(swarm))
    being_deployed = "registry.example/new@sha256:" + "b" * 64
    node_images.add(swarm.engine, "node-2", being_deployed)
    swarm.output = '{"missing": []}'
    monitor.check_elsewhere()
    swarm.output = output
    if was_drained:
        for availability in ("drain", "active"):
            swarm.nodes[1]["Spec"]["Availability"] = availability
            monitor.check_returned_nodes(swarm.engine.api.nodes())
    else:
        monitor.check_elsewhere()
    assert ("node-2" in with_image(swarm)) == is_trusted
    assert node_images.has_image(swarm.nodes[1], being_deployed) == (is_trusted and not was_drained)
