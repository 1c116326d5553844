"""A function's restrictions also hold for a job's callback and for its replay."""

from __future__ import annotations

from tests.backend_cases import on_a_swarm
from tests.journeys.test_steps import call_jobs_api, result
from tests.waiting import until

ECHO = "def handle(request): return 1"
CONNECT = """
import socket

def handle():
    try:
        socket.socket().close()
    except OSError:
        return "offline"
    return "online"
"""


@on_a_swarm
def test_a_callback_does_not_pass_an_allow_list_with_the_job_service_s_address(platform):
    source = platform.write(ECHO, "echo")
    platform.funker.ok("deploy", source, "--public", "--isolation", "none")
    platform.funker.ok("deploy", source, "internal", "--public", "--allow-ip", "10.0.0.0/8")

    def callback_to(function):
        url = f"http://funker-gateway:8080/function/{function}"
        call_jobs_api(platform, do="submit", function="echo", callback=url)

    def callbacks():
        return call_jobs_api(platform, do="ls", function="funker.callback")

    callback_to("echo")
    until(lambda: [job["state"] for job in callbacks()] == ["done"], "the admitted callback")
    callback_to("internal")
    until(lambda: any("403" in (job["error"] or "") for job in callbacks()), "the refusal")


@on_a_swarm
def test_the_replay_of_a_function_without_internet_has_none(platform):
    source = platform.write(CONNECT, "offline")
    platform.funker.ok("deploy", source, "--no-internet", "--isolation", "process")
    job = platform.funker.ok("submit", "offline").stdout.strip()
    assert result(platform, job) == "offline"
    until(lambda: call_jobs_api(platform, do="calls", function="offline"), "the call's record")
    assert platform.funker.ok("replay", job).stdout.strip() == "offline"
