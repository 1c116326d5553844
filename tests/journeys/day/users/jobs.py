"""Users of jobs, schedules and events."""

from __future__ import annotations

import json
import math
import time

from tests.faults.judge.excuses import recovered_at
from tests.faults.kinds import BAD_VERSION, NODE_LOSS
from tests.faults.ledger import CallResult, Fault
from tests.journeys.day.user import User

NOTE = """
from notes import begin

def handle(key="", **others):
    begin(key)
    return key
"""


class Newsletter(User):
    """Has a function submit 500 jobs for the same moment."""

    interval_s = 240.0
    jobs = 500
    #: At `--load 1`.
    max_replicas = 10
    #: Seconds that the function may run. The client waits longer.
    timeout = 120

    def set_up(self) -> None:
        # Engines that share a machine each report all its cores, so the autoscaler overloads it.
        replicas = math.ceil(self.max_replicas * self.soak.plan.load)
        self.deploy("letter", NOTE, "--isolation", "process", "--preload", "--max", str(replicas))
        self.deploy(
            "newsletter",
            SUBMIT,
            "--isolation",
            "process",
            "--preload",
            f"--timeout={self.timeout}s",
        )

    def step(self) -> None:
        key, due = f"{self.name}-{time.time():.0f}", time.time() + 30
        for _ in range(5):  # until it is sure that all jobs were accepted
            with self.operation(runs=0) as request:
                order = {"key": key, "due": due, "jobs": self.jobs}
                self.post("/function/newsletter", order, timeout=self.timeout + 60)
                break
        for number in range(self.jobs):
            self.expect(f"{key}.{number}", due=due, optional=self.has_failed(request))


SUBMIT = """
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

import funker

def handle(key, due, jobs):
    at, letter = datetime.fromtimestamp(due, timezone.utc), funker.function("letter")
    def submit(one):
        letter.later(at=at, idempotency_key=one).submit(key=one)
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(submit, (f"{key}.{number}" for number in range(jobs))))
"""


class RetryingJobUser(User):
    """Submits jobs whose first attempt fails, and fetches the results later."""

    interval_s = 15.0

    def set_up(self) -> None:
        self._jobs: list[tuple[str, str]] = []
        self.deploy("invoice", INVOICE, "--isolation", "process", "--preload")
        fault = Fault(kind=BAD_VERSION, function="invoice", began=time.time())
        self.soak.ledger.faults.append(fault)

    def step(self) -> None:
        with self.operation(runs=2, idempotent=True) as operation:
            job = self.run("submit", "invoice", f"key={operation.key}", "--retries", "9")
            operation.jobs.append(job)
            self._jobs.append((job, operation.key))
        if len(self._jobs) > 3:
            self._fetch(*self._jobs.pop(0))

    def tear_down(self) -> None:
        for job in self._jobs:
            self._fetch(*job)
        attempted: set[str] = set()
        for run in self.soak.deployment.harness.ledger().runs:
            if run.key.startswith(f"{self.name}-"):
                result = CallResult("invoice", run.at, failed=run.key not in attempted)
                self.soak.ledger.call_results.append(result)
                attempted.add(run.key)

    def _fetch(self, job: str, key: str) -> None:
        with self.operation(runs=0):
            assert self.run("jobs", "result", job) == key


INVOICE = """
import os
from notes import begin

# Opened while the module loads, because a call may have no permission to open the file.
RUNS = os.open(os.environ["LEDGER"] + "/runs.jsonl", os.O_RDONLY)

def handle(key):
    is_retry = f'"{key}"'.encode() in os.pread(RUNS, os.fstat(RUNS).st_size, 0)
    begin(key)
    assert is_retry, "the first attempt fails"
    return key
"""
SHIPPED = """
from notes import begin

def handle(state, value=None, **others):
    if state == "done":
        begin(value[0])
"""


class CallbackUser(User):
    """Submits jobs whose results go to another function."""

    def set_up(self) -> None:
        self.deploy(
            "ship",
            NOTE.replace("return key", "return [key]"),
            "--isolation",
            "process",
            "--preload",
        )
        self.deploy("shipped", SHIPPED, "--isolation", "process", "--preload")

    def step(self) -> None:
        with self.operation(runs=2) as operation:
            job = self.run("submit", "ship", f"key={operation.key}", "--callback", "shipped")
            operation.jobs.append(job)


class Clock(User):
    """Has a function run every minute."""

    interval_s = 60.0

    def set_up(self) -> None:
        if (second := time.time() % 60) > 30:  # the deploy has to end before the next minute
            self.pause(60 - second)
        minute = "int(funker.job_info().scheduled_at.timestamp() / 60)"
        code = "import funker\n" + NOTE.replace("begin(key)", f'begin(f"clock-{{{minute}}}")')
        words = (
            "--schedule",
            "* * * * *",
            "--schedule-missed",
            "all",
            "--isolation",
            "process",
            "--preload",
        )
        self.deploy("tick", code, *words)
        self._last = int(time.time() / 60)

    def step(self) -> None:
        """Expect a run in each minute that has passed."""
        for minute in range(self._last + 1, int(time.time() / 60) + 1):
            self.expect(f"clock-{minute}", due=60.0 * minute)
            self._last = minute

    def tear_down(self) -> None:
        # The last run needs time to begin, and the removal has to end before the next minute.
        if not 10 <= (second := time.time() % 60) <= 30:
            self.pause((10 - second) % 60)
        self.run("rm", "-y", "tick")
        self.step()
        ledger = self.soak.snapshot()
        # Only a lost node may delay a run beyond its minute.
        losses = [fault for fault in ledger.faults if fault.kind == NODE_LOSS]
        with self.operation(runs=0):
            for run in (run for run in ledger.runs if run.key.startswith("clock-")):
                due = 60 * int(run.key.removeprefix("clock-"))
                ends = [recovered_at(loss) for loss in losses if loss.began < due + 60]
                assert due <= run.at < max([due + 60, *ends]), f"{run.key} began at {run.at:.0f}"


class Publisher(User):
    """Publishes events for two subscribers."""

    interval_s = 8.0

    def set_up(self) -> None:
        for name, isolation in (("packer", "container"), ("greeter", "process")):
            self.deploy(name, NOTE, "--isolation", isolation, "--subscribe", "parcel.*")
        self.pause(5)  # new subscribers get events from a few seconds after their deploy

    def step(self) -> None:
        with self.operation(runs=2) as operation:
            response = self.post("/events/parcel.new", {"key": operation.key}, statuses=(202,))
            (event,) = json.loads(response)
            operation.jobs += event["jobs"].values()
            assert {*event["jobs"]} == {"packer", "greeter"}, event


class ImportOutageUser(User):
    """Submits jobs while their function's import fails for a minute, and checks their results."""

    interval_s = 300.0
    outage_s = 60.0

    def first_step_s(self, _stagger_s: float) -> float:
        return 0.0

    def set_up(self) -> None:
        self.deploy("archive", ARCHIVE, "--replicas", "1", "--watch", "off")

    def step(self) -> None:
        outage = self.soak.deployment.harness.directory / "database-is-down"
        jobs = {}
        with self.fault(BAD_VERSION, function="archive") as fault:
            outage.touch()
            while time.time() < fault.began + self.outage_s and not self.soak.interrupted.is_set():
                # The last failed start delays the next one by up to a minute.
                with self.operation(due=fault.began + self.outage_s + 60) as operation:
                    jobs[operation.key] = self.run("submit", "archive", f"key={operation.key}")
                    operation.jobs.append(jobs[operation.key])
                self.pause(8)
            outage.unlink()
            fault.repair_began = time.time()
            for key, job in jobs.items():
                with self.operation(runs=0):
                    assert (result := self.run("jobs", "result", job)) == key, result


ARCHIVE = f"""
import os

if os.path.exists(os.environ["LEDGER"] + "/database-is-down"):
    raise ConnectionError("the database is down")
{NOTE}"""
