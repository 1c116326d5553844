"""The gateway's processes start together and exit together."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable

import pytest

from tests.integration.client.conftest import Hub
from tests.integration.conftest import Served
from tests.integration.gateway.conftest import Gateway, report
from tests.waiting import SHORT_TIMEOUT_S


def members(gateway: Gateway) -> list[int]:
    first = gateway.process.pid
    with open(f"/proc/{first}/task/{first}/children") as children:
        return [first, *map(int, children.read().split())]


def test_several_processes_answer_requests(
    hub: Hub, function: Callable[..., Served], start: Callable[..., Gateway]
) -> None:
    report(hub, add={})
    function("def handle(): return 'ok'")
    gateway = start(FUNKER_GATEWAY_PROCESSES="3")
    assert len(members(gateway)) == 3
    assert {gateway("/function/add").body for _ in range(20)} == {b"ok"}
    gateway.stop()


@pytest.mark.parametrize("victim", [0, 1])
def test_no_process_outlives_another(start: Callable[..., Gateway], victim: int) -> None:
    gateway = start(FUNKER_GATEWAY_PROCESSES="2")
    os.kill(members(gateway)[victim], signal.SIGKILL)
    # The pipe ends with the last process.
    gateway.process.communicate(timeout=SHORT_TIMEOUT_S)


def test_a_gateway_whose_worker_dies_logs_the_cause_and_fails(
    start: Callable[..., Gateway],
) -> None:
    gateway = start(FUNKER_GATEWAY_PROCESSES="2")
    worker = members(gateway)[1]
    os.kill(worker, signal.SIGKILL)
    _, log = gateway.process.communicate(timeout=SHORT_TIMEOUT_S)
    assert gateway.process.returncode == 1
    assert f"process {worker} was killed by SIGKILL" in log.decode()
