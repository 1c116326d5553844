"""The clock that leaves out a thread's waits for a core."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from funker_runtime import linux


@pytest.mark.parametrize("keep_open", [False, True])
@pytest.mark.parametrize("content", [None, "", "1 two 3", "0 0 0"])
def test_without_scheduler_statistics_the_clock_measures_wall_time(
    content: str | None, keep_open: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "schedstat"
    if content is not None:
        path.write_text(content)
    monkeypatch.setattr(linux, "SCHEDSTAT_PATH", str(path))
    clock = linux.UncontendedClock(keep_open=keep_open)
    before_us = time.monotonic_ns() // 1000
    assert before_us <= clock.now_us() <= time.monotonic_ns() // 1000


def test_the_clock_keeps_running_after_a_handler_closes_its_descriptor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "schedstat"
    path.write_text("1 5000000000 1")
    monkeypatch.setattr(linux, "SCHEDSTAT_PATH", str(path))
    clock = linux.UncontendedClock(keep_open=True)
    started_us = clock.now_us()
    os.close(clock._fd)
    assert 0 <= clock.now_us() - started_us <= time.monotonic_ns() // 1000 - 5_000_000 - started_us
