"""The readiness probe, against real sockets."""

import asyncio
import socket

import pytest

from funker.gateway.adopted.prober import probe
from funker.protocol.upstreams import HealthCheck, ProbeTarget, Upstream
from tests.ports import free_port

TARGET = ProbeTarget("wiki", "t1", "127.0.0.1", is_running=True)


def probe_server(response, target=TARGET, **settings):
    """Return the probe's result, and the requests that the server got."""
    requests = []

    async def handle(reader, writer):
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(response(requests[-1]) if callable(response) else response)
        writer.close()

    async def run():
        async with await asyncio.start_server(handle, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            failure = await probe(target, Upstream(port=port, **settings), 5)
            return failure.problem if failure else ""

    return asyncio.run(run()), requests


@pytest.mark.parametrize(
    ("probe_path", "status", "is_ready"),
    [("", 404, True), ("", 500, True), ("", 502, False), ("/up", 302, True), ("/up", 404, False)],
)
def test_the_status_decides(probe_path, status, is_ready):
    problem, _ = probe_server(b"HTTP/1.1 %d X\r\n\r\n" % status, probe_path=probe_path)
    assert problem == ("" if is_ready else f"{probe_path or '/_/health'} returns status {status}")


@pytest.mark.parametrize("response", [b"", b"SSH-2.0\r\n", b"x" * 100_000])
def test_a_server_of_another_protocol_is_not_ready(response):
    assert "no HTTP/1.1 response" in probe_server(response)[0]


@pytest.mark.parametrize(("probe_path", "host"), [("/up", b"wiki.example"), ("other/up", b"other")])
def test_the_probe_has_the_service_s_host_name(probe_path, host):
    _, (request,) = probe_server(b"", probe_path=probe_path, probe_host="wiki.example")
    assert request.startswith(b"GET /up HTTP/1.1\r\nhost: %b\r\n" % host)


def test_a_closed_port_is_named():
    failure = asyncio.run(probe(TARGET, Upstream(port=free_port()), 5))
    assert "nothing listens" in failure.problem
    assert not failure.is_unreachable


def test_a_task_whose_connection_times_out_is_unreachable():
    with socket.create_server(("127.0.0.1", 0), backlog=0) as server:
        address = server.getsockname()
        with socket.create_connection(address):  # fills the backlog, so the next SYN is dropped
            assert asyncio.run(probe(TARGET, Upstream(port=address[1]), 0.1)).is_unreachable


def test_an_outdated_address_that_dns_does_not_list_gets_no_request():
    problem, requests = probe_server(b"HTTP/1.1 200 OK\r\n\r\n", TARGET._replace(is_stale=True))
    assert problem
    assert requests == []


@pytest.mark.parametrize(
    ("expected", "status", "is_healthy"),
    [(0, 204, True), (0, 404, False), (204, 200, False), (401, 401, True), (200, 302, True)],
)
def test_traefik_s_health_check_keeps_its_method_headers_and_status(expected, status, is_healthy):
    headers = {"host": "check", "x-token": "a\r\nb"}
    check = HealthCheck("/up?deep", method="HEAD", headers=headers, status=expected)
    problem, (request,) = probe_server(
        b"HTTP/1.1 %d X\r\n\r\n" % status, probe_path=check.path, health_check=check._asdict()
    )
    assert (not problem) == is_healthy
    assert request.startswith(b"HEAD /up?deep HTTP/1.1\r\nhost: check\r\n")
    assert b"\r\nx-token: a b\r\n" in request


def test_a_task_is_ready_only_if_its_own_probe_and_a_health_check_on_another_port_pass():
    check = HealthCheck("/health", port=free_port())
    problem, requests = probe_server(
        b"HTTP/1.1 200 OK\r\n\r\n", probe_path="/up", health_check=check._asdict()
    )
    assert (problem, len(requests)) == (f"nothing listens on its port {check.port}", 1)


STARTING = TARGET._replace(is_running=False)


@pytest.mark.parametrize("target", [STARTING, TARGET])
def test_a_check_that_only_docker_can_perform_holds_a_task_back_until_it_runs(target):
    problem, requests = probe_server(b"HTTP/1.1 404 X\r\n\r\n", target, awaits_docker_check=True)
    assert (not problem) == bool(requests) == target.is_running


@pytest.mark.parametrize(
    ("head", "follows_redirects", "is_ready"),
    [
        (b"200 X", False, True),
        (b"404 X", False, False),
        (b"500 X", False, False),
        (b"302 X\r\nLocation: /down", False, True),
        (b"302 X\r\nLocation: /down", True, False),
        (b"302 X\r\nLocation: up", True, True),
        (b"302 X\r\nLocation: http://localhost/up", True, True),
        (b"302 X\r\nLocation: http://localhost:9/up", True, False),
        (b"302 X\r\nLocation: /check", True, False),
    ],
)
def test_the_gateway_makes_the_request_of_docker_s_check(head, follows_redirects, is_ready):
    def respond(request):
        heads = {b"/check": head, b"/up": b"200 X"}
        return b"HTTP/1.1 %b\r\n\r\n" % heads.get(request.split()[1], b"500 X")

    check = HealthCheck(
        "/check", headers={"host": "localhost"}, follows_redirects=follows_redirects
    )
    settings = {"awaits_docker_check": True, "docker_check": check._asdict()}
    assert (not probe_server(respond, STARTING, **settings)[0]) == is_ready
    assert not probe_server(respond, TARGET, **settings)[0]


async def test_a_probe_that_begins_a_session_passes_only_after_the_server_has_stored_it():
    sessions = []

    async def handle(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nSet-Cookie: sid=1\r\n\r\n")
        await asyncio.sleep(0.05)
        sessions.append(1)
        writer.close()

    async with await asyncio.start_server(handle, "127.0.0.1", 0) as server:
        assert not await probe(TARGET, Upstream(port=server.sockets[0].getsockname()[1]), 5)
        assert sessions
