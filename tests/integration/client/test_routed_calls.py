"""Callers with a real router, without one, and with replicas for direct calls."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import json
import os
import secrets
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import zmq

import funker
from funker.client.transport import pool as shared_transports
from funker.client.transport import router_session
from funker.client.transport.pool import open_transport
from funker.client.transport.threaded import Routed
from funker.protocol.connection import MAX_ABORTED_HANDSHAKES
from funker.protocol.key_files import make_keys, parse
from funker.protocol.messages import (
    Call,
    Cancel,
    Error,
    Ping,
    Pong,
    Query,
    Reply,
    Result,
    decode,
    encode,
)
from funker.rpc.relay import Unpacker, pack
from tests.integration.client.conftest import set_router_wait
from tests.limits import NEVER_S
from tests.waiting import SHORT_TIMEOUT_S, result_of, until
from tests.warm_python import Popen

#: A program whose names are found without a DNS server: `NAME=HOST:PORT` arguments.
STATIC_ADDRESSES = """
import sys
from funker.client.transport import direct
known = dict(argument.split("=") for argument in sys.argv[1:])
direct._addresses = lambda name: (known[name],) if name in known else ()
"""


def status():
    transport = shared_transports.transport()
    assert isinstance(transport, Routed)
    return transport.query("status")["functions"]


def wait_for_status(function, **expected):
    """Wait for this status of a function."""
    deadline, current = time.monotonic() + SHORT_TIMEOUT_S, {}
    while time.monotonic() < deadline:
        with contextlib.suppress(funker.RouterUnavailable):  # the client is still connecting
            current = status().get(function, {})
        if {key: current.get(key) for key in expected} == expected:
            return
        time.sleep(0.01)
    raise TimeoutError(f"{current}, not {expected}")


def worker_of(reports, n):
    """Return the process that runs this call, from the next report."""
    started, number, pid = reports.wait().split()
    assert (started, number) == ("started", str(n))
    return int(pid)


def calls_run(replica):
    return sorted(int(line) for line in (replica.directory.parent / "ledger").read_text().split())


# Through the router


def test_calls_and_queries_go_to_the_router_in_the_key_file(start_replicas, router):
    router.start()
    (replica,) = start_replicas()
    assert [funker.call("work", n=n) for n in range(3)] == [0, 1, 2]
    assert calls_run(replica) == [0, 1, 2]
    transport = shared_transports.transport()
    assert transport.query("status")["functions"]["work"]["calls"] == 3
    (last,) = transport.query("calls", function="work", limit=1)
    assert transport.query("call", id=last["id"]) == last


def test_a_running_call_is_not_repeated_when_its_router_dies(start_replicas, router, reports):
    router.start()
    (replica,) = start_replicas()
    wait_for_status("work", free=1)  # the start of the replica must not use up the deadline
    with ThreadPoolExecutor() as threads:
        calling = threads.submit(funker.function("work", deadline=4), n=1, wait=True)
        worker_of(reports, 1)
        router.stop()
        with pytest.raises(funker.RouterUnavailable, match="had the call") as caught:
            calling.result(SHORT_TIMEOUT_S)
    assert not caught.value.retry_safe
    assert calls_run(replica) == [1]


@pytest.mark.usefixtures("short_router_wait")
def test_a_query_without_a_router_fails_after_the_router_wait(router, monkeypatch):
    monkeypatch.setattr(router_session, "QUERY_TIMEOUT_S", NEVER_S)
    transport = open_transport(os.environ)
    with pytest.raises(funker.RouterUnavailable, match="no router at"):
        result_of(lambda: transport.query("status"))
    transport.close()


# Keys


@pytest.mark.parametrize(
    ("case", "message"),
    [
        ("unknown client", "it doesn't know the key"),
        # The second, if the router notices first each time.
        ("no key", "one side has keys and the other has none|breaks off the handshake"),
        ("another router", "breaks off the handshake"),
    ],
)
def test_a_wrong_key_is_an_error_soon(start_replicas, router, tmp_path, monkeypatch, case, message):
    router.start()
    start_replicas()
    wait_for_status("work", free=1)
    right = dict(line.split("=", 1) for line in router.client_file.read_text().split())
    wrong = dict(line.split("=", 1) for line in make_keys()[1].split())
    if case == "unknown client":
        wrong["ROUTER_PUBLIC"] = right["ROUTER_PUBLIC"]
    elif case == "another router":
        wrong = {**right, "ROUTER_PUBLIC": wrong["ROUTER_PUBLIC"]}
    file = tmp_path / "wrong"
    if case != "no key":
        file.write_text("".join(f"{name}={value}\n" for name, value in wrong.items()))
    monkeypatch.setenv("FUNKER_KEY_FILE", str(file))
    monkeypatch.setenv("FUNKER_ROUTER", router.endpoint)
    set_router_wait(monkeypatch, 1)
    transport = shared_transports.transport()
    for _ in range(2):
        with pytest.raises(funker.Unauthorized, match=message) as caught:
            result_of(lambda: funker.function("work", deadline=NEVER_S)(n=1))
        assert caught.value.retry_safe
        assert "funker-client-key" in caught.value.hint
        with pytest.raises(funker.Unauthorized, match=message):
            transport.query("status")


def test_a_refused_caller_can_call_once_the_router_knows_its_key(start_replicas, router, tmp_path):
    known = (tmp_path / "router-key").read_text()
    (own, _), (_, other) = (text.split("CLIENT_PUBLIC=") for text in (known, make_keys()[0]))
    (tmp_path / "router-key").write_text(f"{own}CLIENT_PUBLIC={other}")
    router.start()
    with pytest.raises(funker.Unauthorized):
        funker.call("work", n=1)
    router.stop()
    (tmp_path / "router-key").write_text(known)
    router.start()
    start_replicas()
    wait_for_status("work", free=1)
    assert funker.call("work", n=1) == 1


def test_a_new_key_file_is_used_without_a_new_process(start_replicas, router, tmp_path):
    router.start()
    right = router.client_file.read_text()
    router.client_file.write_text("ROUTER_PUBLIC=x\n")
    with pytest.raises(funker.Unauthorized, match="is not a key file: it lacks ROUTER_PUBLIC"):
        funker.call("work", n=1)
    router.client_file.write_text(right)
    start_replicas()
    assert funker.call("work", n=1) == 1


@pytest.mark.parametrize(
    ("case", "message"),
    [("unknown", "it doesn't know the key"), ("another router", "breaks off the handshake")],
)
def test_a_replica_with_a_wrong_key_reports_it_and_takes_no_direct_calls(
    start_replicas, router, tmp_path, reports, case, message
):
    router.start()
    other = tmp_path / "other"
    right = dict(line.split("=", 1) for line in router.client_file.read_text().split())
    wrong = {**dict(line.split("=", 1) for line in make_keys()[1].split()), **right}
    wrong["ROUTER_ADDRESS"] = router.endpoint
    if case == "another router":
        wrong["ROUTER_PUBLIC"] = zmq.curve_keypair()[0].decode()
    else:
        client_pair = zmq.curve_keypair()
        wrong["CLIENT_PUBLIC"], wrong["CLIENT_SECRET"] = (key.decode() for key in client_pair)
    other.write_text("".join(f"{name}={value}\n" for name, value in wrong.items()))
    (replica,) = start_replicas(FUNKER_KEY_FILE=str(other))
    until(lambda: "refuses this replica" in replica.stderr(), "the refusal")
    assert message in replica.stderr()
    with pytest.raises(funker.Unauthorized):
        replica(n=1)
    assert replica.stderr().count("refuses this replica") <= 2  # once for each process


def test_clients_rarely_retry_a_router_with_another_key(router, monkeypatch):
    router.start()
    fields = dict(line.split("=", 1) for line in router.client_file.read_text().split())
    fields["ROUTER_PUBLIC"] = parse(make_keys()[1])["ROUTER_PUBLIC"]
    router.client_file.write_text("".join(f"{name}={value}\n" for name, value in fields.items()))
    transport = open_transport(os.environ)
    connection = transport._session.connection
    until(lambda: connection.aborted_handshakes >= MAX_ABORTED_HANDSHAKES, "the first attempts")
    started, before = time.monotonic(), connection.aborted_handshakes
    time.sleep(1.5)
    attempts = connection.aborted_handshakes - before
    assert attempts <= 2 * (time.monotonic() - started), "at most two a second"
    transport.close()


def test_a_replica_with_an_invalid_key_file_reports_it_to_callers(start_replicas, router, tmp_path):
    (tmp_path / "broken").write_text("no key\n")
    (replica,) = start_replicas(FUNKER_KEY_FILE=str(tmp_path / "broken"))
    with pytest.raises(funker.InitFailed, match="broken is not a key file"):
        replica(n=1)


@pytest.mark.parametrize("endpoint", ["ftp://host", "ipc:///" + "x" * 200, "tcp://host"])
def test_an_invalid_endpoint_is_an_error(router, monkeypatch, endpoint):
    monkeypatch.setenv("FUNKER_ROUTER", endpoint)
    with pytest.raises(funker.FunkerError, match="isn't the address of a router"):
        funker.call("work")


# Ends


@pytest.fixture(params=["router", "direct"])
def key_file(request, router, monkeypatch):
    """The key file of callers and replicas while a router runs, and then none."""
    file = str(router.client_file) if request.param == "router" else ""
    monkeypatch.setenv("FUNKER_KEY_FILE", file)
    if file:
        router.start()
    return file


def test_cancelling_a_coroutine_and_closing_a_map_cancel_their_calls(
    start_replicas, reports, is_gone, key_file
):
    start_replicas(2, FUNKER_KEY_FILE=key_file)
    work = funker.function("work", deadline=60)

    async def cancelled():
        calling = asyncio.create_task(work.aio(n=1, wait=True))
        worker = await asyncio.to_thread(worker_of, reports, 1)
        calling.cancel()
        with pytest.raises(asyncio.CancelledError):
            await calling
        return worker

    assert is_gone(asyncio.run(cancelled()))
    results = work.map([{"n": 2}, {"n": 3, "wait": True}], concurrency=2)
    assert next(results) == 2
    worker = {started: int(pid) for _, started, pid in (reports.wait().split() for _ in "23")}["3"]
    results.close()
    assert is_gone(worker)
    assert work(n=4) == 4


CALLER = """
import os, sys, threading
import funker

work = funker.function("work", deadline=60)
"""


@pytest.fixture
def start_program(key_file, environment):
    """Run Python code that can call some functions: start_program(code, replica, …)."""
    started = []

    def start(code, *functions):
        process = Popen(
            [sys.executable, "-W", "error", "-c", STATIC_ADDRESSES + CALLER + code]
            + [f"{replica.name}={replica.address}" for replica in functions],
            env={**environment, "FUNKER_KEY_FILE": key_file},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        started.append(process)
        return process

    yield start
    for process in started:
        process.kill()
        process.communicate()


def test_ctrl_c_stops_the_call(start_replicas, reports, is_gone, start_program, key_file):
    (replica,) = start_replicas(FUNKER_KEY_FILE=key_file)
    process = start_program("work(n=1, wait=True)", replica)
    worker = worker_of(reports, 1)
    process.send_signal(signal.SIGINT)
    assert b"KeyboardInterrupt" in process.communicate(timeout=SHORT_TIMEOUT_S)[1]
    assert is_gone(worker)


FORKING = """
import warnings
warnings.filterwarnings("ignore", "This process .* is multi-threaded")  # that is the point

def calls(numbers):
    for n in numbers:
        assert work(n=n) == n

calls([0])
threads = [threading.Thread(target=calls, args=([10 * t + 1, 10 * t + 2],)) for t in range(6)]
for thread in threads:
    thread.start()
children = []
for c in range(3):
    if (pid := os.fork()) == 0:
        calls([100 + 10 * c, 101 + 10 * c])
        sys.exit(0)
    children.append(pid)
for thread in threads:
    thread.join()
print([os.waitpid(pid, 0)[1] for pid in children])
calls([200])
"""


def test_a_forked_program_can_call_in_both_processes(start_replicas, start_program, key_file):
    (replica, *_) = start_replicas(3 if key_file else 1, FUNKER_KEY_FILE=key_file)
    out, err = start_program(FORKING, replica).communicate(timeout=60)
    assert (out, err) == (b"[0, 0, 0]\n", b"")
    numbers = [0, 200] + [10 * t + i for t in range(6) for i in (1, 2)]
    numbers += [100 + 10 * c + i for c in range(3) for i in (0, 1)]
    assert calls_run(replica) == sorted(numbers)


def test_a_connection_that_fails_permanently_ends_its_calls(router, monkeypatch):
    routed = open_transport(os.environ)
    failing = zmq.ZMQError(errno.EMFILE)

    def no_more_sockets():
        raise failing

    monkeypatch.setattr(routed._session.connection, "_dial", no_more_sockets)
    monkeypatch.setattr(routed._session._session, "_wait", 60.0)
    call = Call(id=secrets.token_hex(16), function="work", deadline_ms=60_000)
    outcome = routed.run(call)  # no router responds, so the client reconnects after a while
    assert "failed: Too many open files" in outcome.message
    later = routed.run(call.replace(id=secrets.token_hex(16)))
    assert (later.code, later.retry_safe) == ("router_unavailable", True)
    routed.close()


# The relay


class Relay:
    def __init__(self, environment, *functions):
        code = STATIC_ADDRESSES + "from funker.rpc import relay\nrelay.Relay(0, 1).run()"
        self.process = Popen(
            [sys.executable, "-W", "error", "-c", code]
            + [f"{replica.name}={replica.address}" for replica in functions],
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        self._unpacker = Unpacker()
        self._messages = []

    def exchange(self, message):
        """Send a message, and return the next one."""
        self.process.stdin.write(pack(encode(message)))
        self.process.stdin.flush()
        return self.receive()

    def receive(self):
        while not self._messages:
            data = os.read(self.process.stdout.fileno(), 1 << 20)
            assert data, self.process.stderr.read()
            self._messages += [decode(frames) for frames in self._unpacker.feed(data)]
        return self._messages.pop(0)

    def end(self):
        rest, err = self.process.communicate(timeout=SHORT_TIMEOUT_S)
        assert not rest
        return self.process.returncode, err


@pytest.fixture
def start_relay(router, environment):
    started = []

    def start(*functions, **variables):
        variables = {"FUNKER_KEY_FILE": str(router.client_file), **variables}
        started.append(Relay({**environment, **variables}, *functions))
        return started[-1]

    yield start
    for relay in started:
        relay.process.kill()
        relay.process.communicate()


def new_call(**fields):
    return Call(
        **{"id": secrets.token_hex(16), "function": "work", "deadline_ms": 30_000, "body": b"{}"}
        | fields
    )


def test_a_relay_carries_calls_cancellations_and_queries_to_the_router(
    start_replicas, router, reports, start_relay
):
    router.start()
    start_replicas()
    relay = start_relay()
    result = relay.exchange(new_call(body=b'{"n": 5}'))
    assert isinstance(result, Result)
    assert result.body == b"5"
    reply = relay.exchange(Query(number=77, what="status"))
    assert (reply.number, reply.error) == (77, "")
    assert json.loads(reply.body)["functions"]["work"]["calls"] == 1
    worker_of(reports, 5)
    call = new_call(body=b'{"n": 6, "wait": true}')
    relay.process.stdin.write(pack(encode(call)))
    relay.process.stdin.flush()
    worker_of(reports, 6)
    cancelled = relay.exchange(Cancel(id=call.id))
    assert (cancelled.id, cancelled.code) == (call.id, "cancelled")
    assert relay.end() == (0, b"")


def test_a_relay_probes_replicas_without_a_router(
    start_replicas, router, start_relay, connect_peer
):
    (replica,) = start_replicas()
    connect_peer(replica).wait_for_state("idle")
    relay = start_relay(replica)
    pong = relay.exchange(Ping(number=3, function="work"))
    assert isinstance(pong, Pong)
    assert (pong.number, pong.state) == (3, "idle")
    reply = relay.exchange(Query(number=4, what="status"))
    assert isinstance(reply, Reply)
    assert (reply.number, reply.body) == (4, None)
    assert "no router at ipc://" in reply.error
    assert relay.end() == (0, b"")


def test_a_pending_long_poll_does_not_delay_the_relay_s_exit(start_relay, router):
    router.start()
    relay = start_relay()
    query = Query(number=1, what="calls", wait_ms=60_000)
    reply = relay.exchange(query)
    assert (reply.number, reply.body) == (1, b"[]")
    relay.process.stdin.write(pack(encode(query.replace(number=2, seen=reply.version))))
    _, err = relay.process.communicate(timeout=SHORT_TIMEOUT_S)
    assert (relay.process.returncode, err) == (0, b"")


def test_a_relay_without_a_key_calls_directly_and_knows_no_router(
    start_replicas, start_relay, tmp_path
):
    (replica,) = start_replicas(FUNKER_KEY_FILE="")
    relay = start_relay(replica, FUNKER_KEY_FILE=str(tmp_path / "none"))
    assert relay.exchange(new_call(body=b'{"n": 5}')).body == b"5"
    reply = relay.exchange(Query(number=4, what="status"))
    assert "no router is known" in reply.error
    assert relay.end() == (0, b"")


@pytest.mark.parametrize(
    ("variables", "code", "message"),
    [
        ({"FUNKER_KEY_FILE": "/dev/null"}, "unauthorized", "is not a key file"),
        ({"FUNKER_ROUTER": "host:"}, "router_unavailable", "FUNKER_ROUTER: expected HOST:PORT"),
    ],
)
def test_a_relay_with_an_invalid_setting_reports_it_for_each_call(
    start_relay, variables, code, message
):
    relay = start_relay(**variables)
    for _ in range(2):
        call = new_call()
        error = relay.exchange(call)
        assert isinstance(error, Error)
        assert (error.id, error.code, error.retry_safe) == (call.id, code, True)
        assert message in error.message
    assert message in relay.exchange(Query(number=1, what="status")).error
    assert relay.end() == (0, b"")
