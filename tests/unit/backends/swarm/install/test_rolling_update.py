"""Rolling updates of the controller: replica placement, and when the next replica may stop."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from funker import packaged
from funker.backends.errors import ImageMissing
from funker.backends.swarm.install import component_update, compose, node_affinity
from funker.backends.swarm.install.rolling_update import ORDER, RollingUpdate
from funker.backends.swarm.install.update_progress import progress
from funker.backends.swarm.services.service_reader import constraints_of
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

FILES = ("compose.yaml", "compose.http.yaml", "compose.https.yaml", "compose.https-nodes.yaml")
PORT_IN_USE = "no suitable node (host-mode port already in use on 2 nodes)"


def specs(image: str = "new", **variables: str) -> dict[str, dict[str, Any]]:
    stack = compose.load([*map(packaged.text, FILES)], {"FUNKER_IMAGE": image, **variables})
    return compose.specs_by_component(stack, "funker")


def nodes(**states: str) -> list[dict[str, Any]]:
    """Return the nodes a, b and c: `nodes(b="down", c="pause")`."""
    return [
        {
            "ID": name,
            "Spec": {"Availability": "pause" if states.get(name) == "pause" else "active"},
            "Status": {"State": "down" if states.get(name) == "down" else "ready"},
        }
        for name in "abc"
    ]


def tasks(text: str, component: str = "gateway", gateways: str = "") -> list[dict[str, Any]]:
    """Parse words like `old:a:running`: image, node and state. The node is also the task's ID."""
    parsed = []
    for word in text.split():
        image, node, state = word.split(":")
        parsed.append(
            {
                "ID": node,
                "NodeID": node or None,
                "Spec": specs(image, FUNKER_GATEWAYS=gateways)[component]["TaskTemplate"],
                "DesiredState": "shutdown" if state in ("stopping", "failed") else "running",
                "Status": {
                    "State": "running" if state == "stopping" else state,
                    "Err": PORT_IN_USE if state == "pending" else "",
                },
            }
        )
    return parsed


def test_every_component_is_in_the_update_order_and_held_components_have_the_constraint() -> None:
    registry = compose.load([packaged.text("compose.registry.yaml")], {})
    components = {**specs(), **compose.specs_by_component(registry, "funker")}
    assert sorted(components) == sorted(ORDER)
    assert ORDER[-1] == "gateway"
    held = [
        name
        for name in components
        if node_affinity.constraint(name) in constraints_of(components[name])
    ]
    assert sorted(held) == sorted(node_affinity.COMPONENTS)


@pytest.mark.parametrize(
    ("running", "variables", "occupied", "expected"),
    [
        ("old:b:running", {}, "", "b"),
        ("old:a:failed old:b:running", {}, "", "b"),
        ("old:a:running old:c:running", {"FUNKER_GATEWAYS": "2"}, "", "ac"),
        ("old:c:running", {"FUNKER_GATEWAYS": "2"}, "", "ac"),
        ("old:c:running", {"FUNKER_GATEWAYS": "2"}, "a", "bc"),
        ("old:b:running", {}, "b", ""),
        ("old:b:running", {"FUNKER_PLACEMENT": "node.id!=b"}, "", ""),
        ("old::pending", {}, "", ""),
    ],
)
def test_replicas_stay_on_their_nodes_if_they_can(
    running: str, variables: dict[str, str], occupied: str, expected: str
) -> None:
    spec = specs(**variables)["gateway"]
    assert node_affinity.choose(spec, tasks(running), nodes(), set(occupied)) == set(expected)


@pytest.mark.parametrize(
    ("current_tasks", "probed", "verdict"),
    [
        ("old:a:stopping new::pending old:b:running", "", "wait"),
        ("new:a:starting old:b:running", "", "wait"),
        ("new:a:running old:b:running", "", "wait"),
        ("new:a:failed new::new old:b:running", "a", "wait"),
        ("new:a:running old:b:running", "a", "next"),
        ("new:a:running old:b:stopping new::pending", "a", "wait"),
        ("new:a:running new:b:running", "a", "wait"),
        ("new:a:running new:b:running", "ab", "complete"),
        ("new::pending old:b:running", "", "no node"),
    ],
)
def test_the_second_gateway_stops_only_when_the_first_passes_its_probe(
    current_tasks: str, probed: str, verdict: str
) -> None:
    state = progress(
        specs(FUNKER_GATEWAYS="2")["gateway"], tasks(current_tasks, gateways="2"), nodes()
    )
    verdicts = {
        "next": state.may_replace_next(set(probed)),
        "complete": state.is_complete(set(probed)),
        "no node": state.scheduling_error,
    }
    assert ([name for name, holds in verdicts.items() if holds] or ["wait"]) == [verdict]


def test_a_replica_without_a_node_does_not_block_the_update_of_the_others() -> None:
    spec, one_left = specs(FUNKER_GATEWAYS="2")["gateway"], nodes(b="down", c="down")
    state = progress(spec, tasks("new::pending old:a:running", gateways="2"), one_left)
    assert (state.may_replace_next(set()), state.scheduling_error) == (True, "")
    state = progress(spec, tasks("new::pending new:a:running", gateways="2"), one_left)
    assert state.is_complete({"a"})


def test_the_anchor_of_a_paused_node_is_not_waited_for() -> None:
    current_tasks = tasks("new:a:running new:b:running old:c:running", "anchor")
    assert not progress(specs()["anchor"], current_tasks, nodes()).is_complete({"a", "b"})
    assert progress(specs()["anchor"], current_tasks, nodes(c="pause")).is_complete({"a", "b"})


def test_a_replica_on_a_node_that_a_new_placement_excludes_is_waited_for() -> None:
    spec = specs(FUNKER_PLACEMENT="node.id==b")["gateway"]
    assert not progress(spec, tasks("new:a:running"), nodes()).is_complete({"a"})
    assert progress(spec, tasks("new:b:running"), nodes()).is_complete({"b"})


@pytest.mark.parametrize(
    ("node", "error", "keeps_ports", "counts"),
    [
        ("b", "Bind for 0.0.0.0:8080 failed: port is already allocated", True, False),
        ("b", "Bind for 0.0.0.0:9090 failed: port is already allocated", False, True),
        ("c", "Bind for 0.0.0.0:8080 failed: port is already allocated", True, True),
        ("b", "task: non-zero exit (1)", True, True),
    ],
)
def test_a_port_that_a_stopping_gateway_still_holds_is_no_failure(node, error, keeps_ports, counts):
    initial = tasks("old:a:running old:b:running")
    (failed,) = tasks(f"new:{node}:failed")
    failed |= {"ID": "replacement", "Status": {"State": "failed", "Err": error}}
    state = progress(specs()["gateway"], [failed], nodes())
    assert state.failures(initial, keeps_ports=keeps_ports) == [failed] * counts


@pytest.mark.parametrize(
    ("component", "second_node", "is_updated"),
    [
        ("reconciler", "complete", True),
        ("reconciler", "rejected", False),
        ("anchor", "rejected", False),
        ("gateway", "rejected", True),  # it stays on its node
    ],
)
def test_no_replica_stops_unless_the_nodes_that_may_run_the_next_have_the_image(
    component, second_node, is_updated, monkeypatch
):
    updated = []
    monkeypatch.setattr(component_update, "update", lambda *arguments: updated.append(arguments))
    image = "registry.test/funker@sha256:" + "a" * 64
    old, new = specs(image)[component], specs(image)[component]
    new["TaskTemplate"]["ContainerSpec"]["Env"].append("FUNKER_LOG_LEVEL=debug")
    with contextlib.closing(FakeSwarm()) as swarm:
        for node in swarm.nodes:
            node["Spec"]["Role"] = "manager"
        swarm.add(old)
        swarm.task_overrides = {"node-2": (second_node, "No such image")}
        refusal = pytest.raises(ImageMissing, match="two can't pull")
        with contextlib.nullcontext() if is_updated else refusal:
            RollingUpdate(swarm.engine).apply([new], {})
    assert bool(updated) == is_updated
