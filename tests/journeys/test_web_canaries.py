"""A canary is judged by what visitors get, and open streams don't count as latency."""

from __future__ import annotations

import contextlib
import json
import select
import socket
import time

import pytest

import funker
from funker.backends.propagation import router_status
from funker.names.canaries import canary_of
from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.journeys.echo_app import EchoApp
from tests.waiting import WAIT_TIMEOUT_S, until

#: With retries, the gateway sends each request through the router, and takes no reservation.
ROUTED = ("--retries", "1")


@pytest.fixture
def app(platform):
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


def outcome_of(command, visit) -> tuple[int, str]:
    """Visit until the deploy of a canary has ended, and return its exit code and its messages."""
    deadline = time.monotonic() + 4 * WAIT_TIMEOUT_S
    while command.poll() is None:
        assert time.monotonic() < deadline
        visit()
        time.sleep(0.02)
    return command.returncode, command.communicate()[1].decode()


@on_backends(
    ("options", "status", "code", "reason"),
    [
        local((), 404, 1, "calls got a 4xx status, 0 of", id="404"),
        local((), 0, 1, "calls failed, 0 of", id="dropped"),
        local(ROUTED, 403, 1, "calls got a 4xx status, 0 of", id="routed-403"),
        local(ROUTED, 302, 0, "promoted: 0 of", id="routed-302"),
        swarm((), 404, 1, "calls got a 4xx status, 0 of", id="404"),
    ],
)
def test_a_web_app_s_canary_is_judged_by_its_statuses(app, options, status, code, reason):
    app.deploy("--public", *options)
    canary = ("--public", *options, "-e", f"FRONT_PAGE={status}", "--canary", "50%")
    with app.platform.funker.started("deploy", *app.arguments, *canary) as command:
        exit_code, messages = outcome_of(command, lambda: app.request("GET", "/"))
    assert (exit_code, reason in messages) == (code, True), messages
    until(lambda: app.request("GET", "/").status == (200 if code else status))


@pytest.mark.parametrize(
    ("statement", "over_http"),
    [
        ("return funker.Response('gone', status=410)", True),
        ("raise funker.CallerError('no')", False),
    ],
    ids=["response", "caller-error"],
)
def test_a_function_s_canary_that_refuses_its_calls_is_removed(platform, statement, over_http):
    options = ("--public", "--isolation", "none")
    name = f"refusing-{int(over_http)}"
    platform.funker.ok("deploy", platform.write("def handle(): return 1", name), *options)
    source = platform.write(f"import funker\ndef handle(): {statement}", name)

    def call():
        if over_http:
            platform.request(f"/function/{name}")
        else:
            with contextlib.suppress(funker.CallerError):
                funker.call(name)

    with platform.funker.started("deploy", source, *options, "--canary", "50%") as command:
        code, messages = outcome_of(command, call)
    assert (code, "calls got a 4xx status, 0 of" in messages) == (1, True), messages


@pytest.mark.parametrize("options", [(), ROUTED], ids=["reserved", "routed"])
def test_a_canary_with_a_page_that_hangs_is_removed(platform, app, options):
    options = ("--public", "--drain-timeout", "1s", *options)
    app.deploy(*options)
    host, _, port = platform.url.removeprefix("http://").partition(":")

    def visit():
        for path in ("/", "/cart"):
            with socket.create_connection((host, int(port)), WAIT_TIMEOUT_S) as client:
                client.sendall(f"GET {path} HTTP/1.1\r\nHost: {app.host}\r\n\r\n".encode())
                select.select([client], [], [], 0.3)

    canary = (*options, "-e", "HANGING_PATH=/cart", "--canary", "50%")
    with platform.funker.started("deploy", *app.arguments, *canary) as command:
        code, messages = outcome_of(command, visit)
    assert (code, "calls got no response, " in messages) == (1, True), messages


def test_a_canary_whose_step_fails_is_removed_and_its_jobs_say_why_they_wait(platform):
    options = ("--workflow", "--isolation", "none")
    handler = """
import funker
def handle(): return funker.step(funker.Step("charge", retries=5, backoff="1h"), lambda: {})
"""
    platform.funker.ok("deploy", platform.write(handler.format("1"), "charge"), *options)
    source = platform.write(handler.format("{}['price']"), "charge")
    with platform.funker.started("deploy", source, *options, "--canary", "50%") as command:
        code, messages = outcome_of(command, funker.function("charge").submit)
    assert (code, "calls failed, 0 of" in messages) == (1, True), messages
    jobs = platform.funker.ok("jobs", "ls", "charge", "-o", "json", "-n", "1000").stdout
    assert {(job["says"], job["error"]) for job in json.loads(jobs) if job["error"]} == {
        ("waits for a retry", "function_error: the step 'charge' failed: KeyError: 'price'")
    }
    platform.funker.ok("deploy", source, *options)
    funker.function("charge").submit()
    until(lambda: "A step failed in 1 of " in platform.funker.ok("ls").stdout)


def test_a_dry_run_says_that_a_private_canary_would_close_the_app(app):
    app.deploy("--public")
    assert "for all visitors" in app.try_deploy("--canary", "10%", "--dry-run").stderr
    assert "for all visitors" not in app.try_deploy("--dry-run").stderr


@on_both_backends
def test_a_sleeping_canary_wakes_with_its_share_of_the_requests(platform, app):
    options = ("--public", "--min", "0", "--idle", "1s")
    app.deploy(*options)
    canary = (*options, "-e", "VERSION=2", "--canary", "50%")
    with platform.funker.started("deploy", *app.arguments, *canary) as command:

        def is_asleep():
            status = router_status(platform.backend).functions.get(canary_of(app.name))
            return status and status.policy.share and not (status.wanted or status.replicas)

        until(is_asleep)
        until(
            lambda: time.sleep(0.6) or app.echo()["version"] == "2"
        )  # each over a new reservation
        command.kill()


@pytest.mark.parametrize(
    ("options", "path"),
    [((), "/socket"), ((), "/events"), ((), "/download/9"), (ROUTED, "/events")],
)
def test_an_open_stream_does_not_count_as_latency(platform, app, options, path):
    app.deploy("--public", "--health-path", "/healthz", *options)
    upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n" if path == "/socket" else ""
    host, _, port = platform.url.removeprefix("http://").partition(":")
    until(lambda: app.request("GET", "/").status == 200)
    with socket.create_connection((host, int(port)), WAIT_TIMEOUT_S) as client:
        client.sendall(f"GET {path} HTTP/1.1\r\nHost: {app.host}\r\n{upgrade}\r\n".encode())
        assert client.recv(12) in (b"HTTP/1.1 101", b"HTTP/1.1 200")
        time.sleep(2.5)
    with platform.backend.controller() as controller:
        (record,) = until(
            lambda: [
                call
                for call in controller.query("calls", function=app.name, limit=10)
                if call["path"] == path and "at" in call
            ]
        )
    assert record["run_ms"] >= record["stream_ms"] > 2000
    assert router_status(platform.backend).functions[app.name].recent.p95_s < 2
