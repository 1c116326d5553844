"""Workflows that an earlier release leaves waiting, with steps, children and signals."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import NamedTuple

from tests.command_line import Finished
from tests.integration.local.conftest import Machine
from tests.waiting import until

HANDLER = """
import time, funker
def handle(part=None):
    if part is not None:
        return funker.wait_for("go", within="1h") if part else "quick"
    charged_at = funker.step("charge", time.time)
    children = [funker.start_child(f"part {part}", "order", part=part) for part in range(3)]
    early = funker.wait_for("early", within="1h")
    return [charged_at, early, funker.wait_all(children), funker.wait_for("approval", within="1h")]
"""


class WaitingWorkflow(NamedTuple):
    id: str
    #: The children that wait for a signal.
    children: list[str]
    left_at: float


def leave_waiting(machine: Machine, run: Callable[..., Finished]) -> WaitingWorkflow:
    """Start a workflow with the command line `run`, and return once it waits for its children."""
    run("deploy", machine.write(HANDLER, "order"), "--isolation", "process")
    id = run("submit", "order").stdout.strip()
    run("jobs", "signal", id, "early", "1")

    def activities() -> dict[str, str]:
        return {job["id"]: job["says"] for job in json.loads(run("jobs", "ls", "--json").stdout)}

    expected = ["", "waits for 2 child jobs", "waits for go", "waits for go"]
    until(lambda: sorted(activities().values()) == expected, "the waits")
    children = [child for child, says in activities().items() if says == "waits for go"]
    return WaitingWorkflow(id, children, time.time())


def finish(machine: Machine, workflow: WaitingWorkflow) -> None:
    """Send the remaining signals with the current release, and check the result."""
    for child in workflow.children:
        machine.funker.ok("jobs", "signal", child, "go", "slow")
    machine.funker.ok("jobs", "signal", workflow.id, "approval", "true")
    charged_at, *results = machine.funker.ok("jobs", "result", workflow.id).json
    assert charged_at < workflow.left_at, "the step ran again"
    assert results == [1, ["quick", "slow", "slow"], True]
    assert len(machine.funker.ok("jobs", "ls", "--json").json) == 4, "a child was started again"
