"""Shared simulation helpers: a virtual clock with seeded randomness, and a replica's workers."""

from __future__ import annotations

import heapq
import itertools
import random
from collections import Counter
from collections.abc import Callable

from funker.protocol.call_ledger import Identity
from funker.protocol.messages import Call, Message
from funker_runtime import events as served
from funker_runtime.replica import Replica
from funker_runtime.settings import Settings


class Time:
    """A clock that jumps from event to event, and a single source of chance."""

    def __init__(self, seed: int, *, trouble: float) -> None:
        self.random = random.Random(seed)
        #: From 0 to 1: how much goes wrong.
        self.trouble = trouble
        self.now = 0.0
        self.schedule: list[tuple[float, int, Callable[[], None]]] = []
        self.order = itertools.count()

    def after(self, seconds: float, then: Callable[[], None]) -> None:
        heapq.heappush(self.schedule, (self.now + seconds, next(self.order), then))

    def strikes(self, weight: float = 1.0) -> bool:
        """Return whether this goes wrong now."""
        return self.random.random() < self.trouble * weight


def replica_settings(isolation: str, slots: int, *, timeout: float = 2.0) -> Settings:
    return Settings(timeout=timeout, max_body=100, slots=slots, isolation=isolation)


def _random_settings(time: Time) -> Settings:
    if not (slots := time.random.choice([0, 0, 1, 3])):
        return replica_settings("container", 1)
    return replica_settings("none" if time.random.random() < 0.5 else "process", slots)


class SimulatedMachine:
    """A replica's real state machine with simulated workers.

    Subclasses provide connections, the handling of calls, and an end.
    """

    def __init__(self, time: Time, identity: Identity, settings: Settings | None = None) -> None:
        """Without `settings`, the isolation and the number of slots are random."""
        self.time = time
        self.alive = True
        settings = settings or _random_settings(time)
        # 0: a single call in all.
        self._slots = 0 if settings.isolation == "container" else settings.slots
        # Whether workers wait for another call after an answer.
        self._stays = settings.isolation == "none"
        self.machine = Replica(identity, settings, now=time.now)
        # The present worker of each slot; 0: none.
        self._workers = Counter[int]()
        self._births = itertools.count(1)
        self._wake_at = float("inf")

    def feed(self, event: served.Event) -> None:
        if not self.alive:
            return
        for action in self.machine.on(event, self.time.now):
            if self.alive:
                self._do(action)
        if self.alive and (due := self.machine.wakeup()) < self._wake_at:
            self._wake_at = due
            self.time.after(max(due - self.time.now, 0), self._tick)

    def load(self, slot: int) -> None:
        """A new worker of this slot has loaded the handler."""
        self._workers[slot] = next(self._births)
        self.feed(served.Loaded(slot))

    def later(self, seconds: float, event: served.Returned | served.Raised | served.Died) -> None:
        """Let the slot's worker do something later, if it still exists."""
        slot, worker = event.slot, self._workers[event.slot]

        def happens() -> None:
            if self._workers[slot] != worker or not self.alive:
                return
            self._over(slot)
            if isinstance(event, served.Died):
                self._workers[slot] = 0
                if self._slots:
                    late = 3.0 if self.time.strikes(0.1) else 0.001
                    self.time.after(late, lambda: self.load(slot))
            self.feed(event)
            if self._stays and isinstance(event, served.Returned):
                self.load(slot)

        self.time.after(seconds, happens)

    def during(
        self,
        seconds: float,
        event: served.ResultStreamStarted | served.ResultChunk | served.BodyConsumed,
    ) -> None:
        """Let the slot's worker do something before its call ends, if it still exists."""
        worker = self._workers[event.slot]

        def happens() -> None:
            if self._workers[event.slot] == worker:
                self.feed(event)

        self.time.after(seconds, happens)

    def _tick(self) -> None:
        self._wake_at = float("inf")
        self.feed(served.Tick())

    def _do(self, action: served.Action) -> None:
        match action:
            case served.Send(peer, message):
                if not self._send(peer, message):
                    self.feed(served.PeerDisconnected(peer))
            case served.Start(call, slot):
                assert self._workers[slot], "it was given to nobody"
                self._handle(call, slot)
            case served.Kill(slot):
                self.later(0.002, served.Died("was killed", "", slot))
            case served.ExtendWindow(room, slot):
                self._admit(slot, room)
            case served.FeedBody(data, last, slot):
                self._feed(slot, data, last=last)
            case served.Reconnect():
                self._relink()
            case served.Exit():
                self._end(flushed=True)

    # For subclasses

    def _send(self, peer: bytes, message: Message) -> bool:
        """Return whether there is a connection to this peer."""
        raise NotImplementedError

    def _relink(self) -> None:
        """Connect to the router again."""

    def _handle(self, call: Call, slot: int) -> None:
        """Decide what the slot's worker does with a call, by `later`."""
        raise NotImplementedError

    def _admit(self, slot: int, room: int) -> None:
        """Let the slot's worker continue a streamed answer up to this place."""

    def _feed(self, slot: int, data: bytes, *, last: bool) -> None:
        """Give the slot's worker more of its call's body."""

    def _over(self, slot: int) -> None:
        """No call runs in this slot any more."""

    def _end(self, *, flushed: bool) -> None:
        """End the process, with or without sending its last messages."""
        raise NotImplementedError
