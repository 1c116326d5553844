"""Random workflows in Python and JavaScript keep the guarantee of internals/workflows.md.

A seed determines the workflow and the random choices of the harness, but not how processes are
scheduled. The assertions hold for every schedule, and a failure prints the trace of its job.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.jobs.queue.store import State, Store
from tests.effort import case_count
from tests.simulation.workflows import model
from tests.simulation.workflows.harness import Execution, Interpreter, InterruptedExecution

BUNDLED = Path(sys.executable).with_name("node")  # scripts/test installs Node.js
NODE = str(BUNDLED) if BUNDLED.exists() else shutil.which("node")
DIRECTORY = Path(model.__file__).parent
COMMANDS = {
    "python": [sys.executable, DIRECTORY / "interpreter.py"],
    "javascript": [NODE, DIRECTORY / "interpreter.mjs"],
}
SEEDS = range(case_count(240))


@pytest.fixture(scope="module", params=COMMANDS)
def interpreter(request, tmp_path_factory) -> Iterator[Interpreter]:
    if request.param == "javascript" and NODE is None:
        pytest.skip("there is no node: scripts/test installs it")
    log = tmp_path_factory.mktemp(request.param) / "stderr"
    with contextlib.closing(Interpreter(COMMANDS[request.param], log)) as interpreter:
        yield interpreter


@pytest.fixture(scope="module")
def store(tmp_path_factory) -> Iterator[Store]:
    with contextlib.closing(Store(str(tmp_path_factory.mktemp("store") / "jobs.db"))) as store:
        yield store


def violations(execution: Execution) -> Iterator[str]:
    """Yield the ways in which a job that has ended breaks the guarantee."""
    for revision in execution.revisions:
        yield f"revised decision: {revision}"
    reference = model.Reference(execution.decisions)
    expected = reference.result(execution.workflow)
    for name, facts in execution.effects:
        if facts != reference.inputs.get(name):
            yield f"effect on an impossible path: {name} after {facts}"
    is_done = execution.job.state == State.DONE
    result = json.loads(execution.job.answer) if is_done else {}
    run_counts = execution.run_counts()
    for name, node in execution.nodes.items():
        runs = 1 + min(node.get("failures", 0), node.get("retries", 0))
        if run_counts[name] > runs:
            yield f"repeated effect: {name} ran {run_counts[name]} times"
        if node["kind"] in ("step", "loop") and name in result and run_counts[name] < runs:
            yield f"missing effect: {name} ran {run_counts[name]} times"
    if not is_done:
        yield f"unfinished job: it is {execution.job.state}: {execution.job.error}"
    elif result != expected:
        yield f"impossible result: {result} instead of {expected}"


def run_and_check(execution: Execution, store: Store) -> None:
    with store.transaction():  # saves a disk flush for each request
        execution.run()
    found = [*violations(execution)]
    assert not found, "\n".join([*found, json.dumps(execution.workflow), *execution.trace])


@pytest.mark.parametrize("seed", SEEDS)
def test_an_interrupted_job_takes_a_path_that_an_uninterrupted_one_could_take(
    interpreter: Interpreter, store: Store, seed: int
) -> None:
    workflow = model.generate(seed)
    interrupted = InterruptedExecution(interpreter, store, workflow, seed)
    run_and_check(interrupted, store)
    if model.Reference({}).result(workflow) is not None:  # it has no race
        uninterrupted = Execution(interpreter, store, workflow, seed)
        run_and_check(uninterrupted, store)
        assert uninterrupted.ends == {"result": 1}, "\n".join(uninterrupted.trace)
        assert json.loads(interrupted.job.answer) == json.loads(uninterrupted.job.answer)
