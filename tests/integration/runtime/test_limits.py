"""Malicious and broken calls with `isolation: process`.

The replica survives, the caller gets the error, and the next call finds no leftover state.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import funker
from tests.waiting import SHORT_TIMEOUT_S

HOSTILE = Path(__file__).resolve().parents[2] / "residue" / "hostile.py"

#: Bytes, seconds and numbers for each call of the function.
LIMITS = f"as={1 << 29},cpu=2,fsize={5_000_000},nofile=80"
#: Seconds for a call that doesn't end by itself.
TIMEOUT_S = 1.0
#: Descendants of an idle replica with one slot: zygote, supervisor, two workers.
PROCESSES = 4


def descendants(pid: int) -> list[int]:
    """Return all descendants of a process, without zombies."""
    pids = []
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # ended meanwhile
            stat = (entry / "stat").read_text().rpartition(")")[2].split()
            if int(stat[1]) == pid and stat[0] != "Z":
                pids += [int(entry.name), *descendants(int(entry.name))]
    return pids


class Function:
    """A replica that must survive, and have no more processes after a call than before."""

    def __init__(self, replica) -> None:
        self.replica = replica
        self._main_pid = replica.main_pid
        assert replica() == []
        self._wait_for_cleanup()

    def _wait_for_cleanup(self) -> None:
        deadline = time.monotonic() + SHORT_TIMEOUT_S
        while (processes := len(descendants(self._main_pid))) != PROCESSES:
            assert time.monotonic() < deadline, f"{processes} processes"
            time.sleep(0.02)

    def call(self, act: str, *, timeout: float | None = None, **values):
        return self.replica.function(timeout=timeout)(act=act, **values)

    def check(self) -> None:
        assert self.replica() == [], "the next call finds files"
        assert self.replica.main_pid == self._main_pid
        assert self.replica.exits.empty(), "the replica has ended"
        self._wait_for_cleanup()


def _own_processes() -> int:
    """Roughly: processes come and go."""
    number = 0
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError):
            number += entry.stat().st_uid == os.getuid()
    return number


@pytest.fixture(scope="module")
def shared(start_module_replica: Callable[..., Any]) -> Function:
    nproc = 60 if os.geteuid() == 0 else _own_processes() + 60
    return Function(
        start_module_replica(
            HOSTILE.read_text(),
            name="hostile",
            FUNKER_ISOLATION="process",
            FUNKER_SLOTS="1",
            FUNKER_ULIMITS=f"{LIMITS},nproc={nproc}",
        )
    )


@pytest.fixture
def function(shared: Function):
    yield shared
    shared.check()


@pytest.mark.parametrize("act", ["fork_bomb", "fork_bomb_of_sessions"])
def test_a_fork_bomb_ends_with_its_call(function: Function, act: str) -> None:
    with pytest.raises(funker.FunctionTimeout):
        function.call(act, timeout=TIMEOUT_S)


@pytest.mark.parametrize(
    ("act", "why"),
    [
        ("addresses", "MemoryError"),
        ("one_file", "File too large"),
        ("descriptors", "Too many open files"),
    ],
)
def test_beyond_a_limit_the_handler_fails_with_the_operating_system_s_error(
    function: Function, act: str, why: str
) -> None:
    with pytest.raises(funker.FunctionError, match=why):
        function.call(act)


@pytest.mark.parametrize(
    ("act", "why"),
    [
        ("spin", "killed by SIGXCPU"),
        ("crash", "killed by SIGSEGV"),
        ("kill_group", "killed by SIGKILL"),
    ],
)
def test_a_crash_reports_how_the_process_died(function: Function, act: str, why: str) -> None:
    with pytest.raises(funker.FunctionCrashed, match=why):
        function.call(act)


@pytest.mark.parametrize("act", ["ignore_signals", "stop_itself"])
def test_a_worker_that_ignores_signals_or_stops_itself_is_killed(
    function: Function, act: str
) -> None:
    with pytest.raises(funker.FunctionTimeout):
        function.call(act, timeout=TIMEOUT_S)


@pytest.mark.parametrize(
    ("act", "arguments"), [("close_everything", {}), ("babble", {}), ("babble", {"first": "[]"})]
)
def test_a_call_that_corrupts_its_socket_to_the_runtime_fails_cleanly(
    function: Function, act: str, arguments: dict[str, str]
) -> None:
    with pytest.raises(funker.CallError):
        function.call(act, timeout=TIMEOUT_S, **arguments)


def test_many_files_are_gone_with_their_call(function: Function) -> None:
    assert function.call("many_files", count=1000) == 1000


@pytest.mark.parametrize(
    ("act", "expected"),
    [
        ("close_output", "said nothing"),
        ("daemon", "daemon started"),
        ("stay_at_exit", "answered"),
    ],
)
def test_a_result_arrives_despite_closed_output_a_daemon_or_a_hanging_exit(
    function: Function, act: str, expected: str
) -> None:
    assert function.call(act) == expected


def test_a_flood_of_lines_is_truncated_and_blocks_no_call(function: Function) -> None:
    before = len(function.replica.stdout())
    assert function.call("print_lines", bytes=1_000_000_000) == "printed"
    function.check()
    assert len(function.replica.stdout()) - before < 4_000_000
