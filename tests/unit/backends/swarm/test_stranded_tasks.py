"""Which services the swarm has stopped scheduling."""

import contextlib
import copy

import pytest

from funker.backends.swarm import stranded_tasks
from funker.backends.swarm.stranded_tasks import StrandedTasks, is_stranded
from funker.backends.swarm.volumes.record import constraint_for
from tests.unit.backends.swarm.fake_swarm import FakeSwarm


def at(minute):
    return f"2026-01-01T00:0{minute}:00Z"


@pytest.mark.parametrize(
    ("states", "written", "tried", "node_state", "expected"),
    [
        (["pending"], 2, 1, "ready", True),
        (["pending"], 2, 1, "down", False),
        (["pending"], 0, 1, "ready", False),
        (["pending"], 2, 4, "ready", False),  # the node has no room
        (["pending", "running"], 2, 1, "ready", True),
        ([], 2, 1, "ready", False),
    ],
)
def test_only_tasks_that_ignore_a_returned_node_are_stranded(
    states, written, tried, node_state, expected
):
    service = {"ID": "s", "UpdatedAt": at(written), "Spec": {"Name": "app", "TaskTemplate": {}}}
    task = {"ServiceID": "s", "DesiredState": "running", "CreatedAt": at(1), "UpdatedAt": at(tried)}
    tasks = [{**task, "Status": {"State": state, "Err": "no suitable node"}} for state in states]
    tasks[1:] = [{**running, "NodeID": "n"} for running in tasks[1:]]
    node = {"ID": "n", "UpdatedAt": at(3), "Spec": {"Availability": "active"}}
    assert is_stranded(service, tasks, [{**node, "Status": {"State": node_state}}]) == expected


HOME = constraint_for("key")
TEMPLATE = {"ContainerSpec": {"Image": "sha256:1"}, "Placement": {"Constraints": [HOME]}}


@pytest.fixture
def swarm(monkeypatch):
    monkeypatch.setattr(stranded_tasks, "GRACE_S", 0)
    monkeypatch.setattr(stranded_tasks, "is_stranded", lambda *_: True)
    with contextlib.closing(FakeSwarm()) as swarm:
        yield swarm


def add(swarm, labels):
    mode = {"Replicated": {"Replicas": 2}}
    swarm.add({"Name": "app", "Labels": labels, "TaskTemplate": TEMPLATE, "Mode": mode})
    (service,) = swarm.services.values()
    return service


def repair(stranded, swarm, *, running):
    api = swarm.engine.api
    stranded.replace(api.services(), api.tasks()[:running], api.nodes())


def test_a_repair_beside_a_running_task_keeps_the_home_and_forces_no_restart(swarm):
    service = add(swarm, {})
    stranded = StrandedTasks(swarm.engine)
    repeated = TEMPLATE | {"Placement": {"Constraints": [HOME, HOME]}}
    for running, expected in [(1, repeated), (1, repeated), (2, TEMPLATE)]:
        repair(stranded, swarm, running=running)
        assert service["Spec"]["TaskTemplate"] == expected


@pytest.mark.parametrize("running", [0, 1])
def test_a_repair_changes_only_the_count_of_an_adopted_service(swarm, running):
    service = add(swarm, {"funker.enable": "true"})
    spec = copy.deepcopy(service["Spec"])
    repair(StrandedTasks(swarm.engine), swarm, running=running)
    assert service["PreviousSpec"] == spec | {"Mode": {"Replicated": {"Replicas": running}}}
    assert service["Spec"] == spec


def test_an_adopted_service_whose_volume_is_unchecked_gets_no_new_task(swarm):
    service = add(swarm, {"funker.enable": "true"})
    before = copy.deepcopy(service)
    repair(StrandedTasks(swarm.engine, lambda _: False), swarm, running=0)
    assert service == before


@pytest.mark.parametrize("replicas", [0, 3])
def test_a_repair_keeps_a_count_that_the_owner_has_set_meanwhile(swarm, replicas):
    service = add(swarm, {"funker.enable": "true"})
    observed = copy.deepcopy(service)
    service["Spec"]["Mode"] = mode = {"Replicated": {"Replicas": replicas}}
    StrandedTasks(swarm.engine).replace([observed], [], swarm.nodes)
    assert service["Spec"]["Mode"] == mode
