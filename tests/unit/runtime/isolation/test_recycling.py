"""When the worker process is recycled under `isolation: none`."""

from __future__ import annotations

from typing import Any

import pytest

from funker_runtime.isolation.recycling import RECYCLE_COOLDOWN_S, STUCK_TIMEOUT_S, RecyclingPolicy

NEVER = float("inf")


def recycle_reason(policy: RecyclingPolicy, **usage: Any) -> str:
    defaults = {"calls": 0, "memory": 0, "stop_by": NEVER, "now": 100.0}
    return policy.reason(**defaults | usage)


def make_policy(
    max_calls: int = 0, max_memory: int = 0, jitter: float = 0.0, **more: Any
) -> RecyclingPolicy:
    return RecyclingPolicy(max_calls=max_calls, max_memory=max_memory, jitter=jitter, **more)


def test_without_limits_a_process_is_never_replaced() -> None:
    assert recycle_reason(make_policy(), calls=10**9, memory=10**12) == ""


@pytest.mark.parametrize(
    ("policy", "usage", "expected"),
    [
        (make_policy(max_calls=10), {"calls": 9}, ""),
        (make_policy(max_calls=10), {"calls": 10}, "it has handled 10 calls"),
        (make_policy(max_memory=1 << 20), {"memory": (1 << 20) - 1}, ""),
        (make_policy(max_memory=1 << 20), {"memory": 5 << 20}, "it uses 5 MiB"),
        (make_policy(), {"stop_by": 100.0 - STUCK_TIMEOUT_S / 2}, ""),
        (make_policy(), {"stop_by": 100.0 - STUCK_TIMEOUT_S}, "a stopped call still runs"),
    ],
)
def test_a_process_is_recycled_for_its_call_count_its_memory_or_a_stuck_call(
    policy: RecyclingPolicy, usage: dict[str, Any], expected: str
) -> None:
    assert recycle_reason(policy, **usage) == expected


def test_processes_that_started_together_aren_t_replaced_together() -> None:
    limits = {make_policy(max_calls=1000, jitter=jitter / 10).max_calls for jitter in range(10)}
    assert len(limits) == 10
    assert max(limits) == 1000
    assert min(limits) > 900


def test_a_process_too_large_from_the_start_is_recycled_only_after_the_cooldown() -> None:
    policy = make_policy(max_memory=100, since=50.0)
    assert recycle_reason(policy, memory=200, now=50.0 + RECYCLE_COOLDOWN_S - 0.1) == ""
    assert recycle_reason(policy, memory=200, now=50.0 + RECYCLE_COOLDOWN_S) != ""


def test_a_failed_replacement_starts_a_cooldown() -> None:
    policy = make_policy(max_calls=1)
    policy.on_failure(100.0)
    assert recycle_reason(policy, calls=1, now=100.0 + RECYCLE_COOLDOWN_S - 0.1) == ""
    assert recycle_reason(policy, calls=1, now=100.0 + RECYCLE_COOLDOWN_S) != ""
