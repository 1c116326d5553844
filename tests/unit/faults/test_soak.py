"""The soak test's plan and users, without a controller."""

import contextlib
import importlib
import pkgutil
from types import SimpleNamespace

import pytest

from funker.protocol.status import FunctionStatus, ReplicaStatus, RouterStatus
from tests.faults import kinds
from tests.faults.harness import JOBS, ROUTER
from tests.faults.ledger import Ledger
from tests.faults.processes import Process
from tests.faults.swarm_harness import SwarmHarness
from tests.journeys.day import users
from tests.journeys.day.__main__ import main
from tests.journeys.day.plan import FAULTS, SLOW_CHECKS, make_plan
from tests.journeys.day.user import User
from tests.journeys.day.users import operator


def test_two_users_cannot_have_the_same_name():
    for module in pkgutil.iter_modules(users.__path__):
        importlib.import_module(f"{users.__name__}.{module.name}")
    with pytest.raises(TypeError, match="both have a user called buyer"):
        type("Buyer", (User,), {})


@pytest.mark.parametrize("backend", FAULTS)
def test_the_default_plan_leaves_a_release_job_15_minutes_for_setup_and_teardown(backend):
    assert make_plan(backend, seed=1).max_seconds <= (45 - 15) * 60


@pytest.mark.parametrize(
    ("options", "is_complete"),
    [
        ({}, True),
        ({"seconds": 3600}, True),
        ({"calm_s": 900}, True),
        ({"seconds": 600}, False),
        ({"calm_s": 60}, False),
        ({"seconds": 3600, "calm_s": 3500}, False),
        ({"users": ["chat"]}, False),
        ({"nodes": 2}, False),
    ],
)
def test_a_complete_plan_needs_all_users_three_nodes_and_enough_time(options, is_complete):
    plan = make_plan("swarm", seed=1, **options)
    assert (plan.is_complete, plan.rules(0.0).may_lack_data) == (is_complete, not is_complete)


@pytest.mark.parametrize("backend", FAULTS)
def test_a_short_plan_requires_each_fault_and_all_checks_but_leaks_and_notifications(backend):
    usual, short = (
        make_plan(backend, seed=1, is_short=value).rules(0.0) for value in (False, True)
    )
    assert (short.required_faults, short.may_lack_data) == (usual.required_faults, False)
    assert {*usual.required_checks} - {*short.required_checks} == SLOW_CHECKS
    assert not short.required_processes


@pytest.mark.parametrize("arguments", ["--minutes 5", "chat", "--backend swarm --nodes 2"])
def test_a_release_run_refuses_options_that_would_leave_a_check_without_data(arguments, capsys):
    with pytest.raises(SystemExit):
        main(["--release", *arguments.split()])
    assert "--release needs all users" in capsys.readouterr().err


def replica_process(pid, function):
    return Process(pid, 0, ("python3",), {"FUNKER_FUNCTION": function})


CUT_AT = 1000.0


class FakeSwarm(SwarmHarness):
    """node2 has the job service and some replicas. node3 leads, and has the only router."""

    def __init__(self):
        self._by_node = {
            "node2": [
                Process(1, 0, ("python3", "-m", JOBS), {}),
                replica_process(2, "tax"),
                replica_process(3, "tax"),  # has started since the router's status
                replica_process(4, "tax--next"),
            ],
            "node3": [Process(5, 0, ("python3", "-m", ROUTER), {})],
        }

    def processes(self, node=""):
        nodes = [node] if node else self._by_node
        return {process.pid: process for name in nodes for process in self._by_node[name]}

    def router_status(self):
        def function(slots, *nodes, **fields):
            replicas = [ReplicaStatus(node=node) for node in nodes]
            return FunctionStatus(slots=slots, replicas=replicas, **fields)

        functions = {
            "tax": function(2, "node1", "node2"),
            "tax--next": function(3, "node2"),
            "shop": function(100, "node1", visits=True),
        }
        return RouterStatus(functions=functions)

    def is_leader(self, node):
        return node == "node3"

    def drain(self, seconds, node):
        pass

    def without_node(self, node):
        return contextlib.nullcontext((CUT_AT, self.processes(node)))


def test_a_round_of_node_faults_records_each_kind_with_the_roles_and_slots_it_hit(monkeypatch):
    monkeypatch.setenv("FUNKER_LAB_NODES", "one two three")
    monkeypatch.setattr(operator, "DOWNTIME_S", 0.0)
    plan = make_plan("swarm", seed=1)
    soak = SimpleNamespace(
        plan=plan,
        ledger=Ledger(),
        callers=10,
        elapsed_s=plan.seconds,
        interrupted=SimpleNamespace(wait=lambda _: None),
        deployment=SimpleNamespace(
            harness=FakeSwarm(), funker=lambda *_: SimpleNamespace(code=0, stdout="")
        ),
    )
    injector = operator.NodeFaultInjector(soak)
    injector.set_up()

    for _ in range(len(FAULTS["swarm"]) + 1):  # there is no time for a second round
        injector.step()

    assert [outcome.code for outcome in soak.ledger.outcomes] == ["ok"]
    assert [fault.kind for fault in soak.ledger.faults] == [*FAULTS["swarm"]]
    losses = {fault.node: fault for fault in soak.ledger.faults if fault.kind == kinds.NODE_LOSS}
    assert losses["node3"].roles == [kinds.HAD_ROUTER, kinds.HAD_ONLY_ROUTER, kinds.WAS_LEADER]
    assert losses["node2"].roles == []
    assert losses["node2"].began == CUT_AT
    assert losses["node2"].callers == 17
    slots = {"tax": 4 + 3, "tax--next": 3, "shop": 0, "funker.jobs": 17}
    assert (losses["node2"].slots, losses["node2"].slots_by_function) == (4 + 3 + 17, slots)
