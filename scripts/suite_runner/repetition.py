"""`scripts/test again`: repeats tests while all cores are busy, to find those that are flaky."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import workspace

from suite_runner.plan import ON_AN_ENGINE, targets_of
from suite_runner.reports import REPORT_VARIABLE, read_reports

DEFAULT_TIMES = 20
BUSY_PROCESSES_PER_CORE = 2
#: Keeps a core busy, and ends with its parent.
BUSY_WORK = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(100_000))"


def repeat(places: Sequence[str], options: Sequence[str], *, times: int) -> int:
    """Return 1 if a test has failed in any run. Raises LabError if an engine can't start."""
    command = (str(workspace.SCRIPTS / "test"), *places, *options)
    failed: Counter[str] = Counter()
    with ExitStack() as cleanup, TemporaryDirectory() as directory:
        if any(target.startswith(ON_AN_ENGINE) for target in targets_of(places)):
            cleanup.enter_context(workspace.disposable_engine())  # stays up between the runs
        for _ in range(BUSY_PROCESSES_PER_CORE * (os.cpu_count() or 1)):
            # Linux gives all processes of a session a single share of the processor.
            other = subprocess.Popen([sys.executable, "-c", BUSY_WORK], start_new_session=True)
            cleanup.callback(other.wait)
            cleanup.callback(other.kill)
        for number in range(1, times + 1):
            file = Path(directory, str(number))
            code = workspace.child(*command, env={REPORT_VARIABLE: str(file)})
            names = {name for report in read_reports(file) for name in report.failed}
            failed.update(names or ({"no test, but the run"} if code else ()))
            print(f"run {number} of {times}: {len(names)} failed", flush=True)
    for name, number in failed.most_common():
        print(f"failed in {number} of {times} runs: {name}")
    return int(bool(failed))
