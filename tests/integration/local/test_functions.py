"""Functions on the local backend: deployed, called, listed, scaled and removed."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from funker.backends.errors import DeployFailed, ImageMissing, NoController, Unsupported
from funker.protocol.errors import FunctionCrashed, FunctionError, FunctionNotFound, InitFailed
from funker.spec import FunctionSpec
from funker.spec.settings_table import field_of
from tests.command_line import Finished
from tests.waiting import until

EXAMPLES = Path(__file__).resolve().parents[3] / "examples"
ADD = """
def handle(x, y):
    return x + y
"""
SLOW = """
import time

def handle(seconds):
    time.sleep(seconds)
    return "done"
"""


@pytest.fixture
def running_machine(shared_machine):
    """One controller for all of these tests."""
    return shared_machine


def run_funker(machine, *words: str) -> Finished:
    """Run a `funker` command on this backend. The command must succeed."""
    return machine.funker.ok("--backend", "local", *words)


def test_a_function_is_deployed_called_scaled_and_removed(running_machine) -> None:
    deployed = running_machine.deploy(ADD, replicas=2)
    assert (deployed.outcome, deployed.replicas, deployed.warnings) == ("created", 2, ())
    assert [running_machine.call(x=number, y=2) for number in range(6)] == [2, 3, 4, 5, 6, 7]
    (listed,) = running_machine.backend.functions()
    assert (listed.name, listed.wanted, listed.image) == ("add", 2, deployed.image)
    running_machine.backend.scale("add", 3)
    assert running_machine.backend.find("add").wanted == 3
    assert len(running_machine.replicas()) == 3
    running_machine.backend.scale("add", 0)
    until(lambda: running_machine.replicas() == [], "the end of all replicas")
    running_machine.backend.scale("add", 1)
    assert running_machine.call(x=1, y=2) == 3
    running_machine.backend.remove("add")
    assert running_machine.backend.functions() == []
    with pytest.raises(FunctionNotFound, match='no function "add"'):
        running_machine.backend.find("add")
    assert list(running_machine.state.logs.glob("add*")) == []


def test_each_call_has_a_process_and_a_scratch_directory_of_its_own(running_machine) -> None:
    running_machine.deploy(
        """
        import os, pathlib, tempfile

        def handle():
            pathlib.Path(tempfile.gettempdir(), "mine").touch()
            locked = pathlib.Path.home() / "locked"
            locked.mkdir()
            (locked / "file").touch()
            locked.chmod(0)
            return [os.getpid(), tempfile.gettempdir(), os.listdir(tempfile.gettempdir())]
        """
    )
    first, second = running_machine.call(), running_machine.call()
    assert first[0] != second[0]
    assert first[1] != second[1]
    assert sorted(second[2]) == ["locked", "mine"]
    until(lambda: not Path(first[1]).exists(), "the end of the first one's scratch directory")


def test_no_call_writes_to_the_source_that_all_share(running_machine) -> None:
    """This holds for root as well, although root may ignore the modes of files."""
    running_machine.deploy("""
import os

def handle():
    try:
        open("note.txt", "w").close()
    except OSError as error:
        return [type(error).__name__, os.listdir(".")]
""")
    assert running_machine.call() == [
        ("PermissionError", "OSError")[os.geteuid() == 0],
        ["__pycache__", "handler.py"],
    ]


def test_a_function_gets_its_own_environment_and_none_of_the_users(
    running_machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    running_machine.deploy(
        """
        import os

        def handle():
            return dict(os.environ)
        """,
        env={"COLOUR": "blue", "LANG": "xx"},
        timeout="7s",
    )
    environ = running_machine.call()
    assert (environ["COLOUR"], environ["LANG"]) == ("blue", "xx")
    assert (environ["FUNKER_FUNCTION"], environ["FUNKER_TIMEOUT"]) == ("add", "7")
    assert "XDG_CACHE_HOME" not in environ
    assert environ["HOME"] == environ["TMPDIR"] != os.environ["HOME"]


def test_a_function_sees_no_library_of_the_command_line(running_machine) -> None:
    running_machine.deploy(
        """
        import importlib.util

        def handle():
            names = ("docker", "pydantic", "pip", "pytest", "funker.cli", "zmq", "funker.client")
            return [name for name in names if importlib.util.find_spec(name)]
        """
    )
    assert running_machine.call() == ["zmq", "funker.client"]


def test_functions_call_each_other(running_machine) -> None:
    running_machine.deploy(ADD)
    running_machine.deploy(
        """
        import funker

        def handle(x):
            return funker.call("add", x=x, y=x)
        """,
        "double",
    )
    assert running_machine.call("double", x=4) == 8


def test_the_source_may_change_while_its_function_runs(running_machine) -> None:
    running_machine.deploy(ADD)
    source = running_machine.write("def handle(x, y): return x * y")
    assert [running_machine.call(x=3, y=4) for _ in range(3)] == [7, 7, 7]
    assert running_machine.deploy_source(source).outcome == "updated"
    assert [running_machine.call(x=3, y=4) for _ in range(3)] == [12, 12, 12]
    assert running_machine.deploy_source(source).outcome == "unchanged"


def test_changes_that_dont_affect_replicas_restart_none(running_machine) -> None:
    running_machine.deploy(ADD)
    (before,) = running_machine.replicas()
    deployed = running_machine.deploy(ADD, replicas=2, labels={"team": "blue"})
    assert (deployed.outcome, deployed.restarted) == ("updated", False)
    assert before["pid"] in [replica["pid"] for replica in running_machine.replicas()]


def test_no_call_fails_while_a_function_is_updated(running_machine) -> None:
    version = "def handle(): return {}"
    running_machine.deploy(version.format(1), replicas=2)
    results: list[int] = []
    stop = threading.Event()

    def call() -> None:
        while not stop.is_set():
            results.append(running_machine.call())

    thread = threading.Thread(target=call)
    thread.start()
    try:
        running_machine.deploy(version.format(2), replicas=2)
        seen = len(results)
        until(lambda: len(results) > seen + 3, "more results")
    finally:
        stop.set()
        thread.join()
    # Both versions serve during the deploy, and only the new version afterwards.
    assert set(results[: seen + 1]) <= {1, 2}
    assert set(results[seen + 1 :]) == {2}


def test_a_broken_update_is_reverted(running_machine) -> None:
    running_machine.deploy(ADD)
    with pytest.raises(DeployFailed, match="ZeroDivisionError") as failed:
        running_machine.deploy("1 / 0")
    assert 'handler.py", line 1' in failed.value.traceback
    assert failed.value.hint.endswith("The version of add that was deployed before stays in place.")
    assert [running_machine.call(x=number, y=1) for number in range(3)] == [1, 2, 3]
    assert running_machine.backend.find("add").warnings == ()


def test_the_old_version_serves_during_a_broken_update(running_machine) -> None:
    running_machine.deploy(ADD)
    source = running_machine.write("import time; time.sleep(2); 1 / 0")
    errors: list[Exception] = []

    def deploy() -> None:
        try:
            running_machine.deploy_source(source)
        except DeployFailed as error:
            errors.append(error)

    thread = threading.Thread(target=deploy)
    thread.start()
    call_count = 0
    while thread.is_alive():
        assert running_machine.call(x=call_count, y=1) == call_count + 1
        call_count += 1
    thread.join()
    assert errors
    assert call_count > 3


def test_callers_of_a_new_function_that_cant_load_get_the_error(running_machine) -> None:
    with pytest.raises(DeployFailed, match="ModuleNotFoundError"):
        running_machine.deploy("import nowhere")
    with pytest.raises(InitFailed, match="nowhere"):
        running_machine.call()
    assert "nowhere" in running_machine.backend.find("add").warnings[0]
    assert running_machine.deploy(ADD).outcome == "updated"
    assert running_machine.call(x=1, y=2) == 3


def test_errors_of_a_function_have_the_usual_types(running_machine) -> None:
    running_machine.deploy(
        """
        import os

        def handle(way):
            print("so far", flush=True)
            os._exit(3) if way == "crash" else int(way)
        """
    )
    with pytest.raises(FunctionError, match="ValueError"):
        running_machine.call(way="x")
    with pytest.raises(FunctionCrashed, match="status 3") as crashed:
        running_machine.call(way="crash")
    assert crashed.value.output_tail == "so far\n"


def test_removing_a_function_waits_for_its_call(running_machine) -> None:
    running_machine.deploy(SLOW)
    wait_for_result = running_machine.call_in_background(seconds=1)
    until(lambda: _running(running_machine), "the call to run")
    running_machine.backend.remove("add")
    assert wait_for_result() == "done"


def test_functions_outlive_their_controller(running_machine) -> None:
    running_machine.deploy(ADD)
    assert (
        running_machine.down()[-1]
        == "1 function stays: `funker up --backend local` starts them again"
    )
    assert running_machine.is_clean()
    (listed,) = running_machine.backend.functions()
    assert (listed.wanted, listed.running) == (1, 0)
    running_machine.backend.scale("add", 2)
    running_machine.up()
    assert running_machine.call(x=1, y=2) == 3
    until(
        lambda: len(running_machine.replicas()) == 2, "as many replicas as were asked for meanwhile"
    )


def test_calls_that_wait_run_after_down_and_up(running_machine) -> None:
    running_machine.deploy(ADD)
    running_machine.backend.scale("add", 0)
    with subprocess.Popen(
        [sys.executable, "-c", "import funker; print(funker.call('add', x=1, y=2))"],
        env=running_machine.environ,
        stdout=subprocess.PIPE,
        text=True,
    ) as program:
        running_machine.until_queued()
        running_machine.down()
        running_machine.up()
        running_machine.backend.scale("add", 1)
        assert program.communicate(timeout=60) == ("3\n", None)


def test_down_waits_for_calls(running_machine) -> None:
    running_machine.deploy(SLOW)
    wait_for_result = running_machine.call_in_background(seconds=1)
    until(lambda: _running(running_machine), "the call to run")
    running_machine.down()
    assert wait_for_result() == "done"


def test_without_a_controller_nothing_is_deployed(machine) -> None:
    with pytest.raises(NoController, match="no local controller"):
        machine.deploy(ADD)
    assert machine.backend.functions() == []


@pytest.mark.parametrize(
    ("option", "value"),
    [
        ("network", [{"name": "other"}]),
        ("constraint", ["node.role==manager"]),
        ("limit_cpu", 0.5),
        ("limit_memory", "64m"),
        ("reserve_cpu", 0.5),
        ("reserve_memory", "64m"),
        ("generic_resource", ["gpu=1"]),
        ("limit_pids", 64),
        ("user", "root"),
        ("cap_add", ["NET_RAW"]),
    ],
)
def test_settings_that_need_an_engine_are_errors(machine, option: str, value: object) -> None:
    setting: Any = {field_of(option): value}
    spec = FunctionSpec(name="add", image="sha256:" + "0" * 64, **setting)
    with pytest.raises(Unsupported, match=f"^{option.replace('_', '-')}: ") as refused:
        machine.backend.deploy(spec)
    assert refused.value.hint


def test_a_missing_snapshot_is_an_error(running_machine) -> None:
    with pytest.raises(ImageMissing) as missing:
        running_machine.backend.deploy(FunctionSpec(name="add", image="sha256:" + "0" * 64))
    assert missing.value.hint == "Deploy it again."


def test_neither_the_backend_nor_its_processes_need_docker(running_machine) -> None:
    code = "import sys, {}; sys.exit(any(name in sys.modules for name in ('docker', 'requests')))"
    for module in ("backend", "agent", "fleet"):
        command = [sys.executable, "-c", code.format(f"funker.backends.local.{module}")]
        assert os.spawnv(os.P_WAIT, sys.executable, command) == 0


def _running(machine) -> bool:
    with machine.backend.controller() as controller:
        return bool(controller.query("status")["functions"]["add"]["busy"])


def test_all_calls_of_a_burst_succeed(running_machine) -> None:
    running_machine.deploy(ADD, replicas=4)
    waits = [running_machine.call_in_background(x=number, y=1) for number in range(20)]
    assert [wait() for wait in waits] == list(range(1, 21))


def test_ls_warns_when_replica_starts_limit_the_throughput(machine) -> None:
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(cores)})  # one core starts few replicas
    try:
        machine.up()
    finally:
        os.sched_setaffinity(0, cores)
    machine.deploy(ADD, replicas=8)

    def warning() -> str:
        run_funker(machine, "call", "add", "x=1", "y=2", "--repeat", "50", "--concurrency", "8")
        return run_funker(machine, "ls").stderr

    until(lambda: "`funker update NAME --isolation process`" in warning(), "the warning")
    machine.deploy(ADD, replicas=1, isolation="process")
    until(lambda: "--isolation" not in warning(), "its end")


@pytest.mark.parametrize("example", ["add", "program"])
def test_the_add_examples_run(running_machine, example: str) -> None:
    running_machine.deploy_source(EXAMPLES / example, example)
    assert running_machine.call(example, x=1, y=2) == 3


def test_the_wordcount_and_fanout_examples_run(running_machine) -> None:
    running_machine.deploy_source(EXAMPLES / "wordcount", "wordcount", replicas=3)
    running_machine.deploy_source(EXAMPLES / "fanout", "fanout", env={"PARTS": "3"})
    assert running_machine.call("fanout", b"a b\na c\nd a\n")["counts"]["a"] == 3


def test_the_example_of_a_program_runs(running_machine) -> None:
    running_machine.deploy_source(EXAMPLES / "exec-wc", "count")
    assert running_machine.call("count", b"a b\na c\nd a\n") == {
        "lines": 3,
        "words": 6,
        "bytes": 12,
    }


def test_the_command_of_a_dockerfile_is_run(running_machine) -> None:
    source = running_machine.sources / "upper"
    source.mkdir()
    (source / "Dockerfile").write_text("FROM funker-python\nCOPY . .\nCMD tr a-z A-Z < words\n")
    (source / "words").write_text("to be\n")
    running_machine.deploy_source(source, "upper")
    assert running_machine.call("upper") == "TO BE\n"


def test_the_example_with_a_requirement_runs(running_machine) -> None:
    running_machine.deploy_source(EXAMPLES / "thumbnail", "thumbnail")
    png = running_machine.call("thumbnail", (EXAMPLES / "thumbnail" / "picture.jpg").read_bytes())
    assert png[:8] == b"\x89PNG\r\n\x1a\n"


def test_any_program_of_the_user_calls_functions_without_settings(running_machine) -> None:
    running_machine.deploy(ADD)
    done = subprocess.run(
        [sys.executable, "-c", "import funker; print(funker.call('add', x=1, y=2))"],
        env=running_machine.environ,
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    assert done.stdout == "3\n"
