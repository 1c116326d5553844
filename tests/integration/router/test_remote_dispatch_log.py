"""A router on another node fetches the previous router's dispatch log from that node's anchor."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.protocol.key_files import make_keys, router_keys
from funker.router.core.state.dispatch_log import NOT_DISPATCHED
from funker.router.failover.dispatch_log_file import DispatchLogFile
from funker.router.failover.dispatch_log_remote import RemoteLogFetcher
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S, until
from tests.warm_python import Popen

FIRST, SECOND = "1e" * 16, "2e" * 16
ID, OTHER_ID = "1d" * 16, "0d" * 16
REPLICA = b"R" + b"aa" * 16


@pytest.fixture
def port() -> int:
    return free_port()


@pytest.fixture(autouse=True)
def anchor(tmp_path: Path, port: int) -> Iterator[subprocess.Popen[bytes]]:
    """Start the anchor of the first router's node. The key files are `router` and `client`."""
    for name, text in zip(("router", "client"), make_keys(), strict=True):
        (tmp_path / name).write_text(text)
    settings = {
        "FUNKER_LISTEN": f"tcp://127.0.0.1:{port}",
        "FUNKER_HANDOUTS": str(tmp_path / "one"),
        "FUNKER_KEY_FILE": str(tmp_path / "client"),
    }
    command = [sys.executable, "-W", "error", "-m", "funker.anchor"]
    with Popen(command, env={**os.environ, **settings}) as process:
        yield process
        process.terminate()
        assert process.wait(SHORT_TIMEOUT_S) == 0


def test_a_router_reads_the_dispatch_log_of_another_node(tmp_path: Path, port: int) -> None:
    first = DispatchLogFile(tmp_path / "one", FIRST)
    first.append(ID, REPLICA, 1)
    fetcher = RemoteLogFetcher(f"127.0.0.1:{port}", router_keys(str(tmp_path / "router")))
    second = DispatchLogFile(tmp_path / "two", SECOND, fetcher)
    requested_at = time.monotonic()
    dispatch = until(lambda: second.find({FIRST: 1}, ID, requested_at))
    assert dispatch.peer == REPLICA
    assert abs(dispatch.at - requested_at) < SHORT_TIMEOUT_S
    assert second.find({FIRST: 1}, OTHER_ID, requested_at) == NOT_DISPATCHED

    first.append(OTHER_ID, REPLICA, 1)
    now = time.monotonic()
    assert second.find({FIRST: 1}, OTHER_ID, now) is None, "the fetched copy is older than this"
    assert until(lambda: second.find({FIRST: 1}, OTHER_ID, now)).peer == REPLICA


def test_an_anchor_sends_the_dispatch_log_only_to_the_router(tmp_path: Path, port: int) -> None:
    DispatchLogFile(tmp_path / "one", FIRST)
    (tmp_path / "wrong").write_text(make_keys()[0])
    wrong = RemoteLogFetcher(f"127.0.0.1:{port}", router_keys(str(tmp_path / "wrong")))
    right = RemoteLogFetcher(f"127.0.0.1:{port}", router_keys(str(tmp_path / "router")))
    deadline = time.monotonic() + SHORT_TIMEOUT_S
    while right.fetch(FIRST, 0.0) is None:
        assert wrong.fetch(FIRST, 0.0) is None
        assert time.monotonic() < deadline
        time.sleep(0.01)
    assert wrong.fetch(FIRST, 0.0) is None
