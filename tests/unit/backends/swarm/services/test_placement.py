"""Placement of functions: which nodes can run a function and have its image. No engine."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.errors import ImageMissing, NoNodeFits
from funker.backends.swarm.services.placement import (
    cores,
    place,
    why_no_node,
)
from funker.spec import FunctionSpec

ID = "sha256:" + "a" * 64
DIGEST = "registry.example/add@sha256:" + "b" * 64
CORE = 1_000_000_000


def spec(**fields) -> FunctionSpec:
    return FunctionSpec(**{"name": "add", "image": ID, **fields})


def node(number: int, **labels: str) -> dict[str, Any]:
    return {
        "ID": f"id{number}",
        "Spec": {"Role": "manager" if number == 1 else "worker", "Labels": labels},
        "Description": {
            "Hostname": f"node{number}",
            "Platform": {"OS": "linux", "Architecture": "x86_64"},
        },
    }


@pytest.mark.parametrize(
    ("constraint", "state", "availability", "reason"),
    [
        ("node.hostname==node1", "ready", "active", ""),
        ("node.hostname==node1", "down", "active", "is available (node1: down)"),
        ("node.hostname==node1", "ready", "drain", "is available (node1: drain)"),
        ("node.hostname==other", "ready", "active", "satisfies its placement constraints"),
    ],
)
def test_the_reason_why_no_node_takes_a_task_is_named(constraint, state, availability, reason):
    only = node(1) | {"Status": {"State": state}, "Spec": {"Availability": availability}}
    actual = why_no_node({"Placement": {"Constraints": [constraint]}}, [only])
    assert (bool(actual), reason in actual) == (bool(reason), True)


def test_a_single_node_swarm_pins_nothing() -> None:
    assert place(spec(), [node(1)], builder="id1", pinned=False).node == ""


def test_a_local_image_pins_its_function_to_its_node_with_a_warning() -> None:
    placement = place(spec(), [node(1), node(2)], builder="id1", pinned=False)
    assert placement.node == "id1"
    assert "node1 only" in placement.warning
    assert "--registry" in placement.warning


def test_a_pushed_image_runs_everywhere() -> None:
    assert place(spec(image=DIGEST), [node(1), node(2)], builder="id1", pinned=False).node == ""


def test_a_pinned_function_stays_pinned_when_the_other_nodes_leave() -> None:
    assert place(spec(), [node(1)], builder="id1", pinned=True).node == "id1"


def test_constraints_that_exclude_the_only_node_with_the_image_are_an_error() -> None:
    requested = spec(constraints=("node.role==worker",))
    with pytest.raises(ImageMissing, match=r"node1 alone.*only run on node2"):
        place(requested, [node(1), node(2)], builder="id1", pinned=False)


@pytest.mark.parametrize(
    "requested",
    [
        {"constraints": ("node.labels.disk==ssd",)},
        {"constraints": ("node.hostname!=node1", "node.hostname!=node2")},
        {"platform": "linux/arm64"},
    ],
)
def test_a_constraint_that_no_node_meets_is_an_error(requested: dict[str, Any]) -> None:
    with pytest.raises(NoNodeFits, match="no node"):
        place(spec(**requested), [node(1), node(2)], builder="id1", pinned=False)


def test_architectures_have_several_names() -> None:
    nodes = [node(1, disk="SSD")]
    requested = spec(platform="linux/amd64", constraints=("node.labels.disk==ssd",))
    assert place(requested, nodes, builder="id1", pinned=False).node == ""


def node_with_cores(identity: str, cores: float, **fields) -> dict[str, Any]:
    return {
        "ID": identity,
        "Spec": {"Availability": "active", "Labels": {"disk": "ssd"}, **fields},
        "Status": {"State": "ready"},
        "Description": {
            "Platform": {"OS": "linux", "Architecture": "x86_64"},
            "Resources": {"NanoCPUs": int(cores * CORE)},
        },
    }


@pytest.mark.parametrize(
    ("placement", "number"),
    [
        ({}, 6),
        ({"Constraints": ["node.id==n1"]}, 4),
        ({"Constraints": ["node.id != n1"]}, 2),
        ({"Constraints": ["node.labels.disk==ssd"]}, 6),
        ({"Constraints": ["node.labels.disk==tape"]}, 1),
        ({"Platforms": [{"OS": "linux", "Architecture": "amd64"}]}, 6),
        ({"Platforms": [{"OS": "linux", "Architecture": "arm64"}]}, 1),
    ],
)
def test_only_nodes_that_can_run_replicas_count_as_cores(
    placement: dict[str, Any], number: int
) -> None:
    drained = node_with_cores("n3", 8, Availability="drain")
    down = node_with_cores("n4", 8) | {"Status": {"State": "down"}}
    nodes = [node_with_cores("n1", 4), node_with_cores("n2", 2.5), drained, down]
    assert cores({"Placement": placement}, nodes) == number
