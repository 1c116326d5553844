"""`funker ls` and `funker inspect` show what is wrong with functions."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Callable

import pytest

from funker.admin import dashboard_api
from funker.backends.local import agent_api
from funker.protocol.errors import FunctionError
from tests.integration.local.conftest import Machine
from tests.ports import free_port
from tests.waiting import until

FLAKY = """
def handle(x):
    return {1: "one"}[x]
"""


@pytest.fixture
def listed(machine: Machine) -> Callable[[], dict[str, str]]:
    """Return the STATUS column of `funker ls` by function."""

    def ls() -> dict[str, str]:
        header, *rows = machine.funker.ok("ls", "--backend", "local").stdout.splitlines()
        assert all(len(row) <= 100 for row in rows)
        at = header.index("STATUS")
        return {row.split()[0]: row[at:].partition("   ")[0] for row in rows}

    return ls


def test_a_function_whose_calls_fail_is_reported_until_it_is_fixed(
    running_machine: Machine, listed: Callable[[], dict[str, str]]
) -> None:
    running_machine.deploy(FLAKY, "bad", isolation="process")
    running_machine.deploy(FLAKY, "flaky", isolation="process")
    assert listed() == {"bad": "ok", "flaky": "ok"}
    for x in (1, 1, 1, 2):
        for name, value in (("bad", 2), ("flaky", x)):
            with contextlib.suppress(FunctionError):
                running_machine.call(name, x=value)
    assert listed() == {
        "bad": "Every call fails: KeyError: 2",
        "flaky": "1 of 4 calls failed: KeyError: 2",
    }
    shown = running_machine.funker.ok("inspect", "bad", "--backend", "local")
    assert "KeyError: 2; `funker calls bad --failed` lists them" in shown.stderr
    recent = shown.json[0]["live"]["recent"]
    assert (recent["calls"], recent["errors"], recent["error"]) == (4, 4, "KeyError: 2")
    assert 0 < recent["median_s"] <= recent["p95_s"]

    running_machine.deploy(FLAKY.replace("1", "2"), "bad", isolation="process")
    until(lambda: listed()["bad"] == "ok", "the new version's status")


def test_ls_reports_an_unreachable_router(
    running_machine: Machine, listed: Callable[[], dict[str, str]]
) -> None:
    running_machine.deploy(FLAKY, isolation="process")
    router = running_machine.status()["children"]["router"]
    os.kill(router, signal.SIGSTOP)
    try:
        assert listed() == {"add": "unreachable: no router"}
    finally:
        os.kill(router, signal.SIGCONT)
    until(lambda: listed() == {"add": "ok"}, "the router's status")
    running_machine.down()
    assert listed() == {"add": "unreachable: no router"}
    assert "`funker up`" in running_machine.funker("inspect", "add", "--backend", "local").stderr


def test_the_router_knows_whether_there_is_a_gateway(machine: Machine) -> None:
    def gateway_age_s():
        with machine.backend.controller() as controller:
            return controller.query("status")["gateway_age_s"]

    machine.up()
    assert gateway_age_s() is None
    machine.backend.up({"FUNKER_HTTP": f"127.0.0.1:{free_port()}"})
    until(lambda: gateway_age_s() is not None, "the gateway's first query")


def test_the_controller_reports_only_the_functions_that_are_asked_for(running_machine: Machine):
    running_machine.deploy(FLAKY, "one")
    running_machine.deploy(FLAKY, "other")
    agent = agent_api.send_request(running_machine.state, "status", functions=["one", "none"])
    assert [*agent["functions"]] == ["one"]
    with running_machine.backend.controller() as controller:
        assert [*controller.query("status", function="one,none")["functions"]] == ["one"]
        request = dashboard_api.functions(names=["one", "none"])
        summaries = request.result(controller.run(request.call(deadline=30)))
    assert [summary["name"] for summary in summaries["functions"]] == ["one"]
