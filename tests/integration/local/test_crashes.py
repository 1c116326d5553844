"""After `kill -9` of any process, the next call succeeds and nothing is left behind."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from funker.backends.errors import NoController
from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.errors import ReplicaLost, RouterUnavailable
from funker.router.core.recovery import GUARANTEED_RETENTION_S
from tests.waiting import WAIT_TIMEOUT_S, until

ADD = "def handle(x, y): return x + y"
#: Writes a character to a file for each run, then sleeps.
COUNTED = """
import os, time

def handle(file, seconds):
    with open(file, "a") as runs:
        runs.write("x")
    time.sleep(seconds)
    return "done"
"""


def _agent(machine) -> int:
    return int(machine.status()["pid"])


def _child(name: str) -> Callable[[Any], int]:
    def find(machine) -> int:
        until(lambda: machine.status()["children"][name], f"the {name}")
        return int(machine.status()["children"][name])

    return find


def _main_process(machine) -> int:
    return int(machine.replicas()[0]["pid"])


def _worker(machine) -> int:
    workers: list[str] = []

    def has_worker() -> bool:  # a replica that has just finished a call has no worker
        first = machine.replicas()[0]
        main_pid = first["pid"]
        with contextlib.suppress(OSError):
            if first["state"] == "ready":
                workers.extend(
                    Path(f"/proc/{main_pid}/task/{main_pid}/children").read_text().split()
                )
        return bool(workers)

    until(has_worker, "a worker")
    return int(workers[0])


def _kill(machine, find: Callable[[Any], int]) -> None:
    until(lambda: machine.replicas()[0]["state"] == "ready", "a replica that is ready")
    pid = parent = 0

    def killed() -> bool:
        nonlocal pid, parent
        pid = find(machine)
        try:
            parent = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError, FileNotFoundError:  # ended by itself, after a result
            return False
        return True

    until(killed, "a process to kill")
    until(lambda: pid not in machine.processes(), f"the end of process {pid}")
    if find is not _agent:  # until the agent notices, calls may go to the dead replica
        until(
            lambda: not {pid, parent} & {replica["pid"] for replica in machine.replicas()},
            "the agent to notice",
        )


VICTIMS = {
    "router": _child("router"),
    "reconciler": _child("reconciler"),
    "main": _main_process,
    "worker": _worker,
}


@pytest.mark.parametrize("victim", ["router", "worker", "reconciler", "main"])
def test_the_next_call_succeeds_after_a_process_is_killed(running_machine, victim: str) -> None:
    running_machine.deploy(ADD)
    for number in range(3):
        _kill(running_machine, VICTIMS[victim])
        assert running_machine.call(x=number, y=1) == number + 1
    running_machine.down()
    assert running_machine.is_clean()


def test_a_result_sent_just_before_the_router_died_delays_no_later_call(running_machine) -> None:
    """The only replica can't know that the caller has received the result."""
    running_machine.deploy(ADD)
    router = VICTIMS["router"](running_machine)
    content_type, body = encode_value({"x": 1, "y": 1})
    with running_machine.backend.transport() as transport:
        invoke(transport, "add", body, content_type, deadline=WAIT_TIMEOUT_S)
        os.kill(router, signal.SIGKILL)
    assert running_machine.call(x=1, y=2, deadline=GUARANTEED_RETENTION_S) == 3


def test_up_restarts_a_killed_controller(running_machine) -> None:
    running_machine.deploy(ADD)
    for number in range(3):
        _kill(running_machine, _agent)
        assert running_machine.up()
        assert running_machine.call(x=number, y=1) == number + 1


def test_after_killing_all_processes_the_next_call_succeeds(running_machine) -> None:
    running_machine.deploy(ADD)
    running_machine.call(x=1, y=1)
    running_machine.kill_all()
    running_machine.up()
    assert running_machine.call(x=1, y=2) == 3


def test_after_killing_all_processes_down_cleans_up(running_machine) -> None:
    running_machine.deploy(ADD)
    running_machine.kill_all()
    assert running_machine.state.run.exists()
    assert running_machine.down()
    assert running_machine.is_clean()
    assert running_machine.down() == []


def test_without_the_agent_idle_replicas_and_the_router_exit(running_machine) -> None:
    running_machine.deploy(ADD, replicas=3)
    _kill(running_machine, _agent)
    # Only a replica with a call waits `OUTCOME_RETENTION_S` for the next router.
    until(
        lambda: not running_machine.processes(),
        "the end of all processes",
        within=0.75 * OUTCOME_RETENTION_S,
    )


@pytest.mark.parametrize("again", ["at once", "later"])
def test_a_call_survives_a_kill_of_the_controller_and_runs_once(
    running_machine, again: str
) -> None:
    running_machine.deploy(COUNTED, replicas=2)
    runs = running_machine.sources / "runs"
    wait_for_result = running_machine.call_in_background(file=str(runs), seconds=2)
    until(runs.exists, "the call to run")
    os.kill(_agent(running_machine), signal.SIGKILL)
    if again == "later":
        # The busy replica stays: it finishes the call, then keeps the result for the caller.
        until(lambda: len(running_machine.processes()) <= 2, "the end of what is idle")
        time.sleep(2.5)
        assert running_machine.processes()
    running_machine.up()
    assert wait_for_result() == "done"
    assert runs.read_text() == "x"


def test_a_secret_keeps_its_value_while_the_controller_is_killed(running_machine) -> None:
    backend = running_machine.backend
    backend.set_secret("token", b"good")
    running_machine.deploy(
        "import os\ndef handle(): return open(os.environ['TOKEN_FILE']).read()", secrets=["token"]
    )
    os.kill(_agent(running_machine), signal.SIGKILL)
    until(lambda: not running_machine.processes(), "the end of the controller")
    with pytest.raises(NoController, match="crashed or was killed"):
        backend.set_secret("token", b"untested", replace=True)
    running_machine.up()
    assert running_machine.call() == "good"
    running_machine.down()
    assert backend.set_secret("token", b"untested", replace=True).outcome == "replaced"
    running_machine.up()


def test_a_call_survives_a_kill_of_the_router(running_machine) -> None:
    running_machine.deploy(COUNTED)
    runs = running_machine.sources / "runs"
    wait_for_result = running_machine.call_in_background(file=str(runs), seconds=1)
    until(runs.exists, "the call to run")
    os.kill(_child("router")(running_machine), signal.SIGKILL)
    assert wait_for_result() == "done"
    assert runs.read_text() == "x"


def test_processes_of_a_handler_end_with_a_killed_replica(running_machine) -> None:
    running_machine.deploy(
        """
        import subprocess

        def handle(file):
            child = subprocess.Popen(["sleep", "100"])
            with open(file + ".new", "w") as pid_file:
                pid_file.write(str(child.pid))
            import os; os.rename(file + ".new", file)
            child.wait()
        """
    )
    pid_file = running_machine.sources / "pid"
    wait_for_result = running_machine.call_in_background(file=str(pid_file), deadline=30)
    until(pid_file.exists, "the handler's own process")
    pid = int(pid_file.read_text())
    assert pid in running_machine.processes()
    os.kill(_main_process(running_machine), signal.SIGKILL)
    until(lambda: pid not in running_machine.processes(), "its end")
    assert isinstance(wait_for_result(), ReplicaLost)


def test_down_stops_the_processes_of_a_killed_controller(running_machine) -> None:
    running_machine.deploy(COUNTED)
    runs = running_machine.sources / "runs"
    wait_for_result = running_machine.call_in_background(file=str(runs), seconds=1, deadline=3)
    until(runs.exists, "the call to run")
    os.kill(_agent(running_machine), signal.SIGKILL)
    # The caller gives up, so the replica keeps a result for nothing.
    assert isinstance(wait_for_result(), RouterUnavailable)
    changes = running_machine.down()
    assert "cleaned up after a controller that was killed" in changes[0]
    assert running_machine.is_clean()


#: A function whose replicas use no Linux-only features.
PORTABLE = """
from funker_runtime import linux

linux.LINUX = False

import funker, os, subprocess

def handle(file):
    child = subprocess.Popen(["sleep", "100"])
    with open(file + ".new", "w") as pid_file:
        pid_file.write(f"{os.getpid()} {child.pid}")
    os.rename(file + ".new", file)
    child.wait()

def handle_or_skip(file):
    return handle(file) if file else "done"

funker.handle(handle_or_skip)
"""
DOCKERFILE = """
FROM funker-python
COPY . .
ENTRYPOINT ["/usr/bin/tini", "--", "python3", "portable.py"]
"""


def _deploy_portable(machine) -> None:
    source = machine.sources / "portable"
    source.mkdir()
    (source / "portable.py").write_text(PORTABLE)
    (source / "Dockerfile").write_text(DOCKERFILE)
    machine.deploy_source(source, "add")


def test_nothing_remains_even_if_the_kernel_doesnt_end_children_with_their_parents(
    running_machine,
) -> None:
    _deploy_portable(running_machine)
    assert running_machine.call(file="") == "done"
    pid_file = running_machine.sources / "pids"
    wait_for_result = running_machine.call_in_background(file=str(pid_file), deadline=30)
    until(pid_file.exists, "the handler's own process")
    os.kill(_main_process(running_machine), signal.SIGKILL)
    pids = {int(pid) for pid in pid_file.read_text().split()}
    until(
        lambda: not pids & set(running_machine.processes()), "the end of the worker and its child"
    )
    assert isinstance(wait_for_result(), ReplicaLost)
    assert running_machine.call(file="") == "done"
    _kill(running_machine, _agent)
    until(lambda: not running_machine.processes(), "the end of all processes")


def test_the_next_agent_stops_a_worker_whose_replica_and_agent_were_killed(running_machine) -> None:
    _deploy_portable(running_machine)
    pid_file = running_machine.sources / "pids"
    wait_for_result = running_machine.call_in_background(file=str(pid_file), deadline=20)
    until(pid_file.exists, "the handler's own process")
    main_pid = _main_process(running_machine)
    os.kill(_agent(running_machine), signal.SIGKILL)
    os.kill(main_pid, signal.SIGKILL)
    running_machine.up()
    pids = {int(pid) for pid in pid_file.read_text().split()}
    until(
        lambda: not pids & set(running_machine.processes()), "the end of the worker and its child"
    )
    assert isinstance(wait_for_result(), ReplicaLost)
