"""No change to a function lets a broken or unverified version replace a working one.

The cases combine a kind of change, a fault, and a function that is running or scaled to zero. Each
backend has each change, each fault and both states at least once.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.backends.local import agent_api
from funker.backends.local.state import StateDirectory
from funker.progress_log import progress_handler
from funker.protocol.errors import CallError
from funker.spec.versions import DeployInfo
from tests.backend_cases import local, on_backends, swarm
from tests.command_line import Finished, Funker
from tests.contract.conftest import Platform
from tests.swarm.forwarder import forwarding
from tests.waiting import until

APP = Path(__file__).parent / "breakable"
IDLE_S = 2
LATE_CRASH, UNVERIFIABLE = "crash after 5 s", "can't be verified"
#: By fault, a pattern for the command's error.
CAUSES = {
    "crash at import": "the database refuses the password",
    "hang": "longer than|wasn't ready within|doesn't listen|didn't listen|nothing listens",
    "wrong port": "port",
    LATE_CRASH: "crash",
    # A canary needs the controller, so it fails before it changes anything.
    UNVERIFIABLE: "can't verify|local controller for .* isn't responding|can't reach unix:",
}
#: Without `rebuild`, because local functions have no runtime of their own.
LOCAL_CASES = (
    ("deploy", "hang", "asleep"),
    ("deploy", LATE_CRASH, "asleep"),
    ("deploy", UNVERIFIABLE, "awake"),
    ("rollback", "crash at import", "awake"),
    ("canary", "wrong port", "awake"),
    ("canary", LATE_CRASH, "awake"),
    ("canary", UNVERIFIABLE, "asleep"),
    ("secret", LATE_CRASH, "awake"),
    ("secret", UNVERIFIABLE, "asleep"),
    ("key", "crash at import", "asleep"),
)
SWARM_CASES = (
    ("deploy", UNVERIFIABLE, "awake"),
    ("rollback", "crash at import", "awake"),
    ("rebuild", "hang", "asleep"),
    ("canary", "wrong port", "awake"),
    ("secret", LATE_CRASH, "awake"),
    ("key", "crash at import", "asleep"),
)
#: The command line of a later release, whose runtime has one more file.
LATER_RELEASE = """
from funker.images import runtime
files = {**runtime.runtime_files(), "funker_runtime/later.py": b""}
runtime.runtime_files = lambda: files
from funker.cli.main import main
main()
"""


def cases() -> Iterator[object]:
    for backend, backend_cases in ((local, LOCAL_CASES), (swarm, SWARM_CASES)):
        for case in backend_cases:
            yield backend(*case, id="-".join(case).replace(" ", "_"))


class WebApp:
    """A web app with a secret, as an operator sees and changes it."""

    def __init__(self, platform: Platform, fault_dir: Path, *, sleeps: bool) -> None:
        self.backend, self.name = platform.backend, platform.name("site")
        self.call = platform.function(self.name)
        self.secret, self._fault_dir = f"{self.name}-token", fault_dir
        self.environ = {**os.environ, "FUNKER_BACKEND": self.backend.name}
        self._options = [
            *("--port", "8000", "--command", "python3 app.py"),
            *("--secret", f"source={self.secret},target=token"),
            *("-e", f"WORLD={fault_dir}", "-e", "FUNKER_LOAD_TIMEOUT=10s"),
            *(("--min", "0", "--idle", f"{IDLE_S}s") if sleeps else ()),
        ]
        if self.backend.name == "local":
            self.environ["FUNKER_STATE_DIR"] = self.backend.location
        else:
            self._options += ["--mount", f"type=bind,source={fault_dir},target={fault_dir}"]
        self.funker = Funker(self.environ)
        self.inject_fault("")
        self.funker.ok("secret", "create", self.secret, stdin=b"first")

    def inject_fault(self, fault: str, *, spared: str = "") -> None:
        """Give the fault to every process that starts from now on, except those of one version."""
        (new := self._fault_dir / "new").write_text(json.dumps({"fault": fault, "spared": spared}))
        new.replace(self._fault_dir / "fault")

    def deploy(self, version: int, *options: str) -> Finished:
        variable = ("-e", f"VERSION={version}")
        return self.funker("deploy", "--reset", APP, self.name, *self._options, *variable, *options)

    def change(self, how: str) -> Finished:
        match how:
            case "deploy":
                return self.deploy(3)
            case "canary":
                return self.deploy(3, "--canary", "50%")
            case "rollback":
                return self.funker("rollback", self.name)
            case "secret":
                return self.funker("secret", "create", self.secret, "--replace", stdin=b"second")
            case "key":
                return self.funker("keys", "rotate", self.name)
        command = [sys.executable, "-c", LATER_RELEASE, "rebuild", self.name]
        done = subprocess.run(command, env=self.environ, capture_output=True, check=False)
        return Finished(done.returncode, done.stdout.decode(), done.stderr.decode(), done.stdout)

    def ls_row(self) -> dict:
        """Return the function's row in `funker ls`. A canary would be another row."""
        rows = self.funker.ok("ls", "-o", "json").json
        rows = [row for row in rows if row["name"].startswith(self.name)]
        return rows[0] if len(rows) == 1 else {}

    def until_healthy(self, *, despite: str = "") -> None:
        """Wait until `funker ls` shows nothing bad, except this kind of condition."""
        problems: list[object] = []

        def is_healthy() -> bool:
            conditions = self.ls_row().get("troubles", [{"level": "bad", "kind": "not listed"}])
            problems[:] = [t for t in conditions if t["level"] == "bad" and t["kind"] != despite]
            return not problems

        until(is_healthy, ("a healthy row in `funker ls`, but it has", problems))

    def is_asleep(self) -> bool:
        """Whether no replica runs, and no earlier call can still make the autoscaler start one."""
        function = self.backend.find(self.name)
        row = self.ls_row()
        return not (function.wanted or function.running) and row["last_call_s"] > IDLE_S

    def deployed(self) -> tuple[object, ...]:
        spec = self.backend.deployed()[self.name]
        return spec.image, spec.env, spec.secrets

    def outcome(self) -> object:
        try:
            return self.call()
        except CallError as error:
            return error

    @contextlib.contextmanager
    def under_load(self) -> Iterator[list[object]]:
        """Call the app all the time. Yields the responses and errors."""
        outcomes: list[object] = []
        done = threading.Event()

        def send_calls() -> None:
            while not done.wait(0.1):
                outcomes.append(self.outcome())

        (thread := threading.Thread(target=send_calls)).start()
        try:
            yield outcomes
        finally:
            done.set()
            thread.join()

    @contextlib.contextmanager
    def unverifiable(self) -> Iterator[None]:
        """Keep commands from probing replicas: the agent hangs, or the engine starts no relay."""
        if self.backend.name == "local":
            agent = agent_api.send_request(StateDirectory(Path(self.backend.location)), "status")[
                "pid"
            ]
            os.kill(agent, signal.SIGSTOP)
            try:
                yield
            finally:
                os.kill(agent, signal.SIGCONT)
            return
        host = self.environ["DOCKER_HOST"]
        with forwarding(host.removeprefix("unix://"), drops=(b"/exec ", b"/attach?")) as forwarder:
            self.environ["DOCKER_HOST"] = f"unix://{forwarder.path}"
            try:
                yield
            finally:
                self.environ["DOCKER_HOST"] = host


@pytest.fixture
def app(platform: Platform, state: str) -> Iterator[WebApp]:
    with tempfile.TemporaryDirectory(dir="/tmp") as fault_dir:
        Path(fault_dir).chmod(0o755)
        app = WebApp(platform, Path(fault_dir), sleeps=state == "asleep")
        try:
            yield app
        finally:
            app.funker("rm", "-y", app.name)
            app.funker.ok("secret", "rm", "-y", app.secret)


@on_backends(("change", "fault", "state"), [*cases()])
def test_a_broken_change_leaves_the_working_version(
    app: WebApp, change: str, fault: str, state: str
) -> None:
    for version in (1, 2) if change == "rollback" else (2,):
        assert (first := app.deploy(version)).code == 0, first
    good, deployed = app.call(), app.deployed()
    if state == "asleep":
        until(app.is_asleep, "sleep")
    # A late crash of a new version shows only after the command has ended.
    is_rolled_back = fault == LATE_CRASH and change not in ("secret", "key")
    needs_calls = state == "awake" or (is_rolled_back and change == "canary")

    app.inject_fault(fault, spared="" if change == "key" else good)
    with (
        app.under_load() if needs_calls else contextlib.nullcontext([]) as outcomes,
        app.unverifiable() if fault == UNVERIFIABLE else contextlib.nullcontext(),
    ):
        done = app.change(change)
    if change == "key":
        app.inject_fault("")

    if is_rolled_back:
        with app.under_load():
            until(lambda: app.deployed() == deployed, f"the working version, after {done}")
            until(lambda: "crash" in json.dumps(app.ls_row()) + done.stderr, "the cause")
            app.until_healthy(despite="errors")
            app.call.until(updating=False)
    else:
        assert done.code == (125 if fault == UNVERIFIABLE else 1), done
        assert re.search(CAUSES[fault], done.stderr), done
        # A rollback stops the working version first, so calls may fail until it is back.
        excused = "errors" if change == "rollback" else ""
        assert {*outcomes} <= {good} or excused
        assert app.deployed() == deployed
        app.until_healthy(despite=excused)
    assert [app.call() for _ in range(5)] == [good] * 5


@on_backends(["state"], [local("awake"), swarm("awake")])
def test_a_secret_that_works_reaches_new_replicas_without_a_failed_call(app: WebApp) -> None:
    assert app.deploy(1).code == 0
    with app.under_load() as outcomes:
        assert (done := app.change("secret")).code == 0, done
    assert {outcome.split()[1] for outcome in map(str, outcomes)} <= {"first", "second"}, outcomes
    assert app.call().split()[1] == "second"
    assert [version.number for version in app.backend.versions(app.name)] == [1]


@on_backends(["state"], [local("awake"), swarm("awake")])
def test_force_replaces_a_secret_although_the_preflight_would_fail(app: WebApp) -> None:
    assert app.deploy(1).code == 0
    app.inject_fault("crash at import")
    force = ("secret", "create", app.secret, "--replace", "--force")
    done = app.funker.ok(*force, stdin=b"second")
    assert f"{app.name} hasn't started with the new value of {app.secret}" in done.stderr
    # Without a health check, a swarm stops the old replica although the new one crashes.
    assert f"in use by {app.name}:" in done.stderr or " first " not in str(app.outcome())
    app.inject_fault("")
    until(lambda: " second " in str(app.outcome()), "the new value")
    assert "warning" not in app.funker.ok(*force, stdin=b"third").stderr
    assert app.call().split()[1] == "third"


@on_backends(["state"], [local("awake"), swarm("awake")])
def test_an_update_without_replicas_is_verified_too(app: WebApp) -> None:
    assert app.deploy(1).code == 0
    app.inject_fault("crash at import", spared=app.call())
    assert (done := app.deploy(2, "--replicas", "0")).code == 1, done
    assert app.call().startswith("1 ")


@pytest.mark.parametrize("state", ["awake"])
def test_a_rollback_to_a_version_whose_secret_is_gone_is_refused(app: WebApp) -> None:
    removed = f"{app.secret}-old"
    app.funker.ok("secret", "create", removed, stdin=b"old")
    assert app.deploy(1, "--secret", removed).code == 0
    assert app.deploy(2).code == 0
    app.funker.ok("secret", "rm", "-y", removed)
    done = app.change("rollback")
    assert done.code != 0
    assert f"no secret {removed}" in done.stderr
    assert app.call().startswith("2 ")


@pytest.mark.parametrize("state", ["awake"])
def test_an_interrupted_rollback_brings_back_the_version_that_it_stopped(app: WebApp) -> None:
    for version in (1, 2):
        assert app.deploy(version).code == 0
    good, deployed = app.call(), app.deployed()
    app.inject_fault("hang", spared=good)

    def interrupt(step: str) -> None:
        if "replicas up" in step:
            raise KeyboardInterrupt

    first = app.backend.versions(app.name)[-1]
    with progress_handler(interrupt), pytest.raises(KeyboardInterrupt):
        app.backend.roll_back(first, about=DeployInfo())
    assert app.deployed() == deployed
    until(lambda: app.outcome() == good, "the version that was stopped")
