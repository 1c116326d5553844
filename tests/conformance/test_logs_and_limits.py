"""Logging and limits of a call."""

from __future__ import annotations

import json
import time
from typing import Any

from funker.protocol.messages import Result
from tests.conformance.peers import Connect, StartReplica
from tests.conformance.replica import Replica
from tests.conformance.wire import STEP_TIMEOUT_S, Caller


def wait_for_log_lines(replica: Replica, count: int) -> list[dict[str, Any]]:
    """Return the first lines of the log."""
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while len(lines := [line for line in replica.output().split("\n") if line]) < count:
        assert time.monotonic() < deadline, f"the log has {lines}"
        time.sleep(0.01)
    return [json.loads(line) for line in lines]


def test_each_line_of_the_log_names_its_call(replica: Replica, caller: Caller) -> None:
    call = caller.call("print", text="one\ntwo ü")
    assert isinstance(caller.outcome(call), Result)
    first, second = wait_for_log_lines(replica, 2)
    assert [first["text"], second["text"]] == ["one", "two ü"]
    assert (first["function"], first["call"]) == ("act", call.id)
    assert first["stream"] in ("stdout", "stderr")
    assert first["time"].endswith("Z")


def test_the_log_of_a_call_is_bounded(start_replica: StartReplica, connect: Connect) -> None:
    replica = start_replica(FUNKER_LOG_LIMIT="100")
    caller = connect(replica)
    call = caller.call("print", text="x" * 50_000)
    assert isinstance(caller.outcome(call), Result)
    cut, notice = wait_for_log_lines(replica, 2)
    assert cut["text"] == "x" * 100
    assert "49901 bytes" in notice["text"]
    assert notice["call"] == call.id


def test_ulimits_apply_to_the_handler_s_process(
    start_replica: StartReplica, connect: Connect
) -> None:
    caller = connect(start_replica(FUNKER_ULIMITS="nofile=200, cpu=60"))
    outcome = caller.outcome(caller.call("descriptors"))
    assert isinstance(outcome, Result), outcome
    assert outcome.body == b"200"
