"""Functions, keys, jobs and waiting calls survive an upgrade from an older release."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import docker
import pytest

from funker.spec.canary import weight_of
from tests.cluster import another_lab
from tests.command_line import COMMAND_TIMEOUT_S, Finished, Funker
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.journeys.access import App
from tests.journeys.waiting_workflows import ORDER, Order
from tests.ports import free_port
from tests.releases import FIRST, PREVIOUS, WITHOUT_ROLLOUT_RECORDS, WITHOUT_WORKFLOWS, unpacked
from tests.waiting import WAIT_TIMEOUT_S, until

SOURCE = """
import os
def handle(x=1):
    return f"{os.environ['GREETING']} {x}"
"""
WITH_STEPS = """
import time, funker
def handle(nap):
    charged_at = funker.step("charge", time.time)
    if nap:
        funker.sleep(nap)
    return [charged_at, funker.wait_for("approval", within="1h")]
"""


@pytest.fixture(
    params=[
        *(pytest.param(old, marks=pytest.mark.release) for old in WITHOUT_WORKFLOWS[:-1]),
        WITHOUT_WORKFLOWS[-1],
    ]
)
def release(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return unpacked(request.param, tmp_path)


@pytest.fixture
def machine() -> Iterator[Machine]:
    with TemporaryMachine() as machine:
        yield machine


def python_path(release: Path) -> str:
    return f"{release}:{release}/runtime/python"


def run_release(release: Path, environ: Mapping[str, str], *words: str | Path) -> Finished:
    """Run a command of an old release."""
    done = subprocess.run(
        [sys.executable, "-m", "funker.cli.main", *map(str, words)],
        cwd=release,
        env={**environ, "PYTHONPATH": python_path(release)},
        capture_output=True,
        timeout=COMMAND_TIMEOUT_S,
        check=False,
    )
    out, err = done.stdout.decode(), done.stderr.decode()
    assert done.returncode == 0, err
    return Finished(done.returncode, out, err, done.stdout)


def test_functions_keys_jobs_and_calls_survive_an_upgrade(release: Path, machine: Machine) -> None:
    environ = {**machine.environ, "FUNKER_BACKEND": "local", "FUNKER_HTTP": "off"}
    before = partial(run_release, release, environ)
    before("up")
    flags = ("--isolation", "process", "-e", "GREETING=hello", "--min", "0", "--schedule", "@daily")
    before("deploy", machine.write(SOURCE, "greet"), *flags)
    before("keys", "create", "ann", "--call", "greet")
    done = before("submit", "greet", "x=2").stdout.strip()
    assert before("jobs", "result", done).stdout == "hello 2"
    later = before("submit", "greet", "x=3", "--delay", "1h").stdout.strip()

    before("deploy", machine.write(SOURCE, "late"), "-e", "GREETING=at last")
    before("scale", "late", "0")
    with subprocess.Popen(
        [sys.executable, "-c", "import funker; print(funker.call('late', x=5))"],
        cwd=release,
        env={**environ, "PYTHONPATH": python_path(release)},
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        machine.until_queued("late")
        # The old controller still runs, as in any upgrade.
        machine.funker.ok("--backend", "local", "up", "--http", "off")
        machine.funker.ok("scale", "late", "1")
        assert program.communicate(timeout=WAIT_TIMEOUT_S) == ("at last 5\n", None)
    assert machine.call("greet", x=4) == "hello 4"
    assert machine.funker.ok("jobs", "result", done).stdout == "hello 2"
    (waiting,) = machine.funker.ok("jobs", "ls", "--state", "waiting", "--json").json
    assert waiting["id"] == later
    assert machine.backend.find("greet").spec.triggers.schedule == "@daily"
    assert "ann" in [key["name"] for key in machine.funker.ok("keys", "ls", "--json").json]

    store = next(machine.root.rglob("jobs.db"))
    program = f"from funker.jobs.store import Store; Store({str(store)!r})"
    older = subprocess.run(
        [sys.executable, "-c", program], cwd=release, capture_output=True, text=True, check=False
    )
    assert "version 3" in older.stderr


def test_jobs_that_wait_between_steps_survive_an_upgrade(machine: Machine, tmp_path: Path) -> None:
    environ = {**machine.environ, "FUNKER_BACKEND": "local", "FUNKER_HTTP": "off"}
    before = partial(run_release, unpacked(PREVIOUS, tmp_path), environ)
    before("up")
    before("deploy", machine.write(WITH_STEPS, "order"), "--isolation", "process")
    waiting, sleeping = (before("submit", "order", f"nap={s}").stdout.strip() for s in (0, 15))
    until(lambda: "approval" in before("jobs", "steps", waiting).stdout, "the wait")
    until(lambda: "sleep" in before("jobs", "steps", sleeping).stdout, "the sleep")
    charged_by = time.time()

    machine.funker.ok("--backend", "local", "up", "--http", "off")

    for job in (waiting, sleeping):
        machine.funker.ok("jobs", "answer", job, "approval", '{"by": "ann"}')
        charged_at, approval = machine.funker.ok("jobs", "result", job).json
        assert charged_at < charged_by, "the step ran again"
        assert approval == {"by": "ann"}


def test_workflows_that_wait_for_children_survive_an_upgrade(
    machine: Machine, tmp_path: Path
) -> None:
    environ = {**machine.environ, "FUNKER_BACKEND": "local", "FUNKER_HTTP": "off"}
    before = partial(run_release, unpacked(WITHOUT_ROLLOUT_RECORDS, tmp_path), environ)
    before("up")
    before("deploy", machine.write(ORDER, "order"), "--isolation", "process")
    order = Order(before)

    machine.funker.ok("--backend", "local", "up", "--http", "off")

    order.finish(machine.funker.ok)


@pytest.fixture
def swarm() -> Iterator[Mapping[str, str]]:
    """The variables for a new swarm, which has nothing that a later release has stored."""
    if reason := os.environ.get("FUNKER_NO_ENGINE", ""):
        pytest.skip(reason)
    with (
        contextlib.closing(docker.from_env(timeout=COMMAND_TIMEOUT_S)) as engine,
        another_lab(engine, nodes=1) as cluster,
    ):
        yield {**os.environ, **cluster.env, "FUNKER_BACKEND": "swarm"}


def write_handler(handler: str, directory: Path) -> Path:
    directory.mkdir()
    (directory / "handler.py").write_text(handler)
    return directory


@pytest.mark.swarm
def test_a_swarm_s_job_that_waits_between_steps_survives_an_upgrade(
    swarm: Mapping[str, str], tmp_path: Path
) -> None:
    before, funker = partial(run_release, unpacked(PREVIOUS, tmp_path), swarm), Funker(swarm)
    before("up")
    before("deploy", write_handler(WITH_STEPS, tmp_path / "order"), "--isolation", "process")
    job = before("submit", "order", "nap=0").stdout.strip()
    until(lambda: "approval" in before("jobs", "steps", job).stdout, "the wait")
    charged_by = time.time()

    assert "updated the service funker_jobs" in funker.ok("up").stdout

    funker.ok("jobs", "answer", job, "approval", '{"by": "ann"}')
    charged_at, approval = funker.ok("jobs", "result", job).json
    assert charged_at < charged_by, "the step ran again"
    assert approval == {"by": "ann"}


@pytest.mark.release
@pytest.mark.swarm
@pytest.mark.parametrize("commit", [FIRST, *WITHOUT_WORKFLOWS])
def test_a_swarm_s_functions_and_jobs_survive_an_upgrade(
    commit: str, swarm: Mapping[str, str], tmp_path: Path
) -> None:
    before, funker = partial(run_release, unpacked(commit, tmp_path), swarm), Funker(swarm)
    before("up")
    source = write_handler(SOURCE, tmp_path / "greet")
    before("deploy", source, "--isolation", "process", "-e", "GREETING=hello")
    waiting = [
        before("submit", "greet", f"x={number}", "--delay", "90s").stdout.strip()
        for number in range(3 if commit != FIRST else 0)  # the first release has no jobs
    ]
    funker.ok("up")
    assert funker.ok("call", "greet", "x=5").stdout == "hello 5"
    for number, job in enumerate(waiting):
        assert funker.ok("jobs", "result", job).stdout == f"hello {number}"


def start_canary(funker, machine, stack):
    """Deploy `greet`, and start a canary whose command keeps running. Return that command."""
    source = machine.write(SOURCE, "greet")
    funker("deploy", source, "--isolation", "none", "-e", "GREETING=old")
    words = ("deploy", source, "--isolation", "none", "-e", "GREETING=new", "--canary", "90%")
    command = stack.enter_context(ThreadPoolExecutor(1)).submit(funker, *words)
    functions = machine.backend.functions
    until(lambda: any(weight_of(item.labels) and item.running for item in functions()), "a canary")
    return command


def test_a_canary_started_by_the_last_release_is_promoted_after_an_upgrade(
    machine: Machine, tmp_path: Path
) -> None:
    environ = {**machine.environ, "FUNKER_BACKEND": "local", "FUNKER_HTTP": "off"}
    before = partial(run_release, unpacked(WITHOUT_ROLLOUT_RECORDS, tmp_path), environ)
    before("up")
    with contextlib.ExitStack() as stack:
        command = start_canary(before, machine, stack)
        machine.funker.ok("--backend", "local", "up", "--http", "off")
        until(lambda: [machine.call("greet") for _ in range(10)] and command.done(), "a decision")
    assert "promoted: 0 of" in command.result().stderr
    assert [*machine.backend.deployed()] == ["greet"]
    assert [version.number for version in machine.backend.versions("greet")] == [2, 1]
    assert machine.call("greet") == "new 1"


def test_commands_work_with_a_controller_that_stores_no_rollouts(
    machine: Machine, tmp_path: Path
) -> None:
    port = free_port()
    environ = {**machine.environ, "FUNKER_BACKEND": "local"}
    run_release(unpacked(WITHOUT_ROLLOUT_RECORDS, tmp_path), environ, "up", "--http", str(port))
    with contextlib.ExitStack() as stack:
        command = start_canary(machine.funker.ok, machine, stack)
        until(lambda: [machine.call("greet") for _ in range(10)] and command.done(), "a decision")
    assert "promoted: 0 of" in command.result().stderr

    app = App(machine.funker, f"127.0.0.1:{port}", "app", "public", token="")
    assert app.deploy(1, "narrow").code == 0
    with app.under_load():
        for version, access in ((2, "wide"), (3, "narrow")):
            assert (done := app.deploy(version, access, START_S="1")).code == 0, done
            assert app.request().is_wide == (access == "wide")
