"""Calls to `funker.fleet` through a real router and a real reconciler."""

from __future__ import annotations

import os
import signal

import pytest

from funker.protocol.errors import FunctionNotFound, Unauthorized
from tests.integration.local.conftest import Machine
from tests.waiting import until

ADD = "def handle(x, y):\n    print('adding', flush=True)\n    return x + y\n"


def call_fleet(machine: Machine, do: str, **fields):
    return machine.call("funker.fleet", do=do, **fields)


def test_without_remote_deploy_functions_can_be_listed_inspected_and_scaled_only(
    running_machine: Machine,
) -> None:
    assert call_fleet(running_machine, "ls") == []
    running_machine.deploy(ADD, scale={"min": 1, "max": 3}, env={"COLOUR": "blue"})
    (function,) = call_fleet(running_machine, "ls")
    assert (function["name"], function["env"]) == ("add", {"COLOUR": "blue"})
    assert (function["replicas"], function["running"]) == (1, 1)
    inspected = call_fleet(running_machine, "inspect", name="add")
    assert inspected.pop("config")["settings"]["timeout"] == 60
    assert inspected == function

    assert running_machine.call(x=1, y=2) == 3
    log = call_fleet(running_machine, "logs", name="add")
    assert [line["text"] for line in log["lines"]] == ["adding"]
    assert call_fleet(running_machine, "logs", name="add", since=log["until"])["lines"] == []

    assert call_fleet(running_machine, "scale", name="add", replicas=9) == {"replicas": 3}
    assert call_fleet(running_machine, "inspect", name="add")["replicas"] == 3

    assert (
        running_machine.funker.ok("call", "funker.fleet", "do=info").json["remote_deploy"] is False
    )
    for do in ("deploy", "rm", "secrets"):
        with pytest.raises(Unauthorized) as refused:
            call_fleet(running_machine, do)
        assert "--remote-deploy" in refused.value.hint


def test_remote_deploy_and_removal_work_across_a_router_restart(machine: Machine) -> None:
    machine.backend.up({"FUNKER_REMOTE_DEPLOY": "1"})
    machine.deploy(ADD)
    image = call_fleet(machine, "inspect", name="add")["image"]
    begun = call_fleet(machine, "deploy", config={"name": "plus", "image": image})
    assert begun == {"name": "plus", "created": True}
    until(lambda: machine.state.record("plus"), "the function")
    record = machine.state.record("plus")
    assert record is not None
    assert record.spec.may_call == ()  # only an operator may allow calls to other functions

    os.kill(machine.status()["children"]["router"], signal.SIGKILL)
    assert [function["name"] for function in call_fleet(machine, "ls")] == ["add", "plus"]
    assert machine.call("plus", x=1, y=2) == 3

    assert call_fleet(machine, "rm", name="plus") == {}
    with pytest.raises(FunctionNotFound):
        call_fleet(machine, "inspect", name="plus")
