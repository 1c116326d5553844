"""How `funker up` waits for nodes that pull images, and what its errors quote."""

import contextlib

import pytest

from funker.backends.errors import ControllerFailed
from funker.backends.swarm import pull_watch
from funker.backends.swarm.install import readiness
from funker.progress_log import progress_handler
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

GATEWAYS = {
    "Name": "funker_gateway",
    "TaskTemplate": {"ContainerSpec": {"Image": "a@b", "Labels": {"funker.control": "gateway"}}},
    "Mode": {"Replicated": {"Replicas": 2}},
}


@pytest.fixture
def swarm(monkeypatch):
    monkeypatch.setattr(readiness, "_READY_TIMEOUT_S", 0.0)
    monkeypatch.setattr(readiness, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(pull_watch, "_REPORT_AFTER_S", 0.0)
    with contextlib.closing(FakeSwarm()) as swarm:
        swarm.add(GATEWAYS)
        yield swarm


def wait_until_started(engine):
    readiness.wait_until_started(engine, *engine.api.services())


@pytest.mark.parametrize("wait", [readiness.wait_for_gateways, wait_until_started])
def test_a_pull_may_outlast_the_timeout_and_is_reported_once(swarm, monkeypatch, wait):
    states = iter(["pending", "assigned", *["preparing"] * 3])

    def advance(_seconds=0):
        swarm.task_overrides = {"node-2": (next(states, "running"), "")}

    advance()
    monkeypatch.setattr(readiness.time, "sleep", advance)
    lines = []
    with progress_handler(lines.append):
        wait(swarm.engine)
    assert lines[0] == "funker_gateway: waiting for the image on two"
    assert lines[1:] == ["funker_gateway: 2 of 2 replicas up"]


@pytest.mark.parametrize(
    ("state", "error", "message", "hint"),
    [
        ("preparing", "", "is still being pulled on two", "`funker up` can be repeated"),
        ("starting", "", "the others are still starting", "`funker up` can be repeated"),
        ("rejected", "No such image", "1 of 2 replicas: No such image", "docker service ps"),
        ("pending", "no suitable node", "run: no suitable node", "`--gateways 1`"),
    ],
)
def test_only_a_lack_of_nodes_advises_fewer_gateways(
    swarm, monkeypatch, state, error, message, hint
):
    monkeypatch.setattr(readiness, "PULL_TIMEOUT_S", 0.0)
    swarm.task_overrides = {"node-2": (state, error)}
    with pytest.raises(ControllerFailed, match=message) as caught:
        readiness.wait_for_gateways(swarm.engine)
    assert hint in caught.value.hint
    assert ("--gateways" in caught.value.hint) == (state == "pending")


def test_an_error_quotes_the_failed_task_and_not_the_healthy_one(swarm):
    swarm.task_overrides = {"node-2": ("failed", "non-zero exit (1)")}
    swarm.output_by_node = {"node-1": "set FUNKER_TRUSTED_PROXIES", "node-2": "ImportError"}
    with pytest.raises(ControllerFailed, match="non-zero exit") as caught:
        readiness.wait_for_gateways(swarm.engine)
    assert caught.value.output_tail == "ImportError"


@pytest.mark.parametrize(
    "change", [{"Status": {"State": "down"}}, {"Spec": {"Availability": "drain"}}]
)
def test_a_replica_may_wait_for_an_unavailable_node(swarm, change):
    swarm.task_overrides = {"node-2": ("pending", "no suitable node")}
    swarm.nodes[1] |= {"ID": "absent", **change}  # a pending task has no node
    lines = []
    with progress_handler(lines.append):
        readiness.wait_for_gateways(swarm.engine)
    assert "1 of 2 replicas of funker_gateway run. The rest wait for two" in lines[-1]
