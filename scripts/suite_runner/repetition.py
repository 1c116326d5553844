"""`scripts/test again`: repeats tests while all cores are busy, to find those that are flaky."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack

import workspace
from private_engine.errors import LabError

from suite_runner.execution import execute
from suite_runner.plan import Plan

DEFAULT_TIMES = 20
BUSY_PROCESSES_PER_CORE = 2
#: Keeps a core busy, and ends with its parent.
BUSY_WORK = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(100_000))"


def repeat(plan: Plan, *, times: int) -> int:
    """Return 1 if a test has failed in any run. Raises LabError if an engine can't start."""
    if times < 1:
        raise LabError("nothing would run", hint="give a number of at least 1")
    failed: Counter[str] = Counter()
    with ExitStack() as cleanup:
        if plan.engines:
            cleanup.enter_context(workspace.disposable_engine())  # stays up between the runs
        for _ in range(BUSY_PROCESSES_PER_CORE * (os.cpu_count() or 1)):
            # Linux gives all processes of a session a single share of the processor.
            other = subprocess.Popen([sys.executable, "-c", BUSY_WORK], start_new_session=True)
            cleanup.callback(other.wait)
            cleanup.callback(other.kill)
        for number in range(1, times + 1):
            outcome = execute(plan, engine="", may_rerun=False)
            names = {name for report in outcome.reports.values() for name in report.failed}
            code = outcome.conclude(may_rerun=False)
            failed.update(names or ({"no test, but the run"} if code else ()))
            print(f"run {number} of {times}: {len(names)} failed", flush=True)
    for name, number in failed.most_common():
        print(f"failed in {number} of {times} runs: {name}")
    return int(bool(failed))
