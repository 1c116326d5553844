"""New versions of local functions under constant calls."""

from __future__ import annotations

import os
import signal
import threading
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from funker.backends.errors import DeployFailed
from funker.backends.local.preflight import run_preflight
from funker.images.source.reader import read_source
from funker.spec import FunctionSpec
from funker.spec.policies.scale_policy import STARTS_PER_CORE
from tests.waiting import until

LOADS = """
import time

time.sleep({seconds})

def handle():
    return {version}
"""
#: Finishes loading only after each caller has got more results. So if a call waits for the load,
#: both wait forever.
LOADS_DURING_CALLS = """
import os, time

time.sleep({seconds})
for counter in {counters}:
    before = os.path.getsize(counter)
    while os.path.getsize(counter) < before + 3:
        time.sleep(0.01)

def handle():
    return 2
"""


class Callers:
    """Threads that call `add` again and again, until the block ends."""

    def __init__(self, machine, threads: int) -> None:
        self._machine = machine
        self._ended = threading.Event()
        #: A file for each thread, which grows by one byte with each result.
        self.counters = [str(machine.sources / f"answers-{number}") for number in range(threads)]
        self._threads = [
            threading.Thread(target=self._call, args=[counter]) for counter in self.counters
        ]
        self.results: list[Any] = []

    def _call(self, counter: str) -> None:
        with Path(counter).open("wb", buffering=0) as file:
            while not self._ended.wait(0.02):
                self.results.append(self._machine.call())
                file.write(b".")

    def __enter__(self) -> Callers:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        for thread in self._threads:
            thread.join()


@pytest.mark.parametrize(("isolation", "replicas", "load_s"), [("none", 2, 5), ("process", 1, 5)])
def test_no_call_waits_for_a_new_version_to_load(
    shared_machine, isolation: str, replicas: int, load_s: float
) -> None:
    # Without `preload`, each call would load the module, and so wait for the callers.
    wanted = {"isolation": isolation, "replicas": replicas, "preload": isolation == "process"}
    shared_machine.deploy(LOADS.format(seconds=0, version=1), **wanted)
    with Callers(shared_machine, threads=2) as callers:
        code = LOADS_DURING_CALLS.format(seconds=load_s, counters=callers.counters)
        shared_machine.deploy(code, **wanted)
        until(lambda: callers.results[-1] == 2, "a result of the new version")
    assert set(callers.results) == {1, 2}


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_after_a_deploy_no_call_reaches_the_old_version(shared_machine, isolation: str) -> None:
    """The old replica is suspended, so it handles its SIGTERM late."""
    shared_machine.deploy(LOADS.format(seconds=0, version=1), isolation=isolation)
    (old,) = shared_machine.replicas()
    os.kill(old["pid"], signal.SIGSTOP)
    try:
        deploy = threading.Thread(
            target=shared_machine.deploy,
            args=(LOADS.format(seconds=0, version=2),),
            kwargs={"isolation": isolation},
        )
        deploy.start()
        until(lambda: is_stopping(shared_machine, old), "the end of the old replica")
        deploy.join(0.5)
        assert deploy.is_alive(), "the router still sends calls to the old replica"
    finally:
        os.kill(old["pid"], signal.SIGCONT)
    deploy.join()
    assert shared_machine.call() == 2


@pytest.mark.parametrize("is_preflight", [False, True])
def test_a_failed_deploy_quotes_only_the_new_version(shared_machine, is_preflight: bool) -> None:
    shared_machine.deploy("def handle():\n    print('old')\n", isolation="none")
    with Callers(shared_machine, threads=1) as callers:
        code = LOADS_DURING_CALLS.format(seconds=0, counters=callers.counters)
        source = shared_machine.write(f"{code}\nprint('newest', flush=True)\nimport nosuch\n")
        prepared = shared_machine.backend.prepare(read_source(source, name="add"))
        spec = FunctionSpec(name="add", image=prepared.image, isolation="none")
        preflight = partial(run_preflight, shared_machine.state)
        with pytest.raises(DeployFailed) as failed:
            (preflight if is_preflight else shared_machine.backend.deploy)(spec)
    assert {"old", "newest"} & set(failed.value.output_tail.splitlines()) == {"newest"}


@pytest.mark.parametrize("isolation", ["none", "process", "container"])
def test_a_failed_deploy_quotes_the_end_of_a_long_output(shared_machine, isolation: str) -> None:
    code = "import os\nos.write(1, b'.\\n' * 30_000 + b'last\\n')\nimport nosuch\n"
    with pytest.raises(DeployFailed) as failed:
        shared_machine.deploy(code, isolation=isolation)
    assert "last" in failed.value.output_tail.splitlines()


def test_a_long_call_doesnt_hold_up_a_deploy(shared_machine) -> None:
    sleeps = "import time\ndef handle(seconds=0):\n    time.sleep(seconds)\n    return {}\n"
    shared_machine.deploy(sleeps.format(1))
    (old,) = shared_machine.replicas()
    wait_for_result = shared_machine.call_in_background(seconds=10)

    def runs() -> bool:
        with shared_machine.backend.controller() as router:
            return router.functions()["add"].busy == 1

    until(runs, "the long call")
    shared_machine.deploy(sleeps.format(2))
    assert shared_machine.call() == 2
    assert is_stopping(shared_machine, old), "the long call still runs"
    assert wait_for_result() == 1


def is_stopping(machine, replica) -> bool:
    return (replica["replica"], "stopping") in [
        (current["replica"], current["state"]) for current in machine.replicas()
    ]


def test_replicas_that_load_slowly_delay_no_others(shared_machine) -> None:
    shared_machine.deploy("def handle():\n    return 1\n")
    many = STARTS_PER_CORE * (os.cpu_count() or 1)
    heavy = threading.Thread(
        target=shared_machine.deploy,
        args=(LOADS.format(seconds=12, version=1), "heavy"),
        kwargs={"replicas": many, "isolation": "none"},
    )
    heavy.start()
    until(lambda: len(loading(shared_machine)) == many, "replicas that load")
    assert [shared_machine.call() for _ in range(5)] == [1] * 5  # each needs another replica
    assert len(loading(shared_machine)) == many
    heavy.join()


def loading(machine) -> list[Any]:
    functions = machine.status()["functions"]
    replicas = functions["heavy"]["replicas"] if "heavy" in functions else []
    return [replica for replica in replicas if replica["state"] == "starting"]


def test_a_rollback_that_changes_only_labels_keeps_the_replica(running_machine) -> None:
    def replicas():
        return [task["pid"] for task in running_machine.backend.inspect("add")["tasks"]]

    for public in (False, True):
        running_machine.deploy("def handle(): return 1", isolation="none", public=public)
    before = replicas()
    running_machine.funker.ok("rollback", "add")
    assert (running_machine.call(), running_machine.backend.deployed()["add"].public) == (1, False)
    assert replicas() == before
