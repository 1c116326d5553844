"""Requests that don't wake an app, awake hours, `funker wake` and `funker sleep`."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from funker.protocol.status import RouterStatus
from tests.journeys.conftest import Platform
from tests.journeys.echo_app import EchoApp
from tests.waiting import until

IDLE_S = 2
SLEEPS = ("--min", "0", "--idle", f"{IDLE_S}s")
NO_WAKE = ("--no-wake-path", "/robots.txt,/events,/slow", "--no-wake-agent", "Googlebot")


@pytest.fixture
def app(platform: Platform) -> Iterator[EchoApp]:
    app = EchoApp(platform, f"app{len([*platform.sources.iterdir()])}")
    yield app
    platform.funker("rm", "-y", app.name)


def wanted(platform, name):
    return platform.backend.find(name).wanted


def wait_until_asleep(platform, name):
    def is_asleep():
        with platform.backend.controller() as controller:
            status = RouterStatus.from_json(controller.query("status")).functions[name]
        return status.wanted == 0 and not status.replicas

    until(is_asleep, f"the sleep of {name}")


def check_count_stays(platform, name, count):
    """Watch for longer than the idle time and a pass of the reconciler."""
    end = time.monotonic() + IDLE_S + 3
    while time.monotonic() < end:
        assert wanted(platform, name) == count
        time.sleep(0.2)


def status_in_ls(platform, name):
    lines = platform.funker.ok("ls", "-o", "wide").stdout.splitlines()
    return next(line for line in lines if line.startswith(f"{name} "))


@pytest.mark.parametrize("options", [(), ("--retries", "1")], ids=["proxied", "routed"])
def test_listed_requests_are_served_but_neither_keep_an_app_awake_nor_wake_it(
    platform, app, options
):
    app.deploy("--public", *SLEEPS, *NO_WAKE, "--drain-timeout", "1s", *options)
    app.echo("/")
    assert app.echo("/robots.txt")["target"] == "/robots.txt"
    with contextlib.closing(app.connection()) as connection:
        connection.request("GET", "/events", headers={"Host": app.host})
        assert connection.getresponse().status == 200
        until(lambda: app.request("GET", "/", User_Agent="Googlebot/2.1").status == 503)
        wait_until_asleep(platform, app.name)

    response = app.request("GET", "/robots.txt")
    assert (response.status, response.headers["retry-after"]) == (503, "300")
    assert app.request("GET", "/robots.txt", User_Agent="Uptime-Kuma/2.0").status == 200
    check_count_stays(platform, app.name, 0)
    assert "Asleep" in status_in_ls(platform, app.name)
    assert app.request("GET", "/").status == 200


def test_listed_requests_that_queue_for_a_slot_do_not_keep_an_app_awake(platform, app):
    app.deploy("--public", *SLEEPS, *NO_WAKE, "--slots", "1")
    app.echo("/")

    def crawl(_):
        until(lambda: app.request("GET", "/slow").status == 503, "a refusal")

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(crawl, range(4)))
    check_count_stays(platform, app.name, 0)


def test_a_listed_request_needs_a_token_whether_or_not_the_app_sleeps(platform, app):
    def statuses(**headers):
        return {
            app.request("GET", "/robots.txt", **headers).status,
            app.request("GET", "/", User_Agent="Googlebot", **headers).status,
        }

    app.deploy(*SLEEPS, *NO_WAKE)
    key = platform.funker.ok("keys", "create", "reader", "--call", app.name, "--json").json
    bearer = {"Authorization": f"Bearer {key['token']}"}
    platform.funker.ok("wake", app.name)
    until(lambda: statuses(**bearer) == {200})
    assert (statuses(), statuses(Authorization="Bearer wrong")) == ({401}, {403})
    platform.funker.ok("wake", app.name, "--for", "0")
    wait_until_asleep(platform, app.name)
    assert statuses(**bearer) == {503}
    assert (statuses(), statuses(Authorization="Bearer wrong")) == ({401}, {403})


def test_an_app_stays_awake_only_in_its_hours(platform, app):
    def hours(start_h, end_h):
        now = datetime.now(ZoneInfo("Asia/Kolkata"))
        start, end = (now + timedelta(hours=offset) for offset in (start_h, end_h))
        return f"TZ=Asia/Kolkata {start:%a %H:%M}-{end:%H:%M}"

    app.deploy(*SLEEPS, "--awake-hours", current := hours(-1, 1))
    check_count_stays(platform, app.name, 1)
    assert f"In its awake hours: {current}" in status_in_ls(platform, app.name)
    app.deploy(*SLEEPS, "--awake-hours", hours(1, 2))
    wait_until_asleep(platform, app.name)
    refused = app.try_deploy(*SLEEPS, "--awake-hours", "9-17")
    assert (refused.code, "isn't a range of times" in refused.stderr) == (2, True)


@pytest.mark.smoke
def test_wake_returns_when_a_function_is_ready_and_its_hold_ends_by_itself(platform):
    platform.funker.ok("deploy", platform.write("def handle(): pass", "nap"), *SLEEPS)
    wait_until_asleep(platform, "nap")
    assert platform.funker.ok("wake", "nap", "--for", "1s").stdout == "nap\n"
    assert platform.backend.find("nap").running == 1
    wait_until_asleep(platform, "nap")
    assert platform.backend.held_until("nap") == 0


def test_sleep_skips_only_the_idle_time(platform, tmp_path):
    busy = tmp_path / "busy"
    handler = """
import os, time
def handle(path):
    open(path, "w").close()
    while os.path.exists(path):
        time.sleep(0.1)
"""
    funker = platform.funker
    funker.ok(
        "deploy", platform.write(handler, "doze"), "--min", "0", "--max", "1", "--isolation", "none"
    )
    assert funker.ok("sleep", "doze").stdout == "doze\n"
    assert wanted(platform, "doze") == 0
    with funker.started("call", "doze", f"path={busy}"):
        until(busy.exists, "the call")
        refused = funker("sleep", "doze", "--timeout", "8s")
        busy.unlink()
    assert (refused.code, "recent calls" in refused.stderr) == (1, True)
    check_count_stays(platform, "doze", 1)
    funker.ok("wake", "doze")
    refused = funker("sleep", "doze")
    assert (refused.code, "--for 0" in refused.stderr) == (2, True)


def test_a_hold_survives_a_restart_of_the_controller_and_is_never_shortened(platform, app):
    app.deploy("--public", *SLEEPS, *NO_WAKE)
    wait_until_asleep(platform, app.name)
    platform.funker.ok("wake", app.name, "--for", "1h")
    assert app.request("GET", "/robots.txt").status == 200
    platform.backend.down()
    # Without a local controller, the command would choose a swarm if the machine has one.
    assert platform.funker("wake", app.name, env={"FUNKER_BACKEND": "local"}).code == 125
    platform.backend.up({})
    check_count_stays(platform, app.name, 1)
    assert "Kept awake by `funker wake` until" in status_in_ls(platform, app.name)
    (details,) = platform.funker.ok("inspect", app.name).json
    assert details["live"]["scaling"]["held_until"] == pytest.approx(time.time() + 3600, abs=300)
    held_until = platform.backend.held_until(app.name)
    platform.funker.ok("wake", app.name, "--for", "1s")
    assert platform.backend.held_until(app.name) == held_until
    platform.funker.ok("wake", app.name, "--for", "0")
    wait_until_asleep(platform, app.name)


def test_wake_fails_with_the_reason_and_leaves_no_hold(platform, app):
    app.deploy(*SLEEPS)
    wait_until_asleep(platform, app.name)
    (app.data / "broken").touch()
    failed = platform.funker("wake", app.name)
    assert failed.code == 1
    assert f"{app.name} isn't ready: " in failed.stderr
    assert "status 1" in failed.stderr
    assert platform.backend.held_until(app.name) == 0


def test_wake_leaves_an_app_that_is_pinned_at_zero(platform, app):
    app.deploy(*SLEEPS)
    platform.funker.ok("scale", f"{app.name}=0")
    refused = platform.funker("wake", app.name)
    assert (refused.code, "pinned at 0" in refused.stderr) == (2, True)


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (("--for", "soon"), 2, "isn't a duration"),
        (("--for", "2d"), 2, "more than 24 hours"),
        (("--timeout", "0"), 2, "more than zero"),
        ((), 127, "missing"),
    ],
)
def test_wake_refuses_invalid_arguments(platform, arguments, code, message):
    refused = platform.funker("wake", "missing", *arguments)
    assert (refused.code, message in refused.stderr) == (code, True)
