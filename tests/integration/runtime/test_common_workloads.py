"""Common handler workloads succeed with `isolation: process`, and are cleaned up after the call."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import funker

HANDLER = Path(__file__).resolve().parents[2] / "everyday" / "handler.py"
#: Concurrent calls.
SLOTS = 3

SQUARES = [0, 1, 4, 9, 16]


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory writable for the function's calls."""
    return tmp_path_factory.mktemp("shared")


@pytest.fixture(scope="module")
def function(start_module_replica: Callable[..., Any], shared: Path):
    return start_module_replica(
        HANDLER.read_text(),
        name="everyday",
        FUNKER_ISOLATION="process",
        FUNKER_SLOTS=str(SLOTS),
        FUNKER_WRITABLE=str(shared),
    )


@pytest.mark.parametrize("start", ["fork", "spawn", "forkserver"])
@pytest.mark.parametrize("act", ["pool", "executor", "queue"])
def test_multiprocessing_works_with_each_start_method(function, act: str, start: str) -> None:
    assert function(act=act, start=start) == SQUARES


def test_processes_share_memory(function) -> None:
    assert function(act="manager") == {"a": 1}
    assert function(act="share", text="hello") == "hello"


@pytest.mark.parametrize("backend", ["loky", "multiprocessing", "threading"])
def test_joblib_runs_numpy_in_parallel(function, backend: str) -> None:
    assert function(act="parallel", backend=backend) == [0.0, 5e5, 1e6, 1.5e6]


def test_numpy_s_linear_algebra_works(function) -> None:
    assert function(act="algebra") is True


def test_a_call_can_configure_its_own_threads_and_child_processes(function) -> None:
    assert function(act="own_threads") == [[1, True], [1, 0]]


@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_concurrent_calls_can_write_to_one_sqlite_database(
    function, shared: Path, journal: str
) -> None:
    path = str(shared / f"{journal}.sqlite")

    def book(_: int) -> int:
        lines: int = function(act="book", path=path, journal=journal, amounts=[1] * 10)
        return lines

    # SQLite fails for a program that connects while another changes the mode, or while the last one
    # disconnects. So this keeps one connection open, like a lasting program.
    with contextlib.closing(sqlite3.connect(path)) as ledger:
        ledger.execute(f"pragma journal_mode = {journal}")
        with ThreadPoolExecutor(SLOTS) as callers:
            assert max(callers.map(book, range(6))) == 60


def test_a_missing_writable_path_is_an_error(
    start_replica: Callable[..., Any], tmp_path: Path
) -> None:
    code = HANDLER.read_text()
    function = start_replica(code, FUNKER_ISOLATION="process", FUNKER_WRITABLE=f"{tmp_path}/none")
    with pytest.raises(funker.InitFailed, match=f"FUNKER_WRITABLE: there is no {tmp_path}/none"):
        function(act="names")


def test_a_server_ends_with_the_call_that_started_it(start_replica: Callable[..., Any]) -> None:
    function = start_replica(HANDLER.read_text(), FUNKER_ISOLATION="process", FUNKER_SLOTS="1")
    assert function(act="ask_socket") == "HELLO"
    port, page = function(act="ask_server")
    assert page == "hello"
    assert function(act="is_served", port=port) is False


def test_named_shared_memory_lasts_as_long_as_its_call(
    start_replica: Callable[..., Any], tmp_path: Path
) -> None:
    function = start_replica(
        HANDLER.read_text(),
        FUNKER_ISOLATION="process",
        FUNKER_SLOTS="2",
        FUNKER_WRITABLE=str(tmp_path),
    )

    def hold(callers: ThreadPoolExecutor, name: str) -> tuple[Any, int]:
        """Run a call with named memory until the descriptor is closed."""
        gate = tmp_path / name
        os.mkfifo(gate)
        call = callers.submit(function, act="hold", name=name, gate=str(gate))
        return call, os.open(gate, os.O_WRONLY)  # opens together with the call

    with ThreadPoolExecutor(2) as callers:
        first, gate = hold(callers, "first")
        for _ in range(3):
            function(act="names")  # others end meanwhile
        time.sleep(0.05)  # the kernel's clock for files goes in steps
        second, last_gate = hold(callers, "second")
        os.close(gate)
        assert first.result() is True
        # Only the first call's slot is free.
        assert function(act="names") == ["second"]
        os.close(last_gate)
        assert second.result() is True
