"""The autoscaler with a real router and real replicas."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.spec import ScalePolicy
from tests.integration.local.conftest import Machine
from tests.waiting import WAIT_TIMEOUT_S, until

SLOW_LOAD = """
    import os, time

    time.sleep(2)

    def handle():
        time.sleep(0.01)
        return os.getpid()
"""


def call_concurrently(machine: Machine, *, callers: int, seconds: float = 0.0) -> set[bytes | None]:
    """Have each caller make one call, and more until `seconds` have passed. Return the results."""
    content_type, body = encode_value({})
    results: set[bytes | None] = set()
    with machine.backend.transport() as transport, ThreadPoolExecutor(callers) as threads:
        ends_at = time.monotonic() + seconds

        def call(_: int) -> None:
            while True:
                results.add(
                    invoke(transport, "add", body, content_type, deadline=WAIT_TIMEOUT_S).body
                )
                if time.monotonic() >= ends_at:
                    return

        list(threads.map(call, range(callers)))
    return results


def test_the_first_burst_of_an_empty_handler_starts_no_replica(running_machine: Machine) -> None:
    running_machine.deploy(
        "def handle(): return 1", isolation="none", scale=ScalePolicy(min=1, max=20)
    )
    running_machine.until_free()
    assert call_concurrently(running_machine, callers=16, seconds=2) == {b"1"}
    assert len(running_machine.replicas()) == 1


def test_short_calls_to_a_function_scaled_to_zero_start_one_replica(
    running_machine: Machine,
) -> None:
    running_machine.deploy(SLOW_LOAD, isolation="none", scale=ScalePolicy(min=0, max=20, idle=3))
    for _ in ("before any call has ended", "with a measured service time"):
        until(lambda: not running_machine.replicas(), "a scale to zero")
        assert len(call_concurrently(running_machine, callers=30)) == 1
        assert len(running_machine.replicas()) == 1
