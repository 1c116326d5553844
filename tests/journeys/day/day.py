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
from tests.journeys.day.growth import trends
from tests.journeys.day.judge import FAILED_STATES, judge, judge_jobs, judge_listings
from tests.journeys.day.judge_notifications import Notification, judge_notifications
from tests.journeys.day.ledger import Call, Fault, Job, Listing, Promise, Trouble, Usage
from tests.journeys.day.place import Place
from tests.journeys.day.user import User

#: Seconds after the last turn until all accepted jobs have run.
JOBS_TIMEOUT_S = 120.0
JOB_STATES = ("waiting", "running", *FAILED_STATES, "cancelled", "done")


class Day:
    """`users` work for `seconds`, and have `load` times as many turns as usual.

    In the first `calm` seconds, no process or node fails.
    """

    def __init__(
        self, place: Place, users: Sequence[type[User]], *, seconds: float, calm: float, load: float
    ) -> None:
        self.place, self.seconds, self._calm, self.load = place, seconds, calm, load
        self.hosting = hosting.hosting(place)
        self.promises: list[Promise] = []
        self.troubles: list[Trouble] = []
        self.calls: list[Call] = []
        self.listings: list[Listing] = []
        self.usage: list[Usage] = []
        #: At the end, the output of `funker jobs ls`: the last 1000 jobs in each state.
        self.jobs: list[dict[str, Any]] = []
        self.faults: list[Fault] = []
        #: The line of each minute.
        self.progress: list[str] = []
        #: The users of each function.
        self.users_of: defaultdict[str, set[str]] = defaultdict(set)
        self._calm_until = 0.0
        self.over = threading.Event()
        #: Set by Ctrl-C, which ends all pauses and shows the ledger so far.
        self.interrupted = threading.Event()
        self._users = [user(self) for user in users if place.backend.name in user.backends]

    @property
    def notifications(self) -> list[Notification]:
        received = self.place.webhook.received
        return [Notification(request.at, request.json["message"]) for request in received]

    def run(self) -> None:
        """Print a line each minute. Afterwards, `faults` has all broken promises."""
        with ThreadPoolExecutor(2) as threads:
            arrived = threads.map(lambda user: self._try(user, user.arrive), self._users)
            users = [user for user, ok in zip(self._users, arrived, strict=True) if ok]
        print(f"{len(users)} users have arrived", flush=True)
        began = time.monotonic()
        self._calm_until = time.time() + self._calm
        with ThreadPoolExecutor(len(users)) as threads:
            for position, user in enumerate(users):
                threads.submit(self._live, user, position / len(users), began + self.seconds)
            try:
                while (left := began + self.seconds - time.monotonic()) > 0:
                    self.over.wait(min(60.0, left))
                    self._print_progress(time.monotonic() - began)
            except KeyboardInterrupt:
                self.interrupted.set()
            finally:
                self.over.set()
        if not self.interrupted.is_set():
            for user in users:
                self._try(user, user.leave)
            self._wait_for_jobs()
        self._list_jobs(JOB_STATES)
        self._judge_all()

    def _live(self, user: User, phase: float, ends_at: float) -> None:
        """Take the user's turns. `phase`, from 0 to 1, staggers the first turns of all users."""
        interval = user.every if user.has_fixed_rate else user.every / self.load
        # Within the first half of the day, so that even a rare user has a turn.
        stagger = phase * min(interval, self.seconds / 2)
        self.over.wait(self._calm if user.injects_faults else stagger)
        while not self.over.is_set() and time.monotonic() < ends_at:
            next_at = time.monotonic() + interval
            self._try(user, user.turn)
            self.over.wait(max(0.0, next_at - time.monotonic()))

    def _try(self, user: User, act: Callable[[], None]) -> bool:
        try:
            act()
        except Exception as error:  # noqa: BLE001 - one user's end is not the end of the day
            says = f"{act.__name__}: {type(error).__name__}: {error}"
            self.faults.append(Fault(time.time(), user.name, "failed", says))
            return False
        return True

    def _wait_for_jobs(self) -> None:
        give_up = time.monotonic() + JOBS_TIMEOUT_S
        while any(fault.kind == "lost" for fault in self._judge()) and time.monotonic() < give_up:
            time.sleep(2)  # nothing tells when the last job has run
            self._list_jobs(FAILED_STATES)

    def _list_jobs(self, states: Sequence[str]) -> None:
        self.jobs = []
        for state in states:
            listed = self.place.funker("jobs", "ls", "--state", state, "-n", "1000", "--json")
            if listed.code:
                self.faults.append(Fault(time.time(), "funker-jobs", "failed", str(listed)))
                return
            self.jobs += listed.json

    def _judge(self) -> list[Fault]:
        runs, jobs = self.place.ground.ledger().started, [*map(Job.from_json, self.jobs)]
        return [*judge(self.promises, runs, self.troubles, jobs), *judge_jobs(jobs, self.troubles)]

    def _judge_all(self) -> None:
        self.faults += self._judge()
        self.faults += judge_listings(
            self.listings,
            troubles=self.troubles,
            calls=self.calls,
            promises=self.promises,
            jobs=[*map(Job.from_json, self.jobs)],
            users=self.users_of,
        )
        self.faults += judge_notifications(
            self.notifications,
            listings=self.listings,
            troubles=self.troubles,
            calm_until=self._calm_until,
        )
        leaks = [trend for trend in trends(self.usage) if trend.is_leak]
        self.faults += [Fault(time.time(), "watcher", "growing", str(leak)) for leak in leaks]

    def _print_progress(self, seconds: float) -> None:
        # Not what may still come, and nothing that a user is just about to expect.
        clear = [fault for fault in self._judge() if fault.kind != "lost" and fault.at]
        faults = [*self.faults, *clear]
        open_ = sum(promise.ended > time.time() for promise in self.promises)
        last = max(faults, default=None)
        latest = f"; {last.user}: {last.says.splitlines()[0]}" if last else ""
        line = (
            f"{time.strftime('%H:%M:%S')} {seconds / 60:3.0f} min, load {os.getloadavg()[0]:.1f}: "
            f"{len(self.promises)} promises, {open_} open, {len(faults)} faults{latest[:120]}"
        )
        self.progress.append(line)
        print(line, flush=True)
