"""Processes behave as on Heroku: workers, wrappers, `$PORT` and the app's own URL."""

from __future__ import annotations

import os
import re

import pytest

from tests.backend_cases import on_a_swarm, on_both_backends
from tests.waiting import until

#: Prints what happens to it. It serves HTTP if it gets a port as its argument.
PROGRAM = """
import os, signal, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer

def stop(*_):
    time.sleep(float(os.environ.get("STOP_S", 1)))
    print("saved", os.environ["V"], flush=True)
    os._exit(0)

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ.get("FUNKER_APP_URL", "none").encode())

signal.signal(signal.SIGTERM, stop)
print(("x" * 999 + "\\n") * int(os.environ.get("NOISE", 0)), end="")
print("started", os.environ["V"], flush=True)
if sys.argv[1:]:
    HTTPServer(("127.0.0.1", int(sys.argv[1])), Page).serve_forever()
time.sleep(float(os.environ.get("LIFETIME_S", 3600)))
sys.exit("the queue is gone")
"""
#: Both shells exit at SIGTERM, and pass nothing on.
WRAPPED = """sh -c 'sh -c "python3 app.py {}; true"; true'"""


class Program:
    def __init__(self, platform, name):
        self.funker, self.name = platform.funker, name
        self.source = platform.sources / name
        self.source.mkdir()
        (self.source / "app.py").write_text(PROGRAM)

    def deploy(self, *options, command="python3 app.py", version=1):
        options = (*options, "-e", f"V={version}", "--command", command)
        return self.funker("deploy", "--reset", *options, self.source)

    def start(self, *options, **settings):
        deployed = self.deploy(*options, **settings)
        assert deployed.code == 0, deployed
        return deployed

    def log(self):
        return str(self.funker.ok("logs", self.name))

    def row(self):
        return self.funker.ok("ls").stdout.partition(f"{self.name} ")[2].splitlines()[0]


@pytest.fixture
def program(platform):
    program = Program(platform, f"program{len([*platform.sources.iterdir()])}")
    yield program
    platform.funker("rm", "-y", program.name)


@on_both_backends
def test_a_worker_runs_without_calls_and_only_a_working_version_replaces_it(platform, program):
    wrapped = WRAPPED.format("")
    deployed = program.start("--worker", command=wrapped)
    assert "created: 1 replica" in deployed.stderr
    assert "funker logs -f" in deployed.stderr
    assert "http://" not in deployed.stderr

    called = platform.funker("call", program.name)
    assert called.code != 0
    assert "is a background worker, which gets no calls" in called.stderr

    broken = program.deploy("--worker", "-e", "LIFETIME_S=0.2", version=2)
    assert broken.code != 0
    assert "the worker exited with status 1 right after its start" in broken.stderr
    assert "the queue is gone" in broken.stderr
    assert "1/1" in program.row()
    assert program.log().count("started 1") == 1
    assert "saved 1" not in program.log()

    program.start("--worker", version=3)
    until(lambda: "saved 1" in program.log())
    assert "unchanged" in str(program.start("--worker", version=3))


def test_a_worker_that_keeps_exiting_is_restarted_and_shown_as_a_crash_loop(platform, program):
    program.start("--worker", "-e", "LIFETIME_S=4")
    until(lambda: "crash" in program.row())
    assert program.log().count("started 1") > 1


def test_with_stop_first_two_versions_of_a_worker_never_overlap(program):
    for version in (1, 2):
        program.start("--worker", "--update-order", "stop-first", version=version)
    assert re.findall(r"(?:started|saved) \d", program.log()) == [
        "started 1",
        "saved 1",
        "started 2",
    ]


def test_dev_runs_a_worker_without_offering_a_url(platform, program):
    options = ("--worker", "-e", "V=1", "--command", "python3 app.py")
    with platform.funker.started("dev", *options, program.source) as dev:
        try:
            assert f"{program.name} is up\n".encode() in iter(dev.stderr.readline, b"")
            assert f"/{program.name}" not in platform.funker.ok("ls", "-o", "wide").stdout
        finally:
            dev.terminate()


def test_a_workers_log_goes_on_beyond_the_limit_of_a_call(program):
    program.start("--worker", "-e", "NOISE=20", "-e", "FUNKER_LOG_LIMIT=1000")
    assert "started 1" in program.log()


@on_a_swarm
def test_a_worker_may_have_a_dockerfile_without_the_runtime(platform, program):
    base = f"FROM {os.environ['FUNKER_BASE']}\n"
    (program.source / "Dockerfile").write_text(f"{base}COPY app.py /\nWORKDIR /\nEXPOSE 80\n")
    program.start("--worker")
    until(lambda: "started 1" in program.log())
    assert "unchanged" in str(program.start("--worker"))
    assert platform.funker.ok("exec", program.name, "ls", "app.py").stdout == "app.py\n"


@pytest.mark.parametrize(
    ("options", "line"),
    [((), "saved 1"), (("--stop-timeout", "1s", "-e", "STOP_S=600"), "has started were killed")],
)
def test_a_server_behind_wrappers_gets_sigterm_and_the_stop_timeout(program, options, line):
    program.start("--port", "18000", *options, command=WRAPPED.format("$PORT"))
    program.funker.ok("scale", f"{program.name}=0")
    until(lambda: line in program.log())


def test_each_replica_gets_its_own_port_in_the_command(program):
    program.start("--port", "18001", "--replicas", "2", command="python3 app.py ${PORT}")
    assert "2/2" in program.row()


@on_both_backends
def test_an_app_has_the_url_that_its_deploy_prints(platform, program):
    def deploy(*options):
        return program.start(
            "--port", "18002", "--public", *options, command="python3 app.py $PORT"
        )

    def own_url():
        return platform.request(f"/function/{program.name}")[1]

    printed = deploy().stderr.split()
    first = own_url()
    assert first.startswith("http://")
    assert first in printed
    assert "unchanged" in str(deploy())
    deploy("--http-host", "shop.example")
    until(lambda: own_url().startswith("http://shop.example:"))
    platform.funker.ok("rollback", program.name)
    until(lambda: own_url() == first)


def test_a_preview_and_dev_have_their_own_urls(platform, program):
    (program.source / "funker.yaml").write_text(
        "name: urls\nfunctions:\n  site:\n    source: .\n    port: 18003\n    public: true\n"
        "    http_host: site.example\n    command: python3 app.py $PORT\n    env: {V: '1'}\n"
        "    dev: {inherit: [V]}\nenvironments: {preview: {inherit: [V]}}\n"
    )
    port = platform.url.rpartition(":")[2]
    platform.funker.ok("deploy", "--environment", "preview/7", cwd=program.source)
    (name,) = platform.funker.ok("ls", "-q").stdout.split()
    assert platform.request(f"/function/{name}") == (200, f"http://{name}.localhost:{port}")
    platform.funker.ok("rm", "-y", name)
    with platform.funker.started("dev", cwd=program.source) as dev:
        try:
            expected = (200, f"http://site.localhost:{port}")
            until(lambda: platform.request("/function/site") == expected)
        finally:
            dev.terminate()
