"""The delay of a starting task's first probe adapts to the speed of the nodes."""

from __future__ import annotations

import pytest

from funker.gateway.adopted.prober import (
    INTERFACE_DELAY_S,
    MAX_INTERFACE_DELAY_S,
    Failure,
    next_interface_delay,
)


def delay_after_wake_ups(count, *, interface_s, server_s, delay_s=INTERFACE_DELAY_S):
    """Return the delay, if each task has its interface and its server after these times."""
    for _ in range(count):
        if delay_s < interface_s:
            failure = Failure("no response", is_unreachable=True)
        elif delay_s < server_s:
            failure = Failure("nothing listens")
        else:
            failure = None
        delay_s = next_interface_delay(delay_s, failure)
    return delay_s


@pytest.mark.parametrize(("interface_s", "server_s"), [(0.2, 5.0), (0.55, 0.7), (1.2, 1.5)])
def test_the_first_probe_settles_between_the_interface_and_the_server(interface_s, server_s):
    assert (
        interface_s
        <= delay_after_wake_ups(10, interface_s=interface_s, server_s=server_s)
        < server_s
    )


def test_an_unreachable_task_raises_the_delay_only_to_the_limit():
    assert delay_after_wake_ups(20, interface_s=60, server_s=60) == MAX_INTERFACE_DELAY_S


def test_the_delay_returns_to_its_minimum_once_the_nodes_are_fast_again():
    delay_s = delay_after_wake_ups(20, interface_s=0.1, server_s=0.2, delay_s=MAX_INTERFACE_DELAY_S)
    assert delay_s == INTERFACE_DELAY_S
