"""Which services still have the old value of a secret after a forced replacement."""

import contextlib

import pytest

from funker.backends.labelled_store import Item
from funker.backends.swarm import function_secrets
from funker.backends.swarm.rollout.service_change import ServiceEdit
from tests.unit.backends.swarm.fake_swarm import FakeSwarm


@pytest.mark.parametrize(
    ("tasks", "users"),
    [
        ({"old": "shutdown", "staged": "running", "final": "starting"}, []),
        ({"old": "shutdown", "final": "failed"}, []),
        ({"old": "running", "staged": "failed", "final": "starting"}, [("app", False)]),
        ({"old": "running", "final": "failed"}, [("app", True)]),
        ({"old": "orphaned", "final": "running"}, [("app", True)]),
    ],
)
def test_a_service_has_the_old_value_while_a_task_with_it_may_run(monkeypatch, tasks, users):
    listed = [
        {"Spec": {"ContainerSpec": {"Secrets": [{"SecretID": id}]}}, "Status": {"State": state}}
        for id, state in tasks.items()
    ]
    with contextlib.closing(FakeSwarm()) as swarm:
        monkeypatch.setattr(swarm, "_tasks", lambda _: listed)
        swarm.add({"Name": "app"})
        edits = [ServiceEdit(swarm.engine, service) for service in swarm.services.values()]
        final = Item("secret", "token", {}, id="final")
        found = function_secrets._old_value_users(swarm.engine, edits, {"staged", "final"}, final)
        assert [*found] == users
