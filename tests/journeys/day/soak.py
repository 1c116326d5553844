"""Runs all simulated users for some minutes, and checks the outcomes against the guarantees."""

from __future__ import annotations

import os
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.journeys import hosting
from tests.journeys.day.deployment import Deployment
from tests.journeys.day.growth import trends
from tests.journeys.day.judge import FAILED_STATES, judge, judge_jobs, judge_listings
from tests.journeys.day.judge_notifications import Notification, judge_notifications
from tests.journeys.day.ledger import Call, Fault, Job, Listing, Operation, Usage, Violation
from tests.journeys.day.user import User

#: Seconds after the last turn until all accepted jobs have run.
JOBS_TIMEOUT_S = 120.0
JOB_STATES = ("waiting", "running", *FAILED_STATES, "cancelled", "done")


class Soak:
    """`users` work for `seconds`, and have `load` times as many turns as usual.

    In the first `calm` seconds, no process or node fails.
    """

    def __init__(
        self,
        deployment: Deployment,
        users: Sequence[type[User]],
        *,
        seconds: float,
        calm: float,
        load: float,
    ) -> None:
        self.deployment, self.seconds, self._calm, self.load = deployment, seconds, calm, load
        self.hosting = hosting.hosting(deployment)
        self.operations: list[Operation] = []
        self.faults: list[Fault] = []
        self.calls: list[Call] = []
        self.listings: list[Listing] = []
        self.usage: list[Usage] = []
        #: At the end, the output of `funker jobs ls`: the last 1000 jobs in each state.
        self.jobs: list[dict[str, Any]] = []
        self.violations: list[Violation] = []
        #: The line of each minute.
        self.progress: list[str] = []
        #: The users of each function.
        self.users_of: defaultdict[str, set[str]] = defaultdict(set)
        self._calm_until = 0.0
        self.stopping = threading.Event()
        #: Set by Ctrl-C, which ends all pauses and shows the ledger so far.
        self.interrupted = threading.Event()
        self._users = [user(self) for user in users if deployment.backend.name in user.backends]

    @property
    def notifications(self) -> list[Notification]:
        received = self.deployment.webhook.received
        return [Notification(request.at, request.json["message"]) for request in received]

    def run(self) -> None:
        """Print a line each minute. Afterwards, `faults` has all broken promises."""
        with ThreadPoolExecutor(2) as threads:
            succeeded = threads.map(lambda user: self._try(user, user.set_up), self._users)
            users = [user for user, ok in zip(self._users, succeeded, strict=True) if ok]
        print(f"{len(users)} users have arrived", flush=True)
        began = time.monotonic()
        self._calm_until = time.time() + self._calm
        with ThreadPoolExecutor(len(users)) as threads:
            for position, user in enumerate(users):
                threads.submit(self._run_steps, user, position / len(users), began + self.seconds)
            try:
                while (left := began + self.seconds - time.monotonic()) > 0:
                    self.stopping.wait(min(60.0, left))
                    self._print_progress(time.monotonic() - began)
            except KeyboardInterrupt:
                self.interrupted.set()
            finally:
                self.stopping.set()
        if not self.interrupted.is_set():
            for user in users:
                self._try(user, user.tear_down)
            self._wait_for_jobs()
        self._list_jobs(JOB_STATES)
        self._judge_all()

    def _run_steps(self, user: User, phase: float, ends_at: float) -> None:
        """Take the user's turns. `phase`, from 0 to 1, staggers the first turns of all users."""
        interval = user.interval_s if user.has_fixed_rate else user.interval_s / self.load
        # Within the first half of the day, so that even a rare user has a turn.
        stagger = phase * min(interval, self.seconds / 2)
        self.stopping.wait(self._calm if user.injects_faults else stagger)
        while not self.stopping.is_set() and time.monotonic() < ends_at:
            next_at = time.monotonic() + interval
            self._try(user, user.step)
            self.stopping.wait(max(0.0, next_at - time.monotonic()))

    def _try(self, user: User, action: Callable[[], None]) -> bool:
        try:
            action()
        except Exception as error:  # noqa: BLE001 - one user's end is not the end of the day
            message = f"{action.__name__}: {type(error).__name__}: {error}"
            self.violations.append(Violation(time.time(), user.name, "failed", message))
            return False
        return True

    def _wait_for_jobs(self) -> None:
        deadline = time.monotonic() + JOBS_TIMEOUT_S
        while (
            any(violation.kind == "lost" for violation in self._judge())
            and time.monotonic() < deadline
        ):
            time.sleep(2)  # nothing tells when the last job has run
            self._list_jobs(FAILED_STATES)

    def _list_jobs(self, states: Sequence[str]) -> None:
        self.jobs = []
        for state in states:
            listed = self.deployment.funker("jobs", "ls", "--state", state, "-n", "1000", "--json")
            if listed.code:
                self.violations.append(Violation(time.time(), "funker-jobs", "failed", str(listed)))
                return
            self.jobs += listed.json

    def _judge(self) -> list[Violation]:
        runs, jobs = self.deployment.harness.ledger().started, [*map(Job.from_json, self.jobs)]
        return [*judge(self.operations, runs, self.faults, jobs), *judge_jobs(jobs, self.faults)]

    def _judge_all(self) -> None:
        self.violations += self._judge()
        self.violations += judge_listings(
            self.listings,
            faults=self.faults,
            calls=self.calls,
            operations=self.operations,
            jobs=[*map(Job.from_json, self.jobs)],
            users=self.users_of,
        )
        self.violations += judge_notifications(
            self.notifications,
            listings=self.listings,
            faults=self.faults,
            calm_until=self._calm_until,
        )
        leaks = [trend for trend in trends(self.usage) if trend.is_leak]
        self.violations += [
            Violation(time.time(), "watcher", "growing", str(leak)) for leak in leaks
        ]

    def _print_progress(self, seconds: float) -> None:
        # Not what may still come, and nothing that a user is just about to expect.
        clear = [
            violation for violation in self._judge() if violation.kind != "lost" and violation.at
        ]
        violations = [*self.violations, *clear]
        open_ = sum(operation.ended > time.time() for operation in self.operations)
        last = max(violations, default=None)
        latest = f"; {last.user}: {last.message.splitlines()[0]}" if last else ""
        line = (
            f"{time.strftime('%H:%M:%S')} {seconds / 60:3.0f} min, load {os.getloadavg()[0]:.1f}: "
            f"{len(self.operations)} promises, {open_} open, {len(violations)} faults{latest[:120]}"
        )
        self.progress.append(line)
        print(line, flush=True)
