"""Crashes after readiness: logged, counted, shown as a crash loop, and rolled back."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import pytest

from funker.cli.views import function_status
from funker.deploy.pipeline import build_spec, open_source
from funker.protocol.errors import CallError, FunctionCrashed, FunctionTimeout
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.spec import FunctionConfig
from funker.spec.export import with_implied_defaults
from funker.spec.versions import NoVersion, rollback_target
from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.waiting import until

#: With CRASH, each process exits after LIFETIME_S. CRASH=replica kills the whole replica.
_TIMER = """
import os, signal, threading, time

def crash():
    if os.environ["CRASH"] == "replica":
        with open(f"/proc/{os.getppid()}/stat") as starter:
            front = int(starter.read().rpartition(")")[2].split()[1])
        os.kill(front, signal.SIGKILL)
        time.sleep(60)
    os._exit(7)

if os.environ.get("CRASH"):
    threading.Timer(LIFETIME_S, crash).start()
if os.path.exists(os.environ.get("BLOCKER", "")):
    raise OSError("the database is gone")
"""
_HANDLER = """
def handle(seconds=0, exit=None, finish=False):
    if finish:
        threading.Timer(1, os._exit, [0]).start()
    time.sleep(seconds)
    if exit is not None:
        os._exit(exit)
    return "hello"
"""
_SERVER = """
from wsgiref.simple_server import make_server

def app(environ, start_response):
    environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"] or 0))
    time.sleep(0.1)
    start_response("200 OK", [("content-type", "application/json")])
    return [b'"hello"']

make_server("127.0.0.1", int(os.environ["PORT"]), app).serve_forever()
"""
_JAVASCRIPT = """
if (process.env.CRASH) setTimeout(() => process.exit(7), 1000 * LIFETIME_S);
export function handle() { return "hello"; }
"""
#: By kind of function: its file, the file's content, and its settings.
SOURCES: dict[str, tuple[str, str, dict[str, Any]]] = {
    "python": ("handler.py", _TIMER + _HANDLER, {}),
    "server": ("app.py", _TIMER + _SERVER, {"command": "python3 app.py", "port": 8000}),
    "javascript": ("handler.mjs", _JAVASCRIPT, {}),
}


class App:
    """A function that is deployed in several versions."""

    def __init__(self, platform, directory: Path, kind: str, **settings) -> None:
        file, code, defaults = SOURCES[kind]
        # On a swarm, the process also has to outlive its container's first health check.
        lifetime_s = 2 if platform.backend.name == "local" else 5
        (directory / file).write_text(code.replace("LIFETIME_S", str(lifetime_s)))
        self.platform, self.backend, self.name = platform, platform.backend, platform.name(kind)
        self.call = platform.function(self.name)
        origin = {"source": str(directory), "base": os.environ.get("FUNKER_BASE")}
        config = FunctionConfig(
            name=self.name, **origin, **with_implied_defaults(defaults | settings)
        )
        self._spec = build_spec(config, open_source(config), self.backend)

    def deploy(self, **env: str) -> None:
        self.backend.deploy(self._spec.changed(env=env))

    def status(self) -> FunctionStatus:
        return RouterStatus.from_json(self.platform.controller.query("status")).functions[self.name]

    def ls_status(self) -> str:
        """Return the column STATUS of `funker ls`."""
        status = RouterStatus.from_json(self.platform.controller.query("status"))
        return function_status.live_statuses([self.backend.find(self.name)], status)[
            0
        ].status_text()

    def log(self) -> str:
        return "\n".join(line.text for line in self.backend.logs(self.name))

    def until_rolled_back(self) -> None:
        until(lambda: "Rolled back" in self.ls_status(), "the rollback")
        until(lambda: not self.status().updating, "the end of the rollback")


@pytest.fixture
def app(platform, tmp_path: Path) -> Iterator[Callable[..., App]]:
    """Makes an `App`, and removes its function afterwards."""
    with contextlib.ExitStack() as cleanup:

        def make(kind: str, **settings) -> App:
            created = App(platform, tmp_path, kind, **settings)
            cleanup.callback(platform.backend.remove, created.name)
            return created

        yield make


@contextlib.contextmanager
def steady_load(app: App, background: Callable[..., Future[Any]], callers: int) -> Iterator[None]:
    """Keep calls running at all times, so that each crash hits one."""
    stop = threading.Event()

    def call() -> None:
        while not stop.is_set():
            with contextlib.suppress(CallError):
                app.call(seconds=0.1)

    futures = [background(call) for _ in range(callers)]
    try:
        yield
    finally:
        stop.set()
        for future in futures:
            future.result()


@on_backends(
    ("kind", "settings", "callers"),
    [
        local("server", {}, 2),
        local("server", {"scale": {"min": 0}}, 0),
        local("python", {"isolation": "container"}, 0),
        local("python", {"isolation": "process", "preload": True}, 2),
        local("python", {"isolation": "process"}, 0),
        local("python", {"isolation": "none"}, 0),
        local("javascript", {"isolation": "process"}, 0),
        swarm("server", {}, 2),
    ],
    ids=str,
)
def test_a_version_that_crash_loops_is_rolled_back(
    app: Callable[..., App],
    background: Callable[..., Future[Any]],
    kind: str,
    settings: dict[str, Any],
    callers: int,
) -> None:
    function = app(kind, **settings)
    function.deploy()
    with steady_load(function, background, callers):
        function.deploy(CRASH="1")
        function.until_rolled_back()
    assert (
        "from version 2 to 1: crash loop: the process exited with status 7" in function.ls_status()
    )
    assert function.backend.deployed()[function.name].env == {}
    assert function.call() == "hello"
    assert function.status().crashes >= 3
    with pytest.raises(NoVersion):  # the abandoned version is no target
        rollback_target(function.name, function.backend.versions(function.name))


def test_without_a_watch_period_ls_keeps_showing_the_crash_loop_until_a_redeploy(
    app: Callable[..., App],
) -> None:
    function = app("python", isolation="none", watch="off")
    function.deploy()
    function.deploy(CRASH="1")
    crashes = until(lambda: function.status().crash_loop, "a crash loop").crashes

    def has_crashed_twice_more() -> bool:
        assert function.ls_status() == "In a crash loop: the process exited with status 7"
        loop = function.status().crash_loop
        return loop is not None and loop.crashes >= crashes + 2

    until(has_crashed_twice_more)
    assert function.log().count("crash: the function's process exited with status 7") >= 3
    function.deploy()
    until(lambda: function.ls_status() == "ok", "the end of the crash loop", within=25)


@pytest.mark.parametrize("isolation", ["none", "process", "container"])
def test_crashes_caused_by_calls_do_not_count_toward_a_crash_loop(
    app: Callable[..., App], isolation: str
) -> None:
    function = app("python", isolation=isolation, timeout=0.5)
    function.deploy()
    function.deploy(VERSION="2")
    for status in (1, 1, 1, 0, 1):
        assert function.call() == "hello"
        with pytest.raises(FunctionCrashed):
            function.call(exit=status)
    with pytest.raises(FunctionTimeout):
        function.call(seconds=60)
    assert function.call() == "hello"
    assert function.status().crashes == 0


def test_a_normal_exit_after_a_call_does_not_count_as_a_crash(app: Callable[..., App]) -> None:
    function = app("python", isolation="none")
    function.deploy()
    assert function.call(finish=True) == "hello"
    until(lambda: "exited with status 0" in function.log(), "the exit")
    assert function.call() == "hello"
    assert function.status().crashes == 0


@on_both_backends
def test_a_version_whose_replica_is_killed_repeatedly_is_rolled_back(
    app: Callable[..., App],
) -> None:
    function = app("python", isolation="none")
    function.deploy()
    function.deploy(CRASH="replica")
    function.until_rolled_back()
    assert "crash loop: the process was killed with its replica" in function.ls_status()


def test_a_version_that_stops_loading_is_rolled_back(
    app: Callable[..., App], tmp_path_factory: pytest.TempPathFactory
) -> None:
    blocker = tmp_path_factory.mktemp("blocker") / "file"
    function = app("python", isolation="container", replicas=1)
    function.deploy()
    function.deploy(BLOCKER=str(blocker))
    blocker.touch()
    function.call()  # uses up the replica
    function.until_rolled_back()
    assert "its handler can't be loaded: OSError: the database is gone" in function.ls_status()
    assert function.call() == "hello"
