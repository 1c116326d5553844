"""Schedules and events call functions, with a real controller."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest

from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.deploy.keys import create_key
from funker.protocol.status import RouterStatus
from funker.protocol.values import decode_value
from funker.spec import Triggers
from tests.integration.local.conftest import Machine
from tests.ports import free_port
from tests.waiting import until

SUBSCRIBER = """
    import funker

    @funker.subscriber("orders.created")
    def created(order, request):
        return [request.headers["ce-type"], request.headers["ce-subject"], order]

    def handle():
        return ["run"]
"""

SHOP = """
    import funker

    def handle(order):
        return funker.publish("orders.created", {"order": order}, id=f"order-{order}", subject="eu")
"""


def call_job_service(machine: Machine, do: str, **fields):
    """Call `funker.jobs`, and retry if the job service is killed meanwhile."""
    content_type, body = encode_value({"do": do, **fields})
    with machine.backend.transport() as transport:
        result = invoke(transport, "funker.jobs", body, content_type, deadline=90, idempotent=True)
    return decode_value(result.content_type, result.body or b"")


def jobs_of(machine: Machine, function: str) -> list[dict[str, Any]]:
    jobs: list[dict[str, Any]] = call_job_service(machine, "ls", function=function)
    return jobs


def funker(machine: Machine, *words: str | Path) -> str:
    return machine.funker.ok(*words).stdout


@pytest.mark.smoke
def test_each_subscriber_has_a_job_for_each_event(running_machine: Machine) -> None:
    funker(running_machine, "deploy", running_machine.write(SUBSCRIBER, "note"))
    running_machine.deploy(
        "def handle(order): return order", "bill", triggers=Triggers(subscribe="orders.*")
    )
    running_machine.deploy(
        "def handle(order): return order", "other", triggers=Triggers(subscribe="users.*")
    )
    running_machine.deploy(SHOP, "shop")

    def publish() -> dict[str, str]:
        """Publish the same event again, and return the job of each subscriber."""
        assert running_machine.call("shop", order=17) == "order-17"
        return {
            name: job["id"]
            for name in ("bill", "note", "other")
            for job in jobs_of(running_machine, name)
        }

    until(lambda: len(publish()) == 2, "both subscribers")
    results = {
        name: call_job_service(running_machine, "result", id=id, wait=60)["value"]
        for name, id in publish().items()
    }
    assert results == {"bill": 17, "note": ["orders.created", "eu", 17]}
    assert [len(jobs_of(running_machine, name)) for name in ("bill", "note", "other")] == [1, 1, 0]


def test_events_over_http_reach_only_subscribers_that_the_token_may_call(machine: Machine) -> None:
    port = free_port()
    machine.backend.up({"FUNKER_HTTP": str(port)})
    token = create_key(machine.backend, "shop", call=["funker.jobs", "bill"], serve=[]).token
    for name in ("bill", "secret"):
        machine.deploy("def handle(x): return x", name, triggers=Triggers(subscribe="orders.*"))

    def post(*options: str, token: str):
        url = f"http://127.0.0.1:{port}/events/orders.created"
        curl = ["curl", "-s", url, "-d", '{"x": 1}', "-H", f"Authorization: Bearer {token}"]
        return json.loads(subprocess.run([*curl, *options], capture_output=True, check=True).stdout)

    assert post(token="other")["error"] == "unauthorized"
    once = ("-H", "ce-id: 1", "-H", "content-type: application/json")
    until(lambda: len(post(*once, token=token)[0]["jobs"]) == 2, "both subscribers")
    (published,) = post(*once, token=token)
    assert call_job_service(machine, "result", id=published["jobs"]["bill"], wait=60)["value"] == 1
    refused = call_job_service(machine, "result", id=published["jobs"]["secret"], wait=60)
    assert (refused["state"], refused["failure"]["code"]) == ("dead", "unauthorized")


def test_an_event_over_http_outlasts_a_crash_of_the_job_service(machine: Machine) -> None:
    port = free_port()
    machine.backend.up({"FUNKER_HTTP": str(port)})
    token = create_key(machine.backend, "shop", call=["funker.jobs", "bill"], serve=[]).token
    machine.deploy("def handle(x): return x", "bill", triggers=Triggers(subscribe="orders.*"))
    curl = ["curl", "-s", f"http://127.0.0.1:{port}/events/orders.created", "-d", '{"x": 1}']
    curl += ["-H", f"Authorization: Bearer {token}", "-H", "content-type: application/json"]
    until(lambda: b'"bill"' in subprocess.check_output(curl), "the subscriber")

    def has_the_call() -> bool:
        with machine.backend.controller() as controller:
            status = RouterStatus.from_json(controller.query("status"))
        return status.functions["funker.jobs"].inflight > 0

    jobs_process = machine.status()["children"]["jobs"]
    os.kill(jobs_process, signal.SIGSTOP)
    with subprocess.Popen(curl, stdout=subprocess.PIPE) as request:
        try:
            until(has_the_call, "the request at the job service")
        finally:
            os.kill(jobs_process, signal.SIGKILL)
        response = json.loads(request.communicate()[0])

    assert isinstance(response, list), response
    assert (
        call_job_service(machine, "result", id=response[0]["jobs"]["bill"], wait=60)["value"] == 1
    )
    assert len(jobs_of(machine, "bill")) == 2


def test_each_schedule_tick_runs_once_across_a_kill_of_the_job_service(
    running_machine: Machine,
) -> None:
    funker(
        running_machine,
        "deploy",
        running_machine.write(SUBSCRIBER, "note"),
        "--schedule",
        "@every 1s",
        "--schedule-missed=all",
    )
    until(lambda: len(jobs_of(running_machine, "note")) > 1, "the first runs")
    os.kill(running_machine.status()["children"]["jobs"], signal.SIGKILL)
    runs = len(jobs_of(running_machine, "note"))
    until(lambda: len(jobs_of(running_machine, "note")) > runs + 2, "further runs")
    ticks = sorted(
        int(job["source"].rpartition("@")[2]) for job in jobs_of(running_machine, "note")
    )
    assert ticks == [*range(ticks[0], ticks[-1] + 1)]
    listed = funker(running_machine, "jobs", "ls", "--schedules")
    assert "@every 1s" in listed
    id = funker(running_machine, "jobs", "run", "note").strip()
    assert call_job_service(running_machine, "result", id=id, wait=60)["value"] == ["run"]
