"""`funker up` names the nodes that can't start the anchor or the registry's proxy."""

import contextlib
import copy

import pytest

from funker.backends.errors import NodesNotReady
from funker.backends.swarm.install.up import command, each_node
from funker.progress_log import progress_handler
from tests.unit.backends.swarm.fake_swarm import NODES, FakeSwarm

LOCAL = "sha256:" + "a" * 64
PUSHED = "registry.example/base@sha256:" + "b" * 64


def component(component, image=PUSHED):
    container = {"Image": image, "Labels": {"funker.control": component}}
    return {
        "Name": f"funker_{component}",
        "TaskTemplate": {"ContainerSpec": container},
        "Mode": {"Global": {}},
        "EndpointSpec": {"Ports": [{"PublishedPort": 5000}]},
    }


def missing(spec, *states, error="No such image: base", nodes=NODES[1:]):
    """`states` are those of the second node's tasks, oldest first. The last one is wanted."""
    tasks = [
        {
            "ID": str(number),
            "NodeID": "node-2",
            "CreatedAt": str(number),
            "DesiredState": "running" if number == len(states) else "shutdown",
            "Status": {"State": state, "Err": error if state in ("rejected", "failed") else ""},
        }
        for number, state in enumerate(states, 1)
    ]
    return each_node.missing_components({"Spec": spec}, tasks, nodes)


@pytest.mark.parametrize(
    ("states", "failures"),
    [
        (["running"], []),
        (["rejected", "running"], []),
        ([], []),
        (["preparing"], [False]),
        (["rejected", "shutdown", "preparing"], [False]),
        (["shutdown", "rejected", "preparing"], [True]),
        (["failed", "ready"], [True]),
    ],
)
def test_an_component_is_running_starting_or_failing(states, failures):
    assert [bool(each.failure) for each in missing(component("anchor"), *states)] == failures


@pytest.mark.parametrize(
    ("section", "field", "value"),
    [
        ("Status", "State", "down"),
        ("Spec", "Availability", "drain"),
        ("Spec", "Availability", "pause"),
    ],
)
def test_an_unavailable_node_needs_no_component(section, field, value):
    node = copy.deepcopy(NODES[1])
    node[section][field] = value
    assert missing(component("anchor"), "rejected", nodes=[node]) == []


@pytest.mark.parametrize(
    ("spec", "error", "remedy"),
    [
        (component("registry-door", LOCAL), "No such image", f"docker save {LOCAL} | ssh two"),
        (component("registry-door", LOCAL), "No such image", "`funker up --base`"),
        (component("anchor", LOCAL), "No such image", "`funker up --image`"),
        (component("anchor"), "No such image", f"two reaches and trusts the registry of {PUSHED}"),
        (component("registry-door"), "port is already allocated", "uses the port 5000 on two"),
        (component("anchor"), "no space left", "docker service ps --no-trunc funker_anchor"),
    ],
)
def test_a_failure_has_a_node_a_cause_and_a_remedy(spec, error, remedy):
    (failing,) = missing(spec, "rejected", error=error)
    assert failing.problem == f"two can't start {spec['Name']}: {error}"
    assert remedy in failing.remedy


@pytest.mark.parametrize(
    ("image", "error", "may_be_pulling"),
    [(PUSHED, "No such image", True), (LOCAL, "No such image", False), (PUSHED, "no space", False)],
)
def test_only_a_pull_can_explain_a_slow_recovery(image, error, may_be_pulling):
    (failing,) = missing(component("anchor", image), "rejected", "preparing", error=error)
    assert failing.may_be_pulling == may_be_pulling


@pytest.fixture
def swarm(monkeypatch):
    monkeypatch.setattr(each_node, "_RECOVERY_TIMEOUT_S", 0.0)
    with contextlib.closing(FakeSwarm()) as swarm:
        swarm.add(component("anchor"))
        swarm.add(component("registry-door", LOCAL))
        yield swarm


def test_up_fails_with_its_changes_and_the_remedy_for_the_proxy(swarm):
    swarm.task_overrides = {"node-2": ("rejected", "No such image")}
    with pytest.raises(NodesNotReady, match=r"^two can't start funker_registry-door") as caught:
        command.require_all_nodes(swarm.engine, ["updated"])
    assert "two can't start funker_anchor" in caught.value.message
    assert "docker load" in caught.value.hint
    assert "trusts" not in caught.value.hint
    assert caught.value.changes == ["updated"]


def test_a_node_that_is_still_pulling_only_gets_a_warning(swarm):
    swarm.task_overrides = {"node-2": ("preparing", "")}
    warnings = []
    with progress_handler(lambda _: None, warn=warnings.append):
        command.require_all_nodes(swarm.engine, [])
    assert "funker_anchor is still starting on two: see `funker nodes`" in warnings
