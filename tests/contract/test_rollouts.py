"""No change to a function lets a broken or unverified version replace a working one.

The test matrix combines each kind of change, each fault, and a function that is running or scaled
to zero. Every run tests a diagonal of the matrix, and `scripts/test release` tests all of it.
"""

from __future__ import annotations

import contextlib
import itertools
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
from tests.command_line import Finished, Funker
from tests.contract.conftest import Platform
from tests.swarm.forwarder import forwarding
from tests.waiting import until

APP = Path(__file__).parent / "breakable"
CHANGES = ("deploy", "rollback", "rebuild", "canary", "secret", "key")
IDLE_S = 2
LATE, UNVERIFIABLE = "crash after 5 s", "can't be verified"
#: By fault, what the command's error has to say.
CAUSES = {
    "crash at import": "the database refuses the password",
    "hang": "longer than|doesn't listen|didn't listen|nothing listens",
    "wrong port": "port",
    LATE: "crash",
    # A canary needs the controller, so it fails before it changes anything.
    UNVERIFIABLE: "can't verify|no local controller|can't reach unix:",
}
#: What every run tries: each change, each fault and both states at least once.
DIAGONAL = {
    ("deploy", "hang", "asleep"),
    ("deploy", UNVERIFIABLE, "awake"),
    ("rollback", "crash at import", "awake"),
    ("rebuild", "crash at import", "asleep"),
    ("canary", "wrong port", "awake"),
    ("secret", LATE, "awake"),
    ("key", "crash at import", "asleep"),
}
#: The command line of a later release, whose runtime has one more file.
LATER_RELEASE = """
from funker.images import runtime
files = {**runtime.runtime_files(), "funker_runtime/later.py": b""}
runtime.runtime_files = lambda: files
from funker.cli.main import main
main()
"""


def cases() -> Iterator[object]:
    for case in itertools.product(CHANGES, CAUSES, ("awake", "asleep")):
        marks = () if case in DIAGONAL else pytest.mark.release
        yield pytest.param(*case, marks=marks, id="-".join(case).replace(" ", "_"))


class Site:
    """A web app with a secret, as an operator sees and changes it."""

    def __init__(self, platform: Platform, world: Path, *, sleeps: bool) -> None:
        self.backend, self.name = platform.backend, platform.name("site")
        self.call = platform.function(self.name)
        self.secret, self._world = f"{self.name}-token", world
        self.environ = {**os.environ, "FUNKER_BACKEND": self.backend.name}
        self._options = [
            *("--port", "8000", "--command", "python3 app.py"),
            *("--secret", f"source={self.secret},target=token"),
            *("-e", f"WORLD={world}", "-e", "FUNKER_LOAD_TIMEOUT=10s"),
            *(("--min", "0", "--idle", f"{IDLE_S}s") if sleeps else ()),
        ]
        if self.backend.name == "local":
            self.environ["FUNKER_STATE_DIR"] = self.backend.location
        else:
            self._options += ["--mount", f"type=bind,source={world},target={world}"]
        self.funker = Funker(self.environ)
        self.break_with("")
        self.funker.ok("secret", "create", self.secret, stdin=b"first")

    def break_with(self, fault: str, *, spared: str = "") -> None:
        """Give the fault to every process that starts from now on, except those of one version."""
        (new := self._world / "new").write_text(json.dumps({"fault": fault, "spared": spared}))
        new.replace(self._world / "fault")

    def deploy(self, version: int, *options: str) -> Finished:
        variable = ("-e", f"VERSION={version}")
        return self.funker("deploy", APP, self.name, *self._options, *variable, *options)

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

    def listed(self) -> dict:
        """Return the function's row in `funker ls`. A canary would be another row."""
        rows = self.funker.ok("ls", "-o", "json").json
        rows = [row for row in rows if row["name"].startswith(self.name)]
        return rows[0] if len(rows) == 1 else {}

    def until_healthy(self, *, despite: str = "") -> None:
        """Wait until `funker ls` shows nothing bad, except this kind of trouble."""
        problems: list[object] = []

        def is_healthy() -> bool:
            troubles = self.listed().get("troubles", [{"level": "bad", "kind": "not listed"}])
            problems[:] = [t for t in troubles if t["level"] == "bad" and t["kind"] != despite]
            return not problems

        until(is_healthy, ("a healthy row in `funker ls`, but it has", problems))

    def is_asleep(self) -> bool:
        """Whether no replica runs, and no earlier call can still make the autoscaler start one."""
        function = self.backend.find(self.name)
        row = self.listed()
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
    def visited(self) -> Iterator[list[object]]:
        """Call the app all the time. Yields the responses and errors."""
        outcomes: list[object] = []
        done = threading.Event()

        def visit() -> None:
            while not done.wait(0.1):
                outcomes.append(self.outcome())

        (visitor := threading.Thread(target=visit)).start()
        try:
            yield outcomes
        finally:
            done.set()
            visitor.join()

    @contextlib.contextmanager
    def unverifiable(self) -> Iterator[None]:
        """Keep commands from asking replicas: the agent hangs, or the engine starts no relay."""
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
def site(platform: Platform, state: str) -> Iterator[Site]:
    with tempfile.TemporaryDirectory(dir="/tmp") as world:
        Path(world).chmod(0o755)
        site = Site(platform, Path(world), sleeps=state == "asleep")
        try:
            yield site
        finally:
            site.funker("rm", "-y", site.name)
            site.funker.ok("secret", "rm", "-y", site.secret)


@pytest.mark.parametrize(("change", "fault", "state"), [*cases()])
def test_a_broken_change_leaves_the_working_version(
    site: Site, change: str, fault: str, state: str
) -> None:
    if change == "rebuild" and site.backend.name == "local":
        pytest.skip("local functions have no runtime of their own")
    for version in (1, 2) if change == "rollback" else (2,):
        assert (first := site.deploy(version)).code == 0, first
    good, deployed = site.call(), site.deployed()
    if state == "asleep":
        until(site.is_asleep, "sleep")
    # A late crash of a new version shows only after the command has ended.
    is_taken_back = fault == LATE and change not in ("secret", "key")
    needs_calls = state == "awake" or (is_taken_back and change == "canary")

    site.break_with(fault, spared="" if change == "key" else good)
    with (
        site.visited() if needs_calls else contextlib.nullcontext([]) as outcomes,
        site.unverifiable() if fault == UNVERIFIABLE else contextlib.nullcontext(),
    ):
        done = site.change(change)
    if change == "key":
        site.break_with("")

    if is_taken_back:
        with site.visited():
            until(lambda: site.deployed() == deployed, f"the working version, after {done}")
            until(lambda: "crash" in json.dumps(site.listed()) + done.stderr, "the cause")
            site.until_healthy(despite="errors")
            site.call.until(updating=False)
    else:
        assert done.code == (125 if fault == UNVERIFIABLE else 1), done
        assert re.search(CAUSES[fault], done.stderr), done
        # A rollback stops the working version first, so calls may fail until it is back.
        excused = "errors" if change == "rollback" else ""
        assert {*outcomes} <= {good} or excused
        assert site.deployed() == deployed
        site.until_healthy(despite=excused)
    assert [site.call() for _ in range(5)] == [good] * 5


@pytest.mark.parametrize("state", ["awake"])
def test_a_secret_that_works_reaches_new_replicas_without_a_failed_call(site: Site) -> None:
    assert site.deploy(1).code == 0
    with site.visited() as outcomes:
        assert (done := site.change("secret")).code == 0, done
    assert {outcome.split()[1] for outcome in map(str, outcomes)} <= {"first", "second"}, outcomes
    assert site.call().split()[1] == "second"
    assert [version.number for version in site.backend.versions(site.name)] == [1]


@pytest.mark.parametrize("state", ["awake"])
def test_force_replaces_a_secret_although_the_preflight_would_fail(site: Site) -> None:
    assert site.deploy(1).code == 0
    site.break_with("crash at import")
    site.funker.ok("secret", "create", site.secret, "--replace", "--force", stdin=b"second")
    site.break_with("")
    until(lambda: " second " in str(site.outcome()), "the new value")


@pytest.mark.parametrize("state", ["awake"])
def test_an_update_without_replicas_is_verified_too(site: Site) -> None:
    assert site.deploy(1).code == 0
    site.break_with("crash at import", spared=site.call())
    assert (done := site.deploy(2, "--replicas", "0")).code == 1, done
    assert site.call().startswith("1 ")


@pytest.mark.parametrize("state", ["awake"])
def test_a_rollback_to_a_version_whose_secret_is_gone_is_refused(site: Site) -> None:
    removed = f"{site.secret}-old"
    site.funker.ok("secret", "create", removed, stdin=b"old")
    assert site.deploy(1, "--secret", removed).code == 0
    assert site.deploy(2).code == 0
    site.funker.ok("secret", "rm", "-y", removed)
    done = site.change("rollback")
    assert done.code != 0
    assert f"no secret {removed}" in done.stderr
    assert site.call().startswith("2 ")


@pytest.mark.parametrize("state", ["awake"])
def test_an_interrupted_rollback_brings_back_the_version_that_it_stopped(site: Site) -> None:
    for version in (1, 2):
        assert site.deploy(version).code == 0
    good, deployed = site.call(), site.deployed()
    site.break_with("hang", spared=good)

    def interrupt(step: str) -> None:
        if "replicas up" in step:
            raise KeyboardInterrupt

    first = site.backend.versions(site.name)[-1]
    with progress_handler(interrupt), pytest.raises(KeyboardInterrupt):
        site.backend.roll_back(first, about=DeployInfo())
    assert site.deployed() == deployed
    until(lambda: site.outcome() == good, "the version that was stopped")
