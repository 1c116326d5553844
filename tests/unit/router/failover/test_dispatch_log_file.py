"""The dispatch log file, which the next router reads after a failover."""

from __future__ import annotations

import resource
from pathlib import Path

import pytest

from funker.router.core.state.dispatch_log import ABANDONED, NOT_DISPATCHED
from funker.router.failover import dispatch_log_file
from funker.router.failover.dispatch_log_file import (
    MAX_ROUTER_LOGS,
    DispatchLogFile,
    _LogReader,
    read_log,
)

ROUTER_1, ROUTER_2, ROUTER_3 = "1e" * 16, "2e" * 16, "3e" * 16
ID, OTHER_ID = "1d" * 16, "0d" * 16
REPLICA_1, REPLICA_2 = b"R" + b"aa" * 16, b"R" + b"bb" * 16


def test_the_next_router_knows_which_replica_a_call_was_last_dispatched_to(tmp_path: Path) -> None:
    first = DispatchLogFile(tmp_path, ROUTER_1)
    first.append(ID, REPLICA_1, 7)
    first.append(ID, REPLICA_2, 7)
    second = DispatchLogFile(tmp_path, ROUTER_2)
    dispatch = second.find({ROUTER_1: 1}, ID, 0.0)
    assert dispatch is not None
    assert dispatch.peer == REPLICA_2
    assert second.find({ROUTER_1: 1}, OTHER_ID, 0.0) == NOT_DISPATCHED


def test_a_requeued_call_counts_as_not_dispatched_for_every_router(
    tmp_path: Path,
) -> None:
    first = DispatchLogFile(tmp_path, ROUTER_1)
    first.append(ID, REPLICA_1, 1)
    first.append(OTHER_ID, REPLICA_1, 1)
    first.append(OTHER_ID, NOT_DISPATCHED.peer, 1)
    second = DispatchLogFile(tmp_path, ROUTER_2)
    second.append(ID, NOT_DISPATCHED.peer, 1)
    third = DispatchLogFile(tmp_path, ROUTER_3)
    assert third.find({ROUTER_1: 1}, OTHER_ID, 0.0) == NOT_DISPATCHED
    assert third.find({ROUTER_1: 1, ROUTER_2: 1}, ID, 0.0) == NOT_DISPATCHED
    assert third.find({ROUTER_1: 1}, ID, 0.0) != NOT_DISPATCHED
    second.append(ID, REPLICA_2, 1)
    dispatch = third.find({ROUTER_1: 1, ROUTER_2: 1}, ID, 0.0)
    assert dispatch is not None
    assert dispatch.peer == REPLICA_2


def test_entries_written_later_are_found_too(tmp_path: Path) -> None:
    first, second = DispatchLogFile(tmp_path, ROUTER_1), DispatchLogFile(tmp_path, ROUTER_2)
    assert second.find({ROUTER_1: 1}, ID, 0.0) == NOT_DISPATCHED
    first.append(ID, REPLICA_1, 1)
    first.append(OTHER_ID, ABANDONED.peer, 1)
    assert second.find({ROUTER_1: 1}, ID, 0.0) != NOT_DISPATCHED
    assert second.find({ROUTER_1: 1, ROUTER_2: 1}, OTHER_ID, 0.0) == ABANDONED


def test_the_next_router_knows_which_results_were_forwarded(tmp_path: Path) -> None:
    first = DispatchLogFile(tmp_path, ROUTER_1)
    first.append(ID, REPLICA_1, 1)
    first.append(OTHER_ID, REPLICA_1, 1)
    first.append(ID, REPLICA_1, 1, completed=True)
    second = DispatchLogFile(tmp_path, ROUTER_2)
    assert [second.is_completed(id) for id in (ID, OTHER_ID)] == [True, False]
    assert not first.is_completed(ID), "no router was before it"


@pytest.mark.parametrize("epoch", [ROUTER_3, "", "../" + ROUTER_1, "one"])
def test_a_router_without_a_log_leaves_the_call_unknown(tmp_path: Path, epoch: str) -> None:
    DispatchLogFile(tmp_path, ROUTER_1)
    assert (
        DispatchLogFile(tmp_path / "other", ROUTER_2).find({ROUTER_2: 1, epoch: 1}, ID, 0.0) is None
    )


def test_entries_that_may_have_been_overwritten_are_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatch_log_file, "RING_ENTRIES", 4)
    first, second = DispatchLogFile(tmp_path, ROUTER_1), DispatchLogFile(tmp_path, ROUTER_2)
    ids = [f"{n:032x}" for n in range(20)]
    for stamp, id in enumerate(ids):
        first.append(id, REPLICA_1, stamp)
    assert [second.find({ROUTER_1: 0}, id, 0.0) is not None for id in ids] == [False] * 16 + [
        True
    ] * 4
    assert second.find({ROUTER_1: 16}, OTHER_ID, 0.0) is None
    assert second.find({ROUTER_1: 17}, OTHER_ID, 0.0) == NOT_DISPATCHED, (
        "the call is newer than all overwritten entries"
    )


def test_entries_overwritten_during_the_copy_count_as_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatch_log_file, "RING_ENTRIES", 4)
    ring = DispatchLogFile(tmp_path, ROUTER_1)
    for n in range(8):
        ring.append(f"{n:032x}", REPLICA_1, n)
    size = dispatch_log_file._size

    def size_with_concurrent_append(entries: int) -> int:
        monkeypatch.setattr(dispatch_log_file, "_size", size)
        log_size = size(entries)
        ring.append(ID, REPLICA_1, 8)
        return log_size

    assert _LogReader(read_log(tmp_path, ROUTER_1)).find(OTHER_ID, 5) == NOT_DISPATCHED
    monkeypatch.setattr(dispatch_log_file, "_size", size_with_concurrent_append)
    assert _LogReader(read_log(tmp_path, ROUTER_1)).find(OTHER_ID, 5) is None


def test_only_the_last_routers_logs_are_kept(tmp_path: Path) -> None:
    for n in range(MAX_ROUTER_LOGS + 3):
        DispatchLogFile(tmp_path, f"{n:032x}")
    assert len(list(tmp_path.iterdir())) == MAX_ROUTER_LOGS


def test_a_full_directory_is_an_error_at_once(tmp_path: Path) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, hard))
    try:
        with pytest.raises(OSError, match="too large"):
            DispatchLogFile(tmp_path, ROUTER_1)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert DispatchLogFile(tmp_path, ROUTER_2).find({ROUTER_1: 1}, ID, 0.0) is None
