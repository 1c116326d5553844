"""The relay process, tested over pipes."""

from __future__ import annotations

import os
import secrets
import select
import subprocess
import sys
import time

import pytest

from funker.protocol.messages import (
    BYTES,
    Accept,
    Call,
    Cancel,
    Error,
    Ping,
    Pong,
    Result,
    decode,
    encode,
)
from funker.rpc.relay import Unpacker, pack
from tests.limits import NEVER_S
from tests.waiting import result_of
from tests.warm_python import Popen

#: The relay, with the addresses in its arguments instead of the network's DNS.
RELAY = """
import sys
from funker.client.transport import direct
from funker.rpc import relay

known = dict(argument.split("=") for argument in sys.argv[1:])
direct._addresses = lambda name: (known[name],) if name in known else ()
relay.Relay(0, 1).run()
"""
ECHO = """
    import os, time
    from reporting import report

    def handle(value=None, wait=False):
        report(os.getpid())
        while wait:
            time.sleep(1)
        return value
"""


class Relay:
    """A relay's process, and its client."""

    def __init__(self, process):
        self.process = process
        self._unpacker = Unpacker()
        self._messages = []

    def send(self, message):
        self.write(pack(encode(message)))

    def write(self, data):
        self.process.stdin.write(data)
        self.process.stdin.flush()

    def call(self, function, body=b"{}", **fields):
        fields = {"id": secrets.token_hex(16), "deadline_ms": 30_000, **fields}
        call = Call(function=function, body=body, **fields)
        self.send(call)
        return call

    def receive(self):
        deadline = time.monotonic() + 30
        while not self._messages:
            ready, _, _ = select.select([self.process.stdout], [], [], deadline - time.monotonic())
            assert ready, "the relay doesn't respond"
            data = os.read(self.process.stdout.fileno(), 1 << 20)
            assert data, "the relay has ended"
            self._messages += [decode(frames) for frames in self._unpacker.feed(data)]
        return self._messages.pop(0)

    def end(self):
        """End the input, and read the rest. Returns the exit status."""
        self.process.stdin.close()
        rest = self.process.stdout.read()
        self._messages += [decode(frames) for frames in self._unpacker.feed(rest)]
        return self.process.wait(30)


@pytest.fixture
def start_relay(environment):
    """Start a relay that can call some functions: start_relay(replica, …)."""
    started = []

    def start(*functions, command=(sys.executable, "-c", RELAY)):
        process = Popen(
            [*command, *(f"{replica.name}={replica.address}" for replica in functions)],
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        started.append(process)
        return Relay(process)

    yield start
    for process in started:
        process.kill()
        process.wait()
        for stream in (process.stdin, process.stdout, process.stderr):
            stream.close()


def test_the_relay_runs_as_a_module_and_exits_at_the_end_of_its_input(start_relay):
    relay = start_relay(command=(sys.executable, "-m", "funker.rpc.relay"))
    relay.send(Ping(number=5, function="localhost"))
    pong = relay.receive()
    assert (pong.number, pong.state, pong.function) == (5, "absent", "localhost")
    assert relay.end() == 0
    assert relay.process.stderr.read() == b""


def test_concurrent_calls_cross_the_relay_unchanged(start_relay, start_replica):
    echo, other = start_replica(ECHO), start_replica(ECHO, name="other")
    relay = start_relay(echo, other)
    calls = [relay.call(name, b'{"value": %d}' % n) for n, name in enumerate(["echo", "other"] * 3)]
    bodies = {}
    for _ in calls:
        outcome = relay.receive()
        assert isinstance(outcome, Result)
        bodies[outcome.id] = outcome.body
    assert [bodies[call.id] for call in calls] == [b"0", b"1", b"2", b"3", b"4", b"5"]
    assert relay.end() == 0
    assert relay.process.stderr.read() == b""


def test_large_bodies_cross_the_relay_in_both_directions(start_relay, start_replica):
    replica = start_replica("def handle(body): return body")
    relay = start_relay(replica)
    body = secrets.token_bytes(1 << 20) * 16
    call = relay.call("echo", body, content_type=BYTES)
    outcome = relay.receive()
    assert (outcome.id, outcome.content_type) == (call.id, BYTES)
    assert outcome.body == body
    assert relay.end() == 0


def test_failures_arrive_as_errors_by_id(start_relay, start_replica):
    replica = start_replica("def handle(n): return 1 / n", FUNKER_MAX_BODY="1000")
    relay = start_relay(replica)
    for function, body, deadline, code in [
        ("echo", b'{"n": 0}', 30_000, "function_error"),
        ("nobody", b"{}", 300, "function_not_found"),
        ("echo", b" " * 1001, 30_000, "payload_too_large"),
        ("echo", b'{"n": 2}', 30_000, None),
    ]:
        call = relay.call(function, body, deadline_ms=deadline)
        outcome = relay.receive()
        assert outcome.id == call.id
        assert getattr(outcome, "code", None) == code
    assert outcome.body == b"0.5"
    assert relay.end() == 0


def test_a_call_without_a_deadline_has_an_outcome(start_relay, start_replica):
    relay = start_relay(start_replica(ECHO))
    call = relay.call("echo", b'{"value": 3}', deadline_ms=None)
    assert relay.receive().id == call.id
    assert relay.end() == 0


def test_cancel_stops_one_call_and_no_other(start_relay, start_replica, reports, is_gone):
    echo, other = start_replica(ECHO), start_replica(ECHO, name="other")
    relay = start_relay(echo, other)
    first = relay.call("echo", b'{"wait": true}')
    worker = int(reports.wait())
    second = relay.call("other", b'{"value": "kept"}')
    relay.send(Cancel(id=secrets.token_hex(16)))
    assert relay.receive().id == second.id
    relay.send(Cancel(id=first.id))
    cancelled = relay.receive()
    assert (cancelled.id, cancelled.code) == (first.id, "cancelled")
    assert is_gone(worker)
    relay.send(Cancel(id=first.id))  # the call has ended
    assert relay.end() == 0


def test_ping_returns_the_state_of_a_function(start_relay, start_replica, connect_peer, reports):
    echo, broken = start_replica(ECHO), start_replica("raise OSError('no database')", name="broken")
    connect_peer(echo).wait_for_state("idle")
    connect_peer(broken).wait_for_state("failed")
    relay = start_relay(echo, broken)
    for number, (name, state) in enumerate(
        [("echo", "idle"), ("broken", "failed"), ("nobody", "absent")]
    ):
        relay.send(Ping(number=number, function=name))
        pong = relay.receive()
        assert isinstance(pong, Pong)
        assert (pong.number, pong.function, pong.state) == (number, name, state)
        assert ("no database" in pong.message) == (name == "broken")
    call = relay.call("echo", b'{"wait": true}')
    reports.wait()
    relay.send(Ping(number=9, function="echo"))
    assert relay.receive().state == "busy"
    relay.send(Cancel(id=call.id))
    assert relay.receive().id == call.id
    assert relay.end() == 0


@pytest.mark.parametrize("reading", [True, False])
def test_the_end_of_input_cancels_open_calls(start_relay, start_replica, reports, is_gone, reading):
    relay = start_relay(start_replica(ECHO, FUNKER_TIMEOUT=f"{NEVER_S}s"))
    running = relay.call("echo", b'{"wait": true}', deadline_ms=NEVER_S * 1000)
    worker = int(reports.wait())
    waiting = relay.call("echo", b'{"value": 1}', deadline_ms=NEVER_S * 1000)
    if reading:
        assert result_of(relay.end) == 0
        outcomes = [relay.receive() for _ in range(2)]
        assert {outcome.id for outcome in outcomes} == {running.id, waiting.id}
        assert {outcome.code for outcome in outcomes} == {"cancelled"}
    else:
        relay.process.stdout.close()
        relay.process.stdin.close()
        assert relay.process.wait(30) == 0
    assert is_gone(worker)
    assert relay.process.stderr.read() == b""


@pytest.mark.parametrize(
    "data",
    [
        b"\xff" * 64,
        pack([b"a"] * 9)[:64],
        pack([b"NONSENSE", b"{}"]),
        pack([b"CALL", b"{}"]),
        pack([b""]),
        pack(encode(Accept(id="0" * 32))),
        b"GET / HTTP/1.1\r\n\r\n",
    ],
    ids=["noise", "many frames", "kind", "header", "nothing", "accept", "http"],
)
def test_unreadable_input_ends_the_relay_and_its_open_calls(
    start_relay, start_replica, reports, is_gone, data
):
    relay = start_relay(start_replica(ECHO))
    call = relay.call("echo", b'{"wait": true}')
    worker = int(reports.wait())
    relay.write(data)
    cancelled = relay.receive()
    assert isinstance(cancelled, Error)
    assert (cancelled.id, cancelled.code) == (call.id, "cancelled")
    assert relay.process.wait(30) == 1
    assert is_gone(worker)
    assert b"ProtocolError" in relay.process.stderr.read()


def test_a_killed_relay_s_calls_are_cancelled(start_relay, start_replica, reports, is_gone):
    replica = start_replica(ECHO)
    relay = start_relay(replica)
    relay.call("echo", b'{"wait": true}')
    worker = int(reports.wait())
    relay.process.kill()
    assert is_gone(worker)
    assert replica.next_exit().status == 0
