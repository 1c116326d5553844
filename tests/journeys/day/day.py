"""Lets all users work for some minutes, and judges what became of the promises."""

from __future__ import annotations

import json
import re
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from tests.journeys import hosting
from tests.journeys.day.judge import judge, judge_said
from tests.journeys.day.ledger import Fault, Promise, Said, Trouble
from tests.journeys.day.place import Place
from tests.journeys.day.user import User

#: Seconds after the last turn until all accepted jobs have run.
PATIENCE = 120.0
KINDS = ("lost", "doubled", "cut off", "wrong", "growing")
#: Faults with lines of the controller's log.
WITH_LOG = 20


class Day:
    """`users` work for `seconds`, and have `load` times as many turns as usual."""

    def __init__(
        self, place: Place, users: Sequence[type[User]], *, seconds: float, load: float
    ) -> None:
        self.place, self.seconds, self._load = place, seconds, load
        self.hosting = hosting.hosting(place)
        self.promises: list[Promise] = []
        self.troubles: list[Trouble] = []
        self.said: list[Said] = []
        self.faults: list[Fault] = []
        #: The user of each function.
        self.owners: dict[str, str] = {}
        self.over = threading.Event()
        #: Set by Ctrl-C, which ends all pauses and shows the ledger so far.
        self.interrupted = threading.Event()
        self._users = [user(self) for user in users if place.backend.name in user.backends]

    def run(self) -> list[Fault]:
        """Print a line each minute. Returns all broken promises."""
        with ThreadPoolExecutor(2) as threads:
            arrived = threads.map(lambda user: self._try(user, user.arrive), self._users)
            users = [user for user, ok in zip(self._users, arrived, strict=True) if ok]
        print(f"{len(users)} users have arrived", flush=True)
        began = time.monotonic()
        with ThreadPoolExecutor(len(users)) as threads:
            for user in users:
                threads.submit(self._live, user)
            try:
                while (left := began + self.seconds - time.monotonic()) > 0:
                    self.over.wait(min(60.0, left))
                    self._say(f"{(time.monotonic() - began) / 60:3.0f} min")
            except KeyboardInterrupt:
                self.interrupted.set()
            self.over.set()
        if not self.interrupted.is_set():
            for user in users:
                self._try(user, user.leave)
        give_up = time.monotonic() + PATIENCE * (not self.interrupted.is_set())
        while any(f.kind == "lost" for f in self._judge()) and time.monotonic() < give_up:
            time.sleep(2)  # nothing tells when the last job has run
        self._ask_about_lost_jobs()
        self.faults += self._judge()
        self.faults += judge_said(self.said, self.troubles, self.faults[:], self.owners)
        return sorted(self.faults)

    def _live(self, user: User) -> None:
        while not self.over.is_set():
            next_at = time.monotonic() + user.every / self._load
            self._try(user, user.turn)
            self.over.wait(max(0.0, next_at - time.monotonic()))

    def _try(self, user: User, act: Callable[[], None]) -> bool:
        try:
            act()
        except Exception as error:  # noqa: BLE001 - one user's end is not the end of the day
            says = f"{act.__name__}: {type(error).__name__}: {error}"
            self.faults.append(Fault(time.time(), user.name, "cut off", says))
            return False
        return True

    def _judge(self) -> list[Fault]:
        return [*judge(self.promises, self.place.ground.ledger().started, self.troubles)]

    def _ask_about_lost_jobs(self) -> None:
        """Count a job that the product calls `lost` as an error, which a trouble may excuse."""
        missing = {fault.at for fault in self._judge() if fault.kind == "lost"}
        for promise in [each for each in self.promises if each.at in missing][:WITH_LOG]:
            words = ("--state", "lost", "--search", promise.key, "--json")
            for job in json.loads(self.place.funker("jobs", "ls", *words).stdout or "[]"):
                if not re.search(rf"{promise.key}\b", json.dumps(job)):
                    continue  # a longer key
                promise.error = f"the job of {job['function']} is lost: {job['error']}"
                promise.ended = datetime.fromisoformat(job["ended_at"]).timestamp()

    def _say(self, when: str) -> None:
        # Not what may still come, and nothing that a user is just about to expect.
        clear = [fault for fault in self._judge() if fault.kind != "lost" and fault.at]
        faults = [*self.faults, *clear]
        open_ = sum(promise.ended > time.time() for promise in self.promises)
        last = max(faults, default=None)
        latest = f"; {last.user}: {last.says.splitlines()[0]}" if last else ""
        counts = f"{len(self.promises)} promises, {open_} open, {len(faults)} faults"
        print(f"{time.strftime('%H:%M:%S')} {when}: {counts}{latest[:120]}", flush=True)

    def table(self) -> str:
        """Return a line for each user: what was promised, and what was done."""
        started: dict[str, float] = {}
        for run in self.place.ground.ledger().started:
            started.setdefault(run.key, run.at)
        broken = Counter((fault.user, fault.kind) for fault in self.faults)
        lines = [_line("user", "promised", "done", "excused", *KINDS, "waited")]
        users = {promise.user for promise in self.promises} | {f.user for f in self.faults}
        for name in sorted(users):
            own = [promise for promise in self.promises if promise.user == name]
            errors = sum(bool(promise.error) for promise in own)
            done = len(own) - errors - broken[name, "lost"]
            excused = max(0, errors - broken[name, "cut off"])
            waits = [started[one.key] - (one.due or one.at) for one in own if one.key in started]
            longest = f"{max(waits):.1f} s" if waits else ""
            kinds = (broken[name, kind] for kind in KINDS)
            lines.append(_line(name, len(own), done, excused, *kinds, longest))
        return "\n".join(lines)

    def report(self) -> str:
        """Return each fault with its time, its user, and the controller's log of that time.

        Of faults that differ only in their keys and times, shows the first.
        """
        alike: defaultdict[tuple[str, ...], list[Fault]] = defaultdict(list)
        for fault in self.faults:
            alike[fault.user, fault.kind, re.sub(r"[0-9.]+", "", fault.says)].append(fault)
        told = []
        for number, (fault, *more) in enumerate(alike.values()):
            at = time.strftime("%H:%M:%S", time.localtime(fault.at))
            told.append(f"{at} {fault.user}: {fault.kind}: {fault.says}")
            if more:
                last = time.strftime("%H:%M:%S", time.localtime(more[-1].at))
                told.append(f"    and {len(more)} more like this, until {last}")
            if number < WITH_LOG:
                told += [f"    {line}" for line in self.place.log(fault.at)]
        return "\n".join(told)


def _line(name: str, *cells: object) -> str:
    return f"{name:<14}" + "".join(f"{cell or '':>10}" for cell in cells)
