"""Peers that violate the protocol or vanish get a typed error; other callers are unaffected."""

from __future__ import annotations

import errno
import json
import secrets
import signal
import socket
import subprocess
import sys

import pytest

from funker.protocol.messages import Accept, Ack, Cancel, Error, Result
from tests.limits import without_limits
from tests.waiting import SHORT_TIMEOUT_S

ECHO = "def handle(**kwargs): return kwargs"
SLOW = """
    import os, subprocess, time
    from reporting import report

    def handle():
        report(os.getpid())
        while not os.path.exists("go"):
            time.sleep(0.01)
        return "done"
"""
CALLER = """
import funker, os
print(funker.function("echo", address=os.environ["ADDRESS"])())
"""


@pytest.fixture(scope="module")
def idle_replica(start_module_replica):
    """A replica that must stay idle until the end of the test."""
    return start_module_replica(ECHO, name="steady")


def call_header(**changes):
    header = {"id": "0" * 32, "function": "steady", **changes}
    return json.dumps(header).encode()


@pytest.mark.parametrize(
    "frames",
    [
        [b""],
        [b"CALL"],
        [b"NONSENSE", b"{}"],
        [b"call", call_header()],
        [b"CALL", b"{"],
        [b"CALL", b"[]"],
        [b"CALL", b"{}"],
        [b"CALL", b"\xff\xfe"],
        [b"CALL", b'"' + b"x" * 70_000 + b'"'],
        [b"CALL", b"[" * 60_000],
        [b"CALL", call_header(id="0")],
        [b"CALL", call_header(id=7)],
        [b"CALL", call_header(timeout_ms=-1)],
        [b"CALL", call_header(timeout_ms=1.5)],
        [b"CALL", call_header(deadline_ms=2**60)],
        [b"CALL", call_header(idempotent="yes")],
        [b"CALL", call_header(), b"{}", b"{}"],
        [b"PING", b'{"number": 1}', b"body"],
        [b"\0" * 100_000, b"\0" * 100_000],
        [b""] * 1000,
    ],
    ids=lambda frames: b" ".join(frames)[:24].decode(errors="replace"),
)
def test_malformed_messages_get_a_typed_error(idle_replica, connect_peer, frames):
    caller = connect_peer(idle_replica)
    session = caller.wait_for_state("idle").session
    caller.socket.send_multipart(frames)
    error = caller.receive()
    assert isinstance(error, Error)
    assert (error.code, error.id) == ("protocol_error", None)
    assert error.message
    assert caller.wait_for_state("idle").session == session


@pytest.mark.parametrize(
    "frames",
    [
        [b"ERROR", b"{"],
        [b"ERROR", b'{"code": "cancelled", "message": ""}'],
        [b"RESULT", b'{"id": "00000000000000000000000000000000"}', b"7"],
        [b"ACCEPT", b'{"id": "00000000000000000000000000000000"}'],
        [b"ACK", b'{"id": "00000000000000000000000000000000"}'],
        [b"CANCEL", b'{"id": "00000000000000000000000000000000"}'],
        [b"PONG", b'{"number": 3}'],
    ],
    ids=lambda frames: frames[0].decode(),
)
def test_irrelevant_messages_are_ignored(idle_replica, connect_peer, frames):
    caller = connect_peer(idle_replica)
    session = caller.wait_for_state("idle").session
    caller.socket.send_multipart(frames)
    # The reply to this follows all consequences of the earlier message.
    assert caller.wait_for_state("idle").session == session
    assert caller.receives_nothing(0)


@pytest.mark.parametrize(
    "data",
    [
        b"GET / HTTP/1.1\r\nHost: echo\r\n\r\n",
        b"\xff" + b"\0" * 8 + b"\x7f" + b"\3\1CURVE" + b"\0" * 60,
        secrets.token_bytes(100_000),
        b"\0",
        b"",
    ],
    ids=["http", "other mechanism", "noise", "one byte", "nothing"],
)
def test_clients_without_zeromq_are_disconnected(idle_replica, connect_peer, data):
    caller = connect_peer(idle_replica)
    session = caller.wait_for_state("idle").session
    with socket.create_connection(
        ("127.0.0.1", idle_replica.port), timeout=SHORT_TIMEOUT_S
    ) as sock:
        try:
            sock.sendall(data)
            sock.shutdown(socket.SHUT_WR)
            while sock.recv(65536):
                pass
        except OSError as error:  # disconnected while sending; a time-out would raise another error
            if error.errno not in (errno.ECONNRESET, errno.EPIPE, errno.ENOTCONN):
                raise
    assert caller.wait_for_state("idle").session == session


def test_a_peer_that_reads_nothing_blocks_no_other_caller(start_replica, connect_peer):
    replica = start_replica("def handle(n): return b'0' * n")
    silent = connect_peer(replica)
    silent.call(b'{"n": 16000000}')
    silent.receive(Accept)
    # The caller neither reads nor acknowledges the result, and vanishes.
    silent.close()
    assert replica.next_exit().status == 0
    assert replica(n=3) == b"000"


def signal_caller(replica, environment, reports, number):
    """Send a caller a signal during its call, and return the worker that has the call."""
    with subprocess.Popen(
        [sys.executable, "-c", CALLER],
        env={**environment, "ADDRESS": replica.address},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    ) as caller:
        worker = int(reports.wait())
        caller.send_signal(number)
    return worker


def test_the_call_of_a_killed_caller_is_cancelled(start_replica, environment, reports, is_gone):
    replica = start_replica(SLOW)
    assert is_gone(signal_caller(replica, environment, reports, signal.SIGKILL))
    assert replica.next_exit().status == 0
    (replica.directory / "go").touch()
    assert replica() == "done"


def test_an_interrupted_caller_cancels_its_call_itself(
    start_replica, environment, reports, is_gone
):
    replica = start_replica(
        SLOW, command=without_limits("funker_runtime", "funker_runtime.slot:RECONNECT_GRACE_S")
    )
    assert is_gone(signal_caller(replica, environment, reports, signal.SIGINT))


def test_a_caller_that_reconnects_in_time_gets_its_result(start_replica, connect_peer, reports):
    replica = start_replica(SLOW)
    caller = connect_peer(replica)
    call = caller.call()
    caller.receive(Accept)
    caller.close()
    again = connect_peer(replica)
    again.send(call.replace(resend=True, body=None))
    assert again.receive(Accept).id == call.id
    (replica.directory / "go").touch()
    assert again.receive(Result).body == b"done"
    again.send(Ack(id=call.id))
    assert replica.next_exit().status == 0


def test_cancel_has_no_effect_on_another_or_a_finished_call(start_replica, connect_peer):
    replica = start_replica(SLOW)
    caller = connect_peer(replica)
    call = caller.call()
    caller.receive(Accept)
    caller.send(Cancel(id=secrets.token_hex(16)))
    (replica.directory / "go").touch()
    assert caller.receive(Result).body == b"done"
    caller.send(Cancel(id=call.id))  # too late: the call has an outcome
    caller.send(call.replace(resend=True))
    assert caller.receive(Result).body == b"done"
    caller.send(Ack(id=call.id))
    assert replica.next_exit().status == 0


def test_cancel_kills_the_worker_and_returns_cancelled(
    start_replica, connect_peer, reports, is_gone
):
    replica = start_replica(SLOW)
    caller = connect_peer(replica)
    call = caller.call()
    worker = int(reports.wait())
    caller.send(Cancel(id=call.id))
    error = caller.receive(Error)
    assert (error.id, error.code) == (call.id, "cancelled")
    assert is_gone(worker)
    caller.send(Ack(id=call.id))
    assert replica.next_exit().status == 0


def test_the_replica_enforces_a_call_s_timeout_and_deadline(start_replica, connect_peer):
    replica = start_replica(SLOW)
    for fields, code in [
        ({"timeout_ms": 200, "deadline_ms": 20_000}, "function_timeout"),
        ({"timeout_ms": 20_000, "deadline_ms": 200}, "deadline_exceeded"),
        ({"timeout_ms": 0}, "function_timeout"),
    ]:
        caller = connect_peer(replica)
        call = caller.call(**fields)
        assert caller.receive(Error).code == code
        caller.send(Ack(id=call.id))
        assert replica.next_exit().status == 0


def test_a_call_that_arrives_after_its_deadline_isn_t_run(idle_replica, connect_peer):
    caller = connect_peer(idle_replica)
    session = caller.wait_for_state("idle").session
    call = caller.call(deadline_ms=0)
    error = caller.receive(Error)
    assert (error.id, error.code, error.retry_safe) == (call.id, "deadline_exceeded", True)
    assert caller.wait_for_state("idle").session == session
