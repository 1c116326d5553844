"""The replicas that the dashboard lists for a swarm's tasks."""

import pytest

from funker.jobs.dashboard.replica_list import list_replicas
from funker.protocol.status import FunctionStatus, ReplicaStatus


def task(slot, state, wanted="running", error=""):
    fields = {"id": f"id{slot}", "replica": f"shop.{slot}", "node": "n1", "error": error}
    return {**fields, "state": state, "wanted": wanted, "since": "1970-01-01T00:01:00.500000009Z"}


def test_tasks_are_joined_with_the_router_s_replicas_and_problems_come_first():
    tasks = [
        task(10, "running"),
        task(2, "running"),
        task(3, "ready", wanted="ready"),
        task(4, "pending", error="no suitable node"),
        task(5, "failed", wanted="shutdown"),
        task(6, "running", wanted="shutdown"),  # on a lost node
        task(7, "running", wanted="shutdown"),
    ]
    connected = [
        ReplicaStatus(replica="shop.10.id10", state="busy"),
        ReplicaStatus(replica="shop.7.id7", state="busy", leaving=True, errors=3),
        ReplicaStatus(replica="shop.8.id8", node="n2", state="suspect"),
        ReplicaStatus(replica="shop.9.id9", node="n2", health_problem="/up returns 500"),
    ]
    rows = list_replicas(tasks, FunctionStatus(replicas=connected))
    assert [tuple(row.values()) for row in rows] == [
        ("shop.4.id4", "n1", "starting", 60.5, 0, "no suitable node"),
        ("shop.9.id9", "n2", "running", None, 0, "/up returns 500"),
        ("shop.7.id7", "n1", "stopping", 60.5, 3, ""),
        ("shop.2.id2", "n1", "not connected", 60.5, 0, ""),
        ("shop.3.id3", "n1", "starting", 60.5, 0, ""),
        ("shop.8.id8", "n2", "unresponsive", None, 0, ""),
        ("shop.10.id10", "n1", "running", 60.5, 0, ""),
    ]


@pytest.mark.parametrize(
    "running", [task(1, "running"), {"replica": "shop.1", "state": "ready"}], ids=["swarm", "local"]
)
@pytest.mark.parametrize(
    ("fields", "state"),
    [
        ({"routed": True}, "not connected"),
        ({"routed": None}, "not connected"),
        ({"routed": False}, "running"),
        ({"adopted": {"kind": "web"}, "http": {"port": 80}}, "not connected"),
        ({"adopted": {"kind": "worker"}, "routed": True}, "running"),
    ],
)
def test_a_task_that_the_router_lacks_is_running_only_if_it_needs_no_router(running, fields, state):
    assert [row["state"] for row in list_replicas([running], FunctionStatus(**fields))] == [state]
