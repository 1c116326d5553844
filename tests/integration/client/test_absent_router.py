"""Calls wait for a router until their deadline, unless none is expected."""

from __future__ import annotations

import asyncio
import io
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
from funker.backends.local import paths
from funker.client import jobs
from funker.client.call_encoding import request
from funker.client.transport import event_loop
from funker.client.transport import pool as shared_transports
from funker.protocol.key_permissions import FLEET, JOBS
from tests.limits import NEVER_S
from tests.waiting import result_of

DEADLINE_S = 0.6


def from_thread(call, body):
    return shared_transports.transport().begin(call, body=body)


def from_coroutine(call, body):
    return asyncio.run(event_loop.begin(call, body=body))


@pytest.fixture
def router_address(request, router, short_router_wait, tmp_path, monkeypatch):
    """Let calls find no router, in the way that the parameter names."""
    with socket.socket() as closed_port, socket.socket(socket.AF_UNIX) as agent:
        if request.param == "remote":
            closed_port.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{closed_port.getsockname()[1]}"
        else:
            name = paths.agent_socket(str(tmp_path)).rpartition("/")[2]
            if request.param != "local, stopped":
                agent.bind(str(tmp_path / name))
            if request.param == "local, running":
                agent.listen()
            if request.param == "local, before a reboot":
                os.utime(tmp_path / name, (0, 0))
            address = router.endpoint
        monkeypatch.setenv("FUNKER_ROUTER", address)
        yield


@pytest.mark.parametrize("begin", [from_thread, from_coroutine])
@pytest.mark.parametrize(
    ("router_address", "function", "upload"),
    [
        ("remote", JOBS, False),
        ("remote", "work", False),
        ("remote", "work", True),
        ("local, running", "work", False),
        ("local, crashed", "work", False),
    ],
    indirect=["router_address"],
)
def test_a_call_waits_for_a_router_until_its_deadline(router_address, function, upload, begin):
    call = request(function, b"", deadline=DEADLINE_S).replace(upload=upload)
    started = time.monotonic()
    outcome = begin(call, [b"data"] if upload else None)
    assert time.monotonic() - started > DEADLINE_S - 0.05
    assert (outcome.code, outcome.retry_safe) == ("router_unavailable", True)


@pytest.mark.parametrize("begin", [from_thread, from_coroutine])
@pytest.mark.parametrize(
    ("router_address", "function"),
    [
        ("local, stopped", "work"),
        ("local, stopped", JOBS),
        ("local, before a reboot", JOBS),
        ("remote", FLEET),
    ],
    indirect=["router_address"],
)
def test_a_stopped_controller_and_a_deploy_to_a_wrong_address_fail_early(
    router_address, function, begin
):
    outcome = result_of(lambda: begin(request(function, b"", deadline=NEVER_S), None))
    assert outcome.code == "router_unavailable"


@pytest.mark.parametrize("router_address", ["remote"], indirect=True)
def test_the_timeout_for_a_result_limits_the_wait_for_a_router(router_address, monkeypatch):
    monkeypatch.setattr(jobs, "TIMEOUT_GRACE_S", 0.1)
    with pytest.raises(funker.RouterUnavailable):
        result_of(lambda: funker.Job("any").result(timeout=0.1), within=jobs.REQUEST_TIMEOUT_S / 2)


def test_an_upload_that_waited_for_the_next_router_is_complete(
    start_replicas, router, short_router_wait, monkeypatch
):
    monkeypatch.setenv("FUNKER_MAX_BODY", "1000")
    router.start()
    router.stop()
    with ThreadPoolExecutor(1) as thread:
        future = thread.submit(funker.function("work", deadline=30), io.BytesIO(b"x" * 5000))
        with pytest.raises(TimeoutError):
            future.result(timeout=1)
        router.start()
        start_replicas(code="def handle(body): return len(body)")
        assert future.result() == 5000
