"""Replicas with slots, and functions with replicas. Pure.

Only this module changes how many slots are free and how many calls run.

- A replica is in `FunctionPool.free` only while it has a free slot. The longest idle replica is
  first.
- Free slots and running calls never exceed a replica's `slots`.
- A slot may be taken by a direct call. The replica then says BUSY, and the router tries the slot
  again after a pause, which doubles each time.
- `FunctionPool.inflight` is the number of `running` calls and orphans of all its replicas.
- A leaving replica gets no slot back, and is forgotten with its last call.
- An orphan is a call held by a replica, whose caller this router has not heard yet.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Container, Iterator, Mapping
from math import inf
from typing import NamedTuple, Protocol

from funker.protocol.messages import Call, Ready
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import FunctionStatus, ReplicaStatus
from funker.router.core.fast_codec import addressed
from funker.router.core.state.crash_history import CrashHistory
from funker.router.core.state.deadlines import Deadlines
from funker.router.core.state.demand import FAST_WINDOW, WINDOW, DemandMeter
from funker.router.core.state.liveness import REJOIN_S, Peer
from funker.router.core.state.load_failures import LoadFailures
from funker.router.core.state.open_calls import OpenCall
from funker.router.core.state.queue import Budget, Limits, Queue

#: Seconds until the router tries a taken slot again: the first time, and at most. The pause starts
#: over after `CALM_S` seconds without a BUSY.
REST_S, REST_MAX_S, CALM_S = 0.002, 0.25, 1.0
#: How many replicas the router remembers after their BYE.
LEFT = 4096
_DEFAULT = CallPolicy()


class Replica(Peer):
    __slots__ = (
        "accepted", "address", "calls", "free", "full_at", "function", "joined_at", "leaving",
        "orphans", "pool", "ready", "rest_s", "running", "slots",
    )  # fmt: skip
    return_s = REJOIN_S

    def __init__(self, peer: bytes, ready: Ready, pool: FunctionPool, now: float) -> None:
        super().__init__(peer, now)
        self.ready = ready
        self.function = ready.function
        self.pool = pool
        self.joined_at = now
        #: The fields of a CALL to address this replica.
        self.address = addressed(ready.function, ready.session, ready.link)
        self.leaving = False
        #: Whether the replica may get calls. Replicas with another protocol may not.
        self.accepted = True
        #: All slots, and the free slots as far as the router knows.
        self.slots = max(ready.slots, ready.free)
        self.free = ready.free
        self.calls: dict[str, OpenCall] = {}
        #: Calls handed to the replica without an outcome yet.
        self.running: set[str] = set()
        self.orphans: set[str] = set()
        #: Seconds of the last pause before trying a taken slot, and the time of the last such BUSY.
        self.rest_s, self.full_at = 0.0, float("-inf")

    @property
    def max_body(self) -> int:
        """The largest body in bytes that the replica takes.

        Replicas of earlier releases don't say. A larger body would end their connection for good.
        """
        return self.ready.max_body or self.pool.policy.max_body

    def state(self, now: float) -> str:
        if self.is_suspect(now):
            return "suspect"
        if self.calls:
            return "busy"
        if not self.accepted:
            return "refused"
        return "leaving" if self.leaving else "free"

    @property
    def has_crashed(self) -> bool:
        """Whether this lost replica has died by itself.

        It had no calls, and its node is up: another replica has joined from there since.
        """
        if self.leaving or self.calls or not self.ready.node:
            return False
        return any(
            other.ready.node == self.ready.node and other.joined_at > self.heard_at
            for other in self.pool.replicas.values()
        )

    def status(self, now: float) -> ReplicaStatus:
        ready = self.ready
        return ReplicaStatus(
            replica=ready.replica,
            node=ready.node,
            version=ready.version,
            session=ready.session,
            residue=ready.residue,
            protocol=ready.protocol,
            state=self.state(now),
            leaving=self.leaving,
            calls=list(self.calls),
        )


class Orphan(NamedTuple):
    """A call held by a replica, without a word from the caller yet."""

    id: str
    replica: Replica


#: What can have a deadline: a call by its id, a replica with a taken slot to try, or an orphan.
Due = str | Replica | Orphan


class WaitCycle(Protocol):
    """Functions that have deadlocked on each other. `scheduling.deadlocks` implements it."""

    pools: set[FunctionPool]
    functions: tuple[str, ...]
    #: When the router last failed a call to break a deadlock.
    ended_at: float

    @property
    def oldest(self) -> OpenCall | None:
        """The running call that began first."""

    def has_made(self, call: OpenCall) -> bool:
        """Return whether a running call of the cycle waits for this call."""

    def pop(self, pool: FunctionPool, now: float) -> OpenCall | None:
        """Dequeue the next call, unless the oldest call chain may need the free slots."""


class FunctionPool:
    """A function with replicas, waiting calls and measurements."""

    def __init__(
        self,
        function: str,
        queue: Queue[OpenCall],
        *,
        policy: CallPolicy,
        wanted: int,
        since: float,
    ) -> None:
        self.function = function
        self.policy = policy
        self.wanted = wanted
        #: Slots of the replica that joined last. Starting replicas will have as many.
        self.slots = 1
        #: Whether that replica takes visits (`Call.visit`).
        self.visits = False
        #: How many replicas get no more calls.
        self.leaving = 0
        #: How many calls may be running.
        self.inflight = 0
        self.demand = DemandMeter(since)
        self.free: OrderedDict[bytes, Replica] = OrderedDict()
        self.queue = queue
        self.replicas: dict[bytes, Replica] = {}
        #: When a replica last joined or failed to load; None: never.
        self.joined_at: float | None = None
        #: Since when a function without replicas has been waking, and how long it took last time.
        self.woken_at: float | None = None
        self.start_s: float | None = None
        self.awake_at = -math.inf
        self.load_failures = LoadFailures()
        self.crashes = CrashHistory()
        #: Functions that wait for each other, if this function is among them.
        self.circle: WaitCycle | None = None

    @property
    def starting(self) -> int:
        return max(0, self.wanted - len(self.replicas) + self.leaving)

    def cold_ms(self, since: float, until: float) -> int | None:
        """Return how long a wait overlaps with the start of the first replica. None: not at all."""
        if self.awake_at <= since or self.start_s is None:
            return None
        overlap_s = min(until, self.awake_at) - max(since, self.awake_at - self.start_s)
        return round(overlap_s * 1000) if overlap_s > 0 else None

    def status(self, now: float) -> FunctionStatus:
        """Return everything but the reconciler's reports and the state of each replica."""
        states = [replica.state(now) for replica in self.replicas.values()]
        demand = self.demand
        first = self.queue.first()
        failure = self.load_failures.last
        return FunctionStatus(
            queued=len(self.queue),
            queued_bytes=self.queue.size,
            waiting_s=_rounded(now - first.queued_at) if first else None,
            inflight=self.inflight,
            free=states.count("free"),
            busy=states.count("busy"),
            leaving=states.count("leaving"),
            starting=self.starting,
            slots=self.slots,
            visits=self.visits,
            arrivals=round(demand.rate(WINDOW, now), 6),
            arrivals_fast=round(demand.rate(FAST_WINDOW, now), 6),
            service_s=_rounded(demand.service.value),
            recycle_s=_rounded(demand.recycle.value),
            start_s=_rounded(self.start_s),
            last_call_s=None if demand.last_at is None else _rounded(now - demand.last_at),
            failing=failure.message if failure else None,
            crashes=self.crashes.total,
            crash_loop=self.crashes.loop(now),
            circle=self.circle.functions if self.circle else (),
        )

    @property
    def room(self) -> float:
        """How many more calls the function's limit allows."""
        limit = self.policy.max_inflight
        return inf if limit is None else limit - self.inflight


class Replicas:
    def __init__(self, limits: Limits, deadlines: Deadlines[Due], now: float) -> None:
        self._limits = limits
        self._deadlines = deadlines
        self._since = now
        self.wanted: Mapping[str, int] = {}
        self._policies: Mapping[str, CallPolicy] = {}
        #: Functions that have just fallen below `max_inflight` calls.
        self.unblocked: set[FunctionPool] = set()
        self.budget = Budget(limits.queued_bytes)
        self.pools: dict[str, FunctionPool] = {}
        self._rows: dict[bytes, Replica] = {}
        # Replicas that have left in order, each with the calls left at that time.
        self._left: OrderedDict[bytes, Container[str]] = OrderedDict()
        self._orphans: dict[str, Orphan] = {}

    def __contains__(self, peer: bytes) -> bool:
        return peer in self._rows

    def __iter__(self) -> Iterator[Replica]:
        return iter(list(self._rows.values()))

    def get(self, peer: bytes) -> Replica | None:
        return self._rows.get(peer)

    def row(self, peer: bytes) -> Replica:
        return self._rows[peer]

    # Functions

    def pool(self, function: str) -> FunctionPool:
        pool = self.pools.get(function)
        if pool is None:
            queue: Queue[OpenCall] = Queue(limit=self._limits.queue, budget=self.budget)
            pool = self.pools[function] = FunctionPool(
                function,
                queue,
                policy=self.policy(function),
                wanted=self.wanted.get(function, 0),
                since=self._since,
            )
        return pool

    def policy(self, function: str) -> CallPolicy:
        return self._policies.get(function, _DEFAULT)

    def may_run_twice(self, call: Call, function: str) -> bool:
        """Return whether the call may run again after a possible first run."""
        return not call.seen and (call.idempotent or self.policy(function).idempotent)

    def is_whole(self, function: str) -> bool:
        pool = self.pools.get(function)
        return pool is not None and function in self.wanted and not pool.starting

    def learn(
        self, wanted: Mapping[str, int], policies: Mapping[str, CallPolicy], now: float
    ) -> None:
        self.wanted = wanted
        self._policies = policies
        for function, pool in self.pools.items():
            was_asleep = not pool.wanted
            pool.wanted = wanted.get(function, 0)
            if was_asleep:
                pool.woken_at = now if pool.wanted and not pool.replicas else None
            if pool.policy != (new := self.policy(function)):
                pool.policy = new
                self.unblocked.add(pool)

    def drop_empty(self, known: Container[str]) -> list[str]:
        """Forget unknown functions without replicas and calls. Return their names."""
        dropped = [
            function
            for function, pool in self.pools.items()
            if pool.joined_at is None and not pool.queue and function not in known
        ]
        for function in dropped:
            del self.pools[function]
        return dropped

    # Replicas come and go

    def join(self, peer: bytes, ready: Ready, now: float) -> Replica:
        is_new = self.forget(peer) is None
        pool = self.pool(ready.function)
        replica = self._rows[peer] = Replica(peer, ready, pool, now)
        pool.replicas[peer] = replica
        pool.joined_at = now
        if pool.woken_at is not None:
            pool.awake_at = now
            pool.start_s = now - pool.woken_at
            pool.woken_at = None
        pool.slots = replica.slots
        pool.visits = ready.visits
        if is_new and ready.once:
            pool.demand.joined(ready.replica, now)
        elif not ready.once and replica.free < replica.slots:
            # The other slots run calls, perhaps direct calls. Held outcomes take no slot.
            self._rest(replica, REST_MAX_S, now)
        return replica

    def forget(self, peer: bytes) -> Replica | None:
        """Remove the replica and its orphans. `call_state` deals with its calls."""
        replica = self._rows.pop(peer, None)
        if replica is not None:
            pool = replica.pool
            pool.free.pop(peer, None)
            pool.replicas.pop(peer, None)
            pool.leaving -= replica.leaving
            for id in list(replica.orphans):
                self.release_orphan(id)
            self._ran(replica, len(replica.running))
            replica.running = set()
            self._deadlines.cancel(replica)
        return replica

    def refuse(self, replica: Replica) -> None:
        """Keep the replica for its status and held calls only."""
        replica.accepted = False
        replica.free = 0

    def leave(self, replica: Replica, held: Container[str] = ()) -> None:
        """Hand out no more calls to the replica, which still has the `held` calls."""
        self._left[replica.peer] = held
        if len(self._left) > LEFT:
            self._left.popitem(last=False)
        if not replica.leaving:
            replica.leaving = True
            replica.pool.leaving += 1
        replica.free = 0
        self.set_aside(replica)

    def has_left_without(self, peer: bytes, id: str) -> bool:
        """Return whether the replica has left in order, and didn't have this call."""
        return peer in self._left and id not in self._left[peer]

    def set_aside(self, replica: Replica) -> None:
        """Hand out no calls to the replica until `make_available`."""
        replica.pool.free.pop(replica.peer, None)

    def make_available(self, replica: Replica) -> bool:
        """Make the replica available if a slot is free. Return whether this changed anything."""
        free = replica.pool.free
        if not replica.free or replica.peer in free:
            return False
        free[replica.peer] = replica
        return True

    def take_slot(self, replica: Replica, id: str) -> None:
        pool = replica.pool
        replica.free -= 1
        replica.running.add(id)
        pool.inflight += 1
        if replica.free:
            pool.free.move_to_end(replica.peer)  # the other replicas go first
        else:
            del pool.free[replica.peer]

    def add_running(self, replica: Replica, id: str) -> None:
        if id not in replica.running:
            replica.running.add(id)
            replica.pool.inflight += 1

    def run_in_slot(self, replica: Replica, id: str) -> None:
        self.add_running(replica, id)
        replica.free = max(0, min(replica.free, replica.slots - len(replica.running)))
        if not replica.free:
            self.set_aside(replica)

    def remove_running(self, replica: Replica, id: str) -> None:
        if id in replica.running:
            replica.running.remove(id)
            pool = replica.pool
            pool.inflight -= 1
            if pool.room < inf:
                self.unblocked.add(pool)
            if pool.circle is not None:
                self.unblocked |= pool.circle.pools

    def _ran(self, replica: Replica, calls: int) -> None:
        pool = replica.pool
        pool.inflight -= calls
        if calls and pool.room < inf:
            self.unblocked.add(pool)

    def free_slot(self, replica: Replica) -> None:
        room = replica.free + len(replica.running) < replica.slots
        if room and replica.accepted and not replica.leaving:
            # else the slot was returned before: the replica repeats an outcome
            replica.free += 1
            replica.pool.free[replica.peer] = replica

    # Slots taken by direct calls

    def on_slot_taken(self, replica: Replica, now: float) -> None:
        """Note a BUSY from a replica that seemed to have a free slot."""
        if replica.ready.once:
            return  # a direct call was the only call of its life
        replica.free = 0
        self.set_aside(replica)
        if replica in self._deadlines:
            return  # this BUSY crossed with the first BUSY
        calm = now - replica.full_at > CALM_S
        replica.full_at = now
        self._rest(replica, REST_S if calm else min(2 * replica.rest_s, REST_MAX_S), now)

    def end_rest(self, replica: Replica, now: float) -> None:
        self.free_slot(replica)
        if not replica.leaving and replica.free + len(replica.running) < replica.slots:
            self._rest(replica, replica.rest_s, now)

    def _rest(self, replica: Replica, seconds: float, now: float) -> None:
        replica.rest_s = seconds
        self._deadlines.set(replica, now + seconds)

    def add_orphan(self, id: str, replica: Replica, until: float) -> None:
        """Keep an orphan until the caller asks for the call, or until the given time."""
        if id not in self._orphans:
            self._orphans[id] = orphan = Orphan(id, replica)
            self._deadlines.set(orphan, until)
            replica.orphans.add(id)
            replica.pool.inflight += 1

    def orphan_holder(self, id: str) -> Replica | None:
        orphan = self._orphans.get(id)
        return orphan and orphan.replica

    def release_orphan(self, id: str) -> None:
        orphan = self._orphans.pop(id, None)
        if orphan is not None:
            self._deadlines.cancel(orphan)
            orphan.replica.orphans.discard(id)
            self._ran(orphan.replica, 1)


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 6)
