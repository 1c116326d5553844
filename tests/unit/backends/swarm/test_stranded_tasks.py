"""Which services the swarm has stopped scheduling."""

import contextlib

import pytest

from funker.backends.swarm import stranded_tasks
from funker.backends.swarm.stranded_tasks import is_stranded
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


def test_a_repair_beside_a_running_task_keeps_the_home_and_forces_no_restart(monkeypatch):
    home = constraint_for("key")
    template = {"ContainerSpec": {"Image": "sha256:1"}, "Placement": {"Constraints": [home]}}
    with contextlib.closing(FakeSwarm()) as swarm:
        swarm.add(
            {"Name": "app", "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 2}}}
        )
        (service,) = swarm.services.values()
        meanwhile = []
        monkeypatch.setattr(stranded_tasks, "GRACE_S", 0)
        monkeypatch.setattr(stranded_tasks, "is_stranded", lambda *_: True)
        monkeypatch.setattr(
            stranded_tasks, "poll_tasks", lambda *_: meanwhile.append(service["Spec"])
        )
        api = swarm.engine.api
        stranded_tasks.StrandedTasks(swarm.engine).replace(api.services(), api.tasks(), api.nodes())
    assert meanwhile[0]["TaskTemplate"] == template | {"Placement": {"Constraints": [home, home]}}
    assert service["Spec"]["TaskTemplate"] == template
