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

FINE = "def handle(**kwargs): return kwargs"
SLOW = """
    import os, subprocess, time
    from news import tell

    def handle():
        tell(os.getpid())
        while not os.path.exists("go"):
            time.sleep(0.01)
        return "done"
"""
CALLER = """
import funker, os
print(funker.function("echo", address=os.environ["ADDRESS"])())
"""


@pytest.fixture(scope="module")
def steady(serve_all):
    """A replica that must stay idle until the end of the test."""
    return serve_all(FINE, name="steady")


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
def test_malformed_messages_are_answered_with_a_typed_error(steady, peer, frames):
    caller = peer(steady)
    session = caller.state("idle").session
    caller.socket.send_multipart(frames)
    error = caller.receive()
    assert isinstance(error, Error)
    assert (error.code, error.id) == ("protocol_error", None)
    assert error.message
    assert caller.state("idle").session == session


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
def test_messages_without_a_meaning_here_change_nothing(steady, peer, frames):
    caller = peer(steady)
    session = caller.state("idle").session
    caller.socket.send_multipart(frames)
    # The answer to this follows all consequences of the earlier message.
    assert caller.state("idle").session == session
    assert caller.quiet(0)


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
def test_clients_without_zeromq_are_disconnected(steady, peer, data):
    caller = peer(steady)
    session = caller.state("idle").session
    with socket.create_connection(("127.0.0.1", steady.port), timeout=SHORT_TIMEOUT_S) as sock:
        try:
            sock.sendall(data)
            sock.shutdown(socket.SHUT_WR)
            while sock.recv(65536):
                pass
        except OSError as error:  # disconnected while sending; a time-out would raise another error
            if error.errno not in (errno.ECONNRESET, errno.EPIPE, errno.ENOTCONN):
                raise
    assert caller.state("idle").session == session


def test_a_peer_that_reads_nothing_holds_nobody_up(serve, peer):
    served = serve("def handle(n): return b'0' * n")
    silent = peer(served)
    silent.call(b'{"n": 16000000}')
    silent.receive(Accept)
    # The caller neither reads nor acknowledges the answer, and vanishes.
    silent.close()
    assert served.next_exit().status == 0
    assert served(n=3) == b"000"


def signal_caller(served, environment, news, number):
    """Send a caller a signal during its call, and return the worker that has the call."""
    with subprocess.Popen(
        [sys.executable, "-c", CALLER],
        env={**environment, "ADDRESS": served.address},
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    ) as caller:
        worker = int(news.wait())
        caller.send_signal(number)
    return worker


def test_the_call_of_a_killed_caller_is_cancelled(serve, environment, news, is_gone):
    served = serve(SLOW)
    assert is_gone(signal_caller(served, environment, news, signal.SIGKILL))
    assert served.next_exit().status == 0
    (served.directory / "go").touch()
    assert served() == "done"


def test_an_interrupted_caller_cancels_its_call_itself(serve, environment, news, is_gone):
    served = serve(
        SLOW, command=without_limits("funker_runtime", "funker_runtime.slot:RECONNECT_GRACE_S")
    )
    assert is_gone(signal_caller(served, environment, news, signal.SIGINT))


def test_a_caller_that_comes_back_in_time_gets_its_answer(serve, peer, news):
    served = serve(SLOW)
    caller = peer(served)
    call = caller.call()
    caller.receive(Accept)
    caller.close()
    again = peer(served)
    again.send(call.replace(resend=True, body=None))
    assert again.receive(Accept).id == call.id
    (served.directory / "go").touch()
    assert again.receive(Result).body == b"done"
    again.send(Ack(id=call.id))
    assert served.next_exit().status == 0


def test_cancel_of_another_call_is_nothing_to_this_one(serve, peer):
    served = serve(SLOW)
    caller = peer(served)
    call = caller.call()
    caller.receive(Accept)
    caller.send(Cancel(id=secrets.token_hex(16)))
    (served.directory / "go").touch()
    assert caller.receive(Result).body == b"done"
    caller.send(Cancel(id=call.id))  # too late: the call has an outcome
    caller.send(call.replace(resend=True))
    assert caller.receive(Result).body == b"done"
    caller.send(Ack(id=call.id))
    assert served.next_exit().status == 0


def test_cancel_kills_the_worker_and_says_so(serve, peer, news, is_gone):
    served = serve(SLOW)
    caller = peer(served)
    call = caller.call()
    worker = int(news.wait())
    caller.send(Cancel(id=call.id))
    error = caller.receive(Error)
    assert (error.id, error.code) == (call.id, "cancelled")
    assert is_gone(worker)
    caller.send(Ack(id=call.id))
    assert served.next_exit().status == 0


def test_the_time_out_and_the_deadline_in_a_call_are_the_replica_s_to_watch(serve, peer):
    served = serve(SLOW)
    for fields, code in [
        ({"timeout_ms": 200, "deadline_ms": 20_000}, "function_timeout"),
        ({"timeout_ms": 20_000, "deadline_ms": 200}, "deadline_exceeded"),
        ({"timeout_ms": 0}, "function_timeout"),
    ]:
        caller = peer(served)
        call = caller.call(**fields)
        assert caller.receive(Error).code == code
        caller.send(Ack(id=call.id))
        assert served.next_exit().status == 0


def test_a_call_that_arrives_after_its_deadline_isn_t_run(steady, peer):
    caller = peer(steady)
    session = caller.state("idle").session
    call = caller.call(deadline_ms=0)
    error = caller.receive(Error)
    assert (error.id, error.code, error.retry_safe) == (call.id, "deadline_exceeded", True)
    assert caller.state("idle").session == session
