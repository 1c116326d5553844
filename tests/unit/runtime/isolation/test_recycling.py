"""When the worker process is recycled under `isolation: none`."""

from __future__ import annotations

from typing import Any

import pytest

from funker_runtime.isolation.recycling import RECYCLE_COOLDOWN_S, STUCK_TIMEOUT_S, RecyclingPolicy

NEVER = float("inf")


def why(replacement: RecyclingPolicy, **figures: Any) -> str:
    usual = {"calls": 0, "memory": 0, "stopped_at": NEVER, "now": 100.0}
    return replacement.reason(**usual | figures)


def made(
    max_calls: int = 0, max_memory: int = 0, chance: float = 0.0, **more: Any
) -> RecyclingPolicy:
    return RecyclingPolicy(max_calls=max_calls, max_memory=max_memory, jitter=chance, **more)


def test_without_limits_a_process_is_never_replaced() -> None:
    assert why(made(), calls=10**9, memory=10**12) == ""


@pytest.mark.parametrize(
    ("replacement", "figures", "said"),
    [
        (made(max_calls=10), {"calls": 9}, ""),
        (made(max_calls=10), {"calls": 10}, "it has handled 10 calls"),
        (made(max_memory=1 << 20), {"memory": (1 << 20) - 1}, ""),
        (made(max_memory=1 << 20), {"memory": 5 << 20}, "it uses 5 MiB"),
        (made(), {"stopped_at": 100.0 - STUCK_TIMEOUT_S / 2}, ""),
        (made(), {"stopped_at": 100.0 - STUCK_TIMEOUT_S}, "a stopped call still runs"),
    ],
)
def test_another_follows_for_a_reason(
    replacement: RecyclingPolicy, figures: dict[str, Any], said: str
) -> None:
    assert why(replacement, **figures) == said


def test_processes_that_started_together_aren_t_replaced_together() -> None:
    limits = {made(max_calls=1000, chance=chance / 10).max_calls for chance in range(10)}
    assert len(limits) == 10
    assert max(limits) == 1000
    assert min(limits) > 900


def test_a_process_too_large_from_the_start_has_a_pause_before_its_replacement() -> None:
    replacement = made(max_memory=100, since=50.0)
    assert why(replacement, memory=200, now=50.0 + RECYCLE_COOLDOWN_S - 0.1) == ""
    assert why(replacement, memory=200, now=50.0 + RECYCLE_COOLDOWN_S) != ""


def test_after_a_failed_replacement_there_is_a_pause() -> None:
    replacement = made(max_calls=1)
    replacement.on_failure(100.0)
    assert why(replacement, calls=1, now=100.0 + RECYCLE_COOLDOWN_S - 0.1) == ""
    assert why(replacement, calls=1, now=100.0 + RECYCLE_COOLDOWN_S) != ""
