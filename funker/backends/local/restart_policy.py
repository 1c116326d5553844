"""Decides which replicas of one function to start and stop. Pure: no processes, no clock.

Each slot should have one replica of the target, which is the newest revision. Rules:

- A replica that exits is replaced immediately, or with exponential backoff if it was never ready.
- In a rolling update, each slot keeps its old replica until the new one is ready. Until then the
  old revision is also restarted, if it was ever ready: a replica may exit after each call, and a
  broken update must not exhaust the working ones.
- With `stops_first`, old replicas are stopped at once instead, and a replica starts only when all
  old ones, and its slot's previous one, have exited.
- After a rollback, all replicas of the rolled-back revision are stopped immediately.
- A replica is stopped only once, and then has its grace period to exit.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

#: Restart delay after the second consecutive failed start in a slot. Doubles with each failure.
INITIAL_BACKOFF_S = 0.1
#: Upper limit of the restart delay.
MAX_BACKOFF_S = 5.0
#: How long a replica must have been ready for a crash not to count as a failed start.
MIN_STABLE_UPTIME_S = 1.0
#: Consecutive failed starts after which a revision is reported as failed.
MAX_FAILED_STARTS = 3

State = Literal["starting", "ready", "failed", "stopping"]


@dataclass(frozen=True, slots=True)
class Failure:
    revision: str
    message: str
    traceback: str = ""


@dataclass(slots=True)
class Replica:
    id: str
    slot: int
    revision: str
    state: State = "starting"
    ready_at: float | None = None
    #: What the replica reported when it couldn't load its handler.
    failure: Failure | None = None


@dataclass(frozen=True, slots=True)
class Start:
    slot: int
    revision: str
    #: The reason to log.
    reason: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Stop:
    id: str
    reason: str = field(default="", compare=False)


@dataclass(slots=True)
class _Slot:
    #: Consecutive failed starts.
    failures: int = 0
    #: The earliest time of the next start.
    next_start_at: float = 0.0


@dataclass(slots=True)
class Pool:
    """All replicas of one function. Times are seconds on one monotonic clock."""

    target: str = ""
    desired: int = 0
    #: The revision that was rolled back. Never the target.
    rolled_back: str = ""
    #: Whether replicas of two revisions must never run at the same time.
    stops_first: bool = False
    #: The last revision that had a ready replica.
    last_good: str = ""
    #: Slots in which the target has been ready.
    settled: set[int] = field(default_factory=set)
    failure: Failure | None = None
    replicas: dict[str, Replica] = field(default_factory=dict)
    _slots: dict[int, _Slot] = field(default_factory=dict)
    #: IDs of failed replicas to replace now, instead of waiting for their next attempt.
    _retry_now: set[str] = field(default_factory=set)
    #: IDs of replicas with outdated environment variables.
    _outdated: set[str] = field(default_factory=set)

    def set_target(self, revision: str, replicas: int, rolled_back: str = "") -> None:
        # A rollback that changes only labels keeps the revision, and so its replicas.
        self.rolled_back = "" if rolled_back == revision else rolled_back
        if self.last_good == self.rolled_back:
            self.last_good = ""
        if revision != self.target:
            if not replicas:  # a preflight has verified it, so a later start needs no fallback
                self.last_good = ""
            self.target = revision
            self.settled = {
                replica.slot for replica in self._replicas_of(revision) if replica.state == "ready"
            }
            if self.settled:
                self.last_good = revision
            self.failure = None
            self._slots.clear()
        self.desired = replicas
        self.settled = {slot for slot in self.settled if slot <= replicas}

    def retry(self) -> None:
        """Replace failed replicas without delay."""
        self.failure = None
        self._slots.clear()
        self._retry_now = {
            replica.id for replica in self.replicas.values() if replica.state == "failed"
        }

    def renew(self) -> None:
        """Replace all replicas with a rolling restart, because their environment has changed."""
        self._outdated = {*self.replicas}

    def plan(self, now: float) -> list[Start | Stop]:
        """Return the next actions. The caller reports each with `started` or `stopping`."""
        plan: list[Start | Stop] = []
        for replica in self.replicas.values():
            is_replaceable = replica.revision != self.target or replica.id in self._retry_now
            is_stale = replica.state == "failed" and is_replaceable
            if replica.state == "stopping":
                continue
            if replica.revision == self.rolled_back:
                plan.append(Stop(replica.id, "its version was rolled back"))
            elif replica.slot > self.desired:
                plan.append(Stop(replica.id, f"scaled down to {self.desired}"))
            elif is_stale:
                plan.append(Stop(replica.id, "it can't load its handler and is replaced"))
            elif self.stops_first and not self._is_current(replica):
                plan.append(Stop(replica.id, "the old version stops first"))
        if self.stops_first:
            return [*plan, *self._plan_exclusive_starts(now)]
        by_slot: dict[int, list[Replica]] = {}
        for replica in self.replicas.values():
            if replica.state != "stopping" and replica.revision != self.rolled_back:
                by_slot.setdefault(replica.slot, []).append(replica)
        for slot in range(1, self.desired + 1):
            plan += self._plan_slot(slot, by_slot.get(slot, []), now)
        return plan

    def wakeup(self, now: float) -> float:
        """Return the time of the next delayed start, or infinity."""
        occupied_slots = {
            replica.slot
            for replica in self.replicas.values()
            if self._is_current(replica) and replica.state != "stopping"
        }
        start_times = (
            state.next_start_at
            for slot, state in self._slots.items()
            if slot not in occupied_slots and state.next_start_at > now
        )
        return min(start_times, default=float("inf"))

    # Events

    def started(self, id: str, start: Start) -> None:
        self.replicas[id] = Replica(id, start.slot, start.revision)

    def stopping(self, id: str) -> None:
        self.replicas[id].state = "stopping"

    def ready(self, id: str, now: float) -> None:
        replica = self.replicas[id]
        replica.ready_at = now
        if replica.state != "stopping":
            replica.state = "ready"
        if replica.revision == self.target:
            self.last_good = self.target
            self.failure = None
            self._slots.pop(replica.slot, None)
            if replica.slot <= self.desired:
                self.settled.add(replica.slot)

    def failed(self, id: str, message: str, traceback: str, *, killed: bool = False) -> None:
        """Record that a replica failed to load its handler, and is about to exit.

        A replica that was `killed` while loading counts as crashed instead.
        """
        replica = self.replicas[id]
        replica.failure = Failure(replica.revision, message, traceback)
        if replica.state != "stopping" and not killed:
            replica.state = "failed"
            if replica.revision == self.target:
                self.failure = replica.failure

    def exited(self, id: str, reason: str, now: float) -> None:
        """Record a replica's exit. `reason` is empty unless the replica crashed."""
        replica = self.replicas.pop(id)
        self._retry_now.discard(id)
        if replica.state == "stopping" or replica.revision != self.target:
            return
        if replica.ready_at is not None and (
            not reason or now - replica.ready_at >= MIN_STABLE_UPTIME_S
        ):
            return
        self.start_failed(
            replica.slot, reason or "exited before it was ready", now, replica.failure
        )

    def start_failed(
        self, slot: int, reason: str, now: float, failure: Failure | None = None
    ) -> None:
        """Record that a replica of the target exited before it was ready, or couldn't start."""
        state = self._slots.setdefault(slot, _Slot())
        state.failures += 1
        if state.failures > 1:
            state.next_start_at = now + min(
                INITIAL_BACKOFF_S * 2 ** min(state.failures - 2, 16), MAX_BACKOFF_S
            )
        if state.failures >= MAX_FAILED_STARTS and self.failure is None:
            self.failure = failure or Failure(self.target, f"its process {reason}")

    def _replicas_of(self, revision: str) -> list[Replica]:
        return [replica for replica in self.replicas.values() if replica.revision == revision]

    def _is_current(self, replica: Replica) -> bool:
        return replica.revision == self.target and replica.id not in self._outdated

    def _plan_exclusive_starts(self, now: float) -> list[Start | Stop]:
        if not all(map(self._is_current, self.replicas.values())):
            return []
        occupied = {replica.slot for replica in self.replicas.values()}
        return [
            Start(slot, self.target, f"slot {slot} is empty")
            for slot in range(1, self.desired + 1)
            if slot not in occupied and self._slots.get(slot, _Slot()).next_start_at <= now
        ]

    def _plan_slot(self, slot: int, slot_replicas: list[Replica], now: float) -> list[Start | Stop]:
        current = [replica for replica in slot_replicas if self._is_current(replica)]
        older = [
            replica
            for replica in slot_replicas
            if not self._is_current(replica) and replica.state != "failed"
        ]
        if any(replica.state == "ready" for replica in current):
            return [Stop(replica.id, "a newer one is ready in its slot") for replica in older]
        plan: list[Start | Stop] = []
        state = self._slots.get(slot)
        if not current and (state is None or state.next_start_at <= now):
            plan.append(Start(slot, self.target, f"slot {slot} is empty"))
        if not older and slot not in self.settled and self.last_good not in ("", self.target):
            plan.append(Start(slot, self.last_good, "the new version isn't ready in its slot"))
        return plan
