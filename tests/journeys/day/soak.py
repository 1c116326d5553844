"""Runs all simulated users for the time of a plan, and keeps the ledger."""

from __future__ import annotations

import dataclasses
import os
import random
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.faults import symptoms
from tests.faults.judge import coverage, errors, operations
from tests.faults.judge.verdict import LOST, Rules
from tests.faults.ledger import Job, Ledger, Notification, Operation, Outcome
from tests.journeys import hosting
from tests.journeys.day.deployment import Deployment
from tests.journeys.day.plan import Plan
from tests.journeys.day.user import User

#: Seconds after the last step until all accepted jobs have run.
JOBS_TIMEOUT_S = 120.0
FAILED_STATES = ("lost", "dead")
JOB_STATES = ("waiting", "running", *FAILED_STATES, "cancelled", "done")
#: Seconds between two lines of progress, and between two checks whether the run is over.
PROGRESS_INTERVAL_S, POLL_INTERVAL_S = 60.0, 10.0


class Soak:
    """One run of the soak test."""

    def __init__(self, deployment: Deployment, users: Sequence[type[User]], plan: Plan) -> None:
        self.deployment, self.plan = deployment, plan
        self.hosting = hosting.hosting(deployment)
        #: What the users record. `snapshot` adds the runs and the notifications.
        self.ledger = Ledger()
        #: At the end, the output of `funker jobs ls`: the last 1000 jobs in each state.
        self.jobs: list[dict[str, Any]] = []
        #: The line of each minute.
        self.progress: list[str] = []
        self.stopping = threading.Event()
        #: Set by Ctrl-C, which ends all pauses and shows the ledger so far.
        self.interrupted = threading.Event()
        self._began = time.time()
        self._users = [user(self) for user in users if plan.backend in user.backends]
        random.Random(plan.seed).shuffle(self._users)

    @property
    def rules(self) -> Rules:
        return self.plan.rules(self._began)

    @property
    def elapsed_s(self) -> float:
        return time.time() - self._began

    @property
    def callers(self) -> int:
        """The most requests that all users together have open."""
        return sum(user.callers for user in self._users)

    @property
    def notifications(self) -> list[Notification]:
        received = self.deployment.webhook.received
        return [Notification(request.at, request.json["message"]) for request in received]

    def snapshot(self) -> Ledger:
        """Return the whole ledger so far."""
        # In this order, so that each run and each outcome has its operation.
        from_functions = self.deployment.harness.ledger()
        return dataclasses.replace(
            self.ledger,
            runs=from_functions.runs,
            run_ends=from_functions.run_ends,
            outcomes=[*self.ledger.outcomes],
            operations=[*self.ledger.operations],
            notifications=self.notifications,
            jobs=[*map(Job.from_json, self.jobs)],
        )

    def run(self) -> None:
        """Print a line each minute."""
        with ThreadPoolExecutor(2) as threads:
            succeeded = threads.map(lambda user: self._try(user, user.set_up), self._users)
            users = [user for user, ok in zip(self._users, succeeded, strict=True) if ok]
        print(f"{len(users)} of {len(self._users)} users are set up", flush=True)
        self._began = time.time()
        with ThreadPoolExecutor(len(users)) as threads:
            for position, user in enumerate(users):
                threads.submit(self._run_steps, user, position / len(users))
            try:
                self._wait_for_end()
            except KeyboardInterrupt:
                self.interrupted.set()
            finally:
                self.stopping.set()
        if not self.interrupted.is_set():
            for user in users:
                self._try(user, user.tear_down)
            self._wait_for_jobs()
        self._list_jobs(JOB_STATES)

    def _wait_for_end(self) -> None:
        while self.elapsed_s < self.plan.max_seconds:
            time.sleep(POLL_INTERVAL_S)
            try:
                if self.elapsed_s >= PROGRESS_INTERVAL_S * (len(self.progress) + 1):
                    self._print_progress()
                if self.elapsed_s >= self.plan.seconds and not self._lacks_data():
                    return
            except Exception:  # noqa: BLE001 - a bug in the judge must not cost the run's evidence
                traceback.print_exc()

    def _lacks_data(self) -> bool:
        # The jobs and the logs are collected after the run.
        checks = {*self.rules.required_checks} - {coverage.MISSING_WORK, coverage.TRACEBACKS}
        rules = dataclasses.replace(self.rules, required_checks=[*checks])
        return bool(coverage.missing(self.snapshot(), rules))

    def _run_steps(self, user: User, phase: float) -> None:
        """`phase`, from 0 to 1, staggers the first steps of all users."""
        interval_s = user.interval_s if user.has_fixed_rate else user.interval_s / self.plan.load
        # Within the first half of the run, so that even a rare user takes a step.
        self.stopping.wait(user.first_step_s(phase * min(interval_s, self.plan.seconds / 2)))
        while not self.stopping.is_set():
            next_at = time.monotonic() + interval_s
            self._try(user, user.step)
            self.stopping.wait(max(0.0, next_at - time.monotonic()))

    def _try(self, user: User, action: Callable[[], None]) -> bool:
        try:
            action()
        except Exception as error:  # noqa: BLE001 - the other users go on
            self._record_crash(user.name, f"{action.__name__}: {type(error).__name__}: {error}")
            return False
        return True

    def _record_crash(self, user: str, message: str) -> None:
        key, now = f"{user}-crash-{time.time_ns()}", time.time()
        self.ledger.operations.append(Operation(key=key, at=now, user=user, runs=0))
        outcome = Outcome(key=key, at=now, code=symptoms.USER_CRASHED, message=message)
        self.ledger.outcomes.append(outcome)

    def _wait_for_jobs(self) -> None:
        deadline = time.monotonic() + JOBS_TIMEOUT_S
        while time.monotonic() < deadline and any(
            violation.kind == LOST for violation in operations.check(self.snapshot(), self.rules)
        ):
            time.sleep(2)  # nothing tells when the last job has run
            self._list_jobs(FAILED_STATES)

    def _list_jobs(self, states: Sequence[str]) -> None:
        self.jobs = []
        for state in states:
            listed = self.deployment.funker("jobs", "ls", "--state", state, "-n", "1000", "--json")
            if listed.code:
                self._record_crash("funker-jobs", str(listed))
                return
            self.jobs += listed.json

    def _print_progress(self) -> None:
        ledger = self.snapshot()
        # Work that seems lost may still run, and a user may be about to expect a stray run.
        violations = [
            violation
            for violation in operations.check(ledger, self.rules)
            if violation.kind != LOST and violation.at
        ]
        violations += errors.check(ledger, self.rules)[0]
        last = max(violations, default=None)
        latest = f"; {last.user}: {last.message.splitlines()[0]}" if last else ""
        count = len(ledger.operations)
        line = (
            f"{time.strftime('%H:%M:%S')} {self.elapsed_s / 60:3.0f} min, "
            f"load {os.getloadavg()[0]:.1f}: {count} operations, "
            f"{count - len(ledger.outcomes)} open, {len(violations)} violations{latest[:160]}"
        )
        self.progress.append(line)
        print(line, flush=True)
