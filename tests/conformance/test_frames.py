"""The codec on the wire: sends tests/vectors to a replica."""

from __future__ import annotations

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import zmq

from funker.protocol.messages import Error, Pong, Result
from tests.conformance.peers import Connect
from tests.conformance.replica import Replica
from tests.conformance.wire import STEP_TIMEOUT_S, Caller
from tests.vectors import VECTORS, frame

TESTS_MAIN_PROCESS = True


def replies_to(caller: Caller, frames: list[bytes]) -> list[Any]:
    """Return all messages before the reply to a final PING."""
    caller.socket.send_multipart(frames)
    caller.socket.send_multipart([b"PING", b'{"number": 4711}'])
    messages = []
    while (message := caller.next(STEP_TIMEOUT_S)) is not None:
        if isinstance(message, Pong) and message.number == 4711:
            return messages
        messages.append(message)
    raise TimeoutError("the replica has stopped responding")


@pytest.mark.parametrize("valid", [True, False], ids=["valid", "invalid"])
def test_valid_test_vectors_are_accepted_and_invalid_ones_get_a_protocol_error(
    replica: Replica, connect: Connect, valid: bool
) -> None:
    session = connect(replica).wait_for_state("idle").session
    caller = connect(replica)
    wrong = []
    # ZeroMQ can't send a message without frames.
    for vector in (v for v in VECTORS if ("message" in v) is valid and v["frames"]):
        frames = [frame(written) for written in vector["frames"]]
        messages = replies_to(caller, frames)
        refused = [m for m in messages if isinstance(m, Error) and m.code == "protocol_error"]
        # The replica never replies to an ERROR with an ERROR.
        expected = 0 if valid or frames[:1] == [b"ERROR"] else 1
        if len(refused) != expected or any(error.id is not None for error in refused):
            wrong.append((vector["name"], messages))
    assert not wrong
    assert connect(replica).wait_for_state("idle").session == session


@pytest.mark.parametrize(
    "frames", [[b""], [b"CALL"], [b"call", b"{}"], [b"\0" * 100_000] * 2, [b""] * 1000]
)
def test_an_invalid_message_gets_a_typed_error(caller: Caller, frames: list[bytes]) -> None:
    caller.wait_for_state("idle")
    (error,) = replies_to(caller, frames)
    assert isinstance(error, Error)
    assert (error.code, error.id) == ("protocol_error", None)
    assert error.message


def test_a_flood_of_pings_does_not_block_a_call(replica: Replica, connect: Connect) -> None:
    """The flood only ends after the result."""
    flooder, caller = connect(replica), connect(replica)
    flooder.wait_for_state("idle")
    has_result = threading.Event()
    ping = [b"PING", b'{"number": 0}']

    def flood() -> None:
        while not has_result.is_set():
            if flooder.socket.poll(10, zmq.POLLOUT):
                flooder.socket.send_multipart(ping)

    for _ in range(5000):
        flooder.socket.send_multipart(ping)
    with ThreadPoolExecutor(1) as thread:
        flooding = thread.submit(flood)
        try:
            outcome = caller.outcome(caller.call("echo", n=1))
        finally:
            has_result.set()
        flooding.result()
    assert isinstance(outcome, Result), outcome
    assert json.loads(outcome.body or b"") == {"n": 1}
