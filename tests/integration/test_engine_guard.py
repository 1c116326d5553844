"""The tests and the scripts never modify a swarm that they didn't create.

A fake server that records each request stands in for the user's engine. The scripts run as users
run them.
"""

from __future__ import annotations

import hashlib
import json
import os
import socketserver
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests import engine_guard

ROOT = Path(__file__).resolve().parents[2]
#: Runs `funker up --reset` and `funker down`.
DESTRUCTIVE = "tests/swarm/test_first_keys.py"
ROUTER = {"Spec": {"Name": "funker_router", "Labels": {}}}
OBJECTS = {
    "service funker_router": ("/services", [ROUTER]),
    "service shop": ("/services", [{"Spec": {"Name": "shop", "Labels": {"funker.function": "1"}}}]),
    "secret db": ("/secrets", [{"Spec": {"Name": "db", "Labels": {"funker.secret": "db"}}}]),
    "config v1": ("/configs", [{"Spec": {"Name": "v1", "Labels": {"funker.version": "1"}}}]),
    "volume funker_jobs": ("/volumes", {"Volumes": [{"Name": "funker_jobs", "Labels": None}]}),
    "network funker": ("/networks", [{"Name": "funker", "Labels": {}}]),
    "image a:1": (
        "/images/json",
        [{"Id": "0", "RepoTags": ["a:1"], "Labels": {"funker.base": ""}}],
    ),
}


class Engine(socketserver.ThreadingUnixStreamServer):
    """Looks like the manager of a swarm that runs one service which isn't Funker's."""

    daemon_threads = True

    def __init__(self, path: str) -> None:
        super().__init__(path, Handler)
        self.address = f"unix://{path}"
        self.requests: list[tuple[str, str]] = []
        self.responses: dict[str, object] = {
            "/version": {"ApiVersion": "1.45"},
            "/info": {"Swarm": {"LocalNodeState": "active", "ControlAvailable": True}},
            "/services": [{"Spec": {"Name": "database", "Labels": {}}}],
            "/volumes": {"Volumes": None},
        }

    @property
    def paths(self) -> set[str]:
        assert {method for method, _ in self.requests} <= {"GET", "HEAD"}
        return {path for _, path in self.requests}


class Handler(BaseHTTPRequestHandler):
    def respond(self) -> None:
        path = urlsplit(self.path).path
        self.server.requests.append((self.command, path))
        body = json.dumps(self.server.responses.get(path.removeprefix("/v1.45"), [])).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_DELETE = respond  # noqa: N815

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def engine() -> Iterator[Engine]:
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as directory,
        Engine(f"{directory}/docker.sock") as server,
    ):
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def run(*command: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a command outside of CI, where no lab is up."""
    ours = ("FUNKER_", "DOCKER_", "PYTEST_", "CI")
    environ = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    environ |= {"FUNKER_LAB_DIR": "/nonexistent/lab", **variables}
    return subprocess.run(
        [sys.executable, *command],
        cwd=ROOT,
        env=environ,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


def as_context(directory: Path, address: str) -> dict[str, str]:
    """Make the engine the current context, and return the variables for that."""
    meta = directory / "contexts/meta" / hashlib.sha256(b"production").hexdigest()
    meta.mkdir(parents=True)
    context = {"Name": "production", "Metadata": {}, "Endpoints": {"docker": {"Host": address}}}
    (meta / "meta.json").write_text(json.dumps(context))
    (directory / "config.json").write_text('{"currentContext": "production"}')
    return {"DOCKER_CONFIG": str(directory)}


def test_the_test_script_skips_a_swarm_that_it_finds(engine: Engine) -> None:
    done = run("scripts/test", DESTRUCTIVE, DOCKER_HOST=engine.address)

    assert done.returncode == 0, done.stdout
    assert "tests on an engine: not run" in done.stdout
    assert engine.paths <= {"/_ping", "/info"}


@pytest.mark.parametrize("way", ["DOCKER_HOST", "context"])
def test_pytest_skips_a_swarm_that_it_finds(engine: Engine, way: str, tmp_path: Path) -> None:
    variables = as_context(tmp_path, engine.address) if way == "context" else {way: engine.address}

    done = run("-m", "pytest", "-p", "no:cacheprovider", DESTRUCTIVE, **variables)

    assert done.returncode == 0, done.stdout
    assert "no engine to test on" in done.stdout
    assert engine.paths <= {"/_ping", "/info"}


def test_the_soak_test_refuses_a_swarm_that_it_finds(engine: Engine) -> None:
    variables = {"DOCKER_HOST": engine.address, "FUNKER_LAB_NODES": engine.address}

    done = run("scripts/day", "--backend", "swarm", "--minutes", "1", **variables)

    assert done.returncode == 1
    assert f"no lab's engine runs at {engine.address}" in done.stdout
    assert engine.paths <= {"/_ping", "/info"}


def test_a_named_engine_with_a_controller_is_refused(engine: Engine) -> None:
    engine.responses["/services"] = [ROUTER]

    done = run("scripts/test", "--engine", engine.address, DESTRUCTIVE)

    assert done.returncode == 4
    assert f"Funker is in use at {engine.address}: it has service funker_router" in done.stdout
    assert "/version" not in engine.paths, "no client of the tests has connected"


def test_a_benchmark_leaves_a_swarm_with_a_controller_alone(engine: Engine) -> None:
    engine.responses["/services"] = [ROUTER]

    done = run("scripts/bench", "projects", DOCKER_HOST=engine.address)

    assert done.returncode in (3, 4), done.stdout  # no lab may start beside another engine
    assert "/version" not in engine.paths


@pytest.mark.parametrize("description", OBJECTS)
def test_a_named_engine_with_any_funker_object_is_refused(engine: Engine, description: str) -> None:
    assert engine_guard.ownership.is_disposable(engine.address)
    path, response = OBJECTS[description]
    engine.responses[path] = response

    with pytest.raises(engine_guard.NotAllowed, match=f"it has {description}$"):
        engine_guard.ownership.require_disposable(engine.address, is_named=True)


@pytest.mark.parametrize("address", ["ssh://production.invalid", engine_guard.NO_ENGINE])
def test_an_engine_that_cannot_be_inspected_counts_as_in_use(address: str) -> None:
    assert not engine_guard.ownership.is_disposable(address)


def test_a_lab_is_used_unless_somebody_runs_a_controller_there(engine: Engine) -> None:
    engine.responses["/info"]["Labels"] = ["funker.lab=/lab"]
    idle = {"DOCKER_HOST": engine.address, "FUNKER_ROUTER": "production.invalid"}
    assert engine_guard.confine(idle) == ""
    assert idle == {"DOCKER_HOST": engine.address, "FUNKER_TEST_ENGINES": engine.address}

    engine.responses["/services"] = [ROUTER]
    in_use = {"DOCKER_HOST": engine.address}
    assert "it has service funker_router" in engine_guard.confine(in_use)
    assert in_use["DOCKER_HOST"] == engine_guard.NO_ENGINE
