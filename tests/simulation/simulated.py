"""Shared simulation helpers: a virtual clock with seeded randomness, and a replica's workers."""

from __future__ import annotations

import heapq
import itertools
import random
from collections import Counter
from collections.abc import Callable

from funker.protocol.call_ledger import Identity
from funker.protocol.messages import Call, Message
from funker_runtime import events as runtime
from funker_runtime.replica import Replica
from funker_runtime.settings import Settings


class SimulatedClock:
    """A clock that jumps from event to event, and a single seeded random generator."""

    def __init__(self, seed: int, *, fault_rate: float) -> None:
        self.random = random.Random(seed)
        #: From 0 to 1: how often faults are injected.
        self.fault_rate = fault_rate
        self.now = 0.0
        self.schedule: list[tuple[float, int, Callable[[], None]]] = []
        self.order = itertools.count()

    def after(self, seconds: float, then: Callable[[], None]) -> None:
        heapq.heappush(self.schedule, (self.now + seconds, next(self.order), then))

    def injects_fault(self, weight: float = 1.0) -> bool:
        """Decide at random whether to inject a fault of this relative probability."""
        return self.random.random() < self.fault_rate * weight


def replica_settings(isolation: str, slots: int, *, timeout: float = 2.0) -> Settings:
    return Settings(timeout=timeout, max_body=100, slots=slots, isolation=isolation)


def _random_settings(clock: SimulatedClock) -> Settings:
    if not (slots := clock.random.choice([0, 0, 1, 3])):
        return replica_settings("container", 1)
    return replica_settings("none" if clock.random.random() < 0.5 else "process", slots)


class BaseSimulatedReplica:
    """A replica's real state machine with simulated workers.

    Subclasses provide connections, the handling of calls, and an end.
    """

    def __init__(
        self, clock: SimulatedClock, identity: Identity, settings: Settings | None = None
    ) -> None:
        """Without `settings`, the isolation and the number of slots are random."""
        self.clock = clock
        self.alive = True
        settings = settings or _random_settings(clock)
        # 0: a single call in all.
        self._slots = 0 if settings.isolation == "container" else settings.slots
        # Whether workers are reused after a result.
        self._reuses_workers = settings.isolation == "none"
        self.machine = Replica(identity, settings, now=clock.now)
        # The present worker of each slot; 0: none.
        self._workers = Counter[int]()
        self._worker_numbers = itertools.count(1)
        self._wake_at = float("inf")

    def feed(self, event: runtime.Event) -> None:
        if not self.alive:
            return
        for action in self.machine.on(event, self.clock.now):
            if self.alive:
                self._do(action)
        if self.alive and (due := self.machine.wakeup()) < self._wake_at:
            self._wake_at = due
            self.clock.after(max(due - self.clock.now, 0), self._tick)

    def load(self, slot: int) -> None:
        """A new worker of this slot has loaded the handler."""
        self._workers[slot] = next(self._worker_numbers)
        self.feed(runtime.Loaded(slot))

    def finish_after(
        self, seconds: float, event: runtime.Returned | runtime.Raised | runtime.Died
    ) -> None:
        """Let the slot's worker do something later, if it still exists."""
        slot, worker = event.slot, self._workers[event.slot]

        def deliver() -> None:
            if self._workers[slot] != worker or not self.alive:
                return
            self._on_slot_freed(slot)
            if isinstance(event, runtime.Died):
                self._workers[slot] = 0
                if self._slots:
                    late = 3.0 if self.clock.injects_fault(0.1) else 0.001
                    self.clock.after(late, lambda: self.load(slot))
            self.feed(event)
            if self._reuses_workers and isinstance(event, runtime.Returned):
                self.load(slot)

        self.clock.after(seconds, deliver)

    def emit_after(
        self,
        seconds: float,
        event: runtime.ResultStreamStarted | runtime.ResultChunk | runtime.BodyConsumed,
    ) -> None:
        """Let the slot's worker do something before its call ends, if it still exists."""
        worker = self._workers[event.slot]

        def deliver() -> None:
            if self._workers[event.slot] == worker:
                self.feed(event)

        self.clock.after(seconds, deliver)

    def _tick(self) -> None:
        self._wake_at = float("inf")
        self.feed(runtime.Tick())

    def _do(self, action: runtime.Action) -> None:
        match action:
            case runtime.Send(peer, message):
                if not self._send(peer, message):
                    self.feed(runtime.PeerDisconnected(peer))
            case runtime.Start(call, slot):
                assert self._workers[slot], "a call was started in a slot without a worker"
                self._handle(call, slot)
            case runtime.Kill(slot):
                self.finish_after(0.002, runtime.Died("was killed", "", slot))
            case runtime.ExtendWindow(window_end, slot):
                self._extend_window(slot, window_end)
            case runtime.FeedBody(data, last, slot):
                self._feed_body(slot, data, last=last)
            case runtime.Reconnect():
                self._reconnect()
            case runtime.Exit():
                self._exit(flushed=True)

    # For subclasses

    def _send(self, peer: bytes, message: Message) -> bool:
        """Return whether there is a connection to this peer."""
        raise NotImplementedError

    def _reconnect(self) -> None:
        """Connect to the router again."""

    def _handle(self, call: Call, slot: int) -> None:
        """Decide what the slot's worker does with a call, by `finish_after`."""
        raise NotImplementedError

    def _extend_window(self, slot: int, window_end: int) -> None:
        """Let the slot's worker continue a streamed result up to this offset."""

    def _feed_body(self, slot: int, data: bytes, *, last: bool) -> None:
        """Give the slot's worker more of its call's body."""

    def _on_slot_freed(self, slot: int) -> None:
        """No call runs in this slot any more."""

    def _exit(self, *, flushed: bool) -> None:
        """End the process, with or without sending its last messages."""
        raise NotImplementedError
