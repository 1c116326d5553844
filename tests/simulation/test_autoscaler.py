"""Simulates the autoscaler in a closed loop with replicas and their callers.

`World` has one-shot replicas and an engine with a limited start rate. `Pool` has replicas that
serve many calls, and whose calls share the cores.

Like a real engine, the simulated one shares its cores between all starting containers. Each start
costs about 0.57 CPU seconds, so 2 cores complete 3.5 starts per second at any concurrency. Load
metrics are measured as in the router.
"""

from __future__ import annotations

import itertools
import random
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from funker.protocol.status import FunctionStatus
from funker.reconciler.autoscaling.autoscaler import Autoscaler, start_capacity
from funker.reconciler.autoscaling.recommender import (
    STABILIZATION_WINDOW_S,
    ScaleHistory,
    Stats,
    decide,
)
from funker.reconciler.commands import SetReplicas
from funker.router.core.state.demand import PANIC_WINDOW_S, STABLE_WINDOW_S, DemandMeter
from funker.spec import ScalePolicy
from tests.deployed import deployed

#: CPU seconds of a start, and cores. Together they limit the starts per second.
START_CPU_S, CORES = 0.57, 2
MAX_STARTS_PER_S = CORES / START_CPU_S
#: Seconds of a step, and between two decisions with and without waiting calls.
STEP_S, BUSY_INTERVAL_S, IDLE_INTERVAL_S = 0.05, 0.5, 2.0


@dataclass
class Slot:
    """A slot with one replica after another: the CPU seconds left to start, or the end of its
    call.
    """

    work: float
    ends_at: float | None = None
    gone_at: float | None = None
    draining: bool = False

    @property
    def is_starting(self) -> bool:
        return self.work > 0


@dataclass
class World:
    """A function, its calls and the engine. `fixed` is a constant number of replicas."""

    policy: ScalePolicy
    service: float = 0.05
    fixed: int | None = None
    now: float = 0.0
    slots: list[Slot] = field(default_factory=list)
    queue: deque[float] = field(default_factory=deque)
    waits: list[float] = field(default_factory=list)
    arrived: deque[float] = field(default_factory=deque)
    recycles: deque[float] = field(default_factory=lambda: deque(maxlen=20))
    history: ScaleHistory = field(default_factory=lambda: ScaleHistory(since=0.0))
    next_decision_at: float = 0.0
    started: int = 0
    last_end: float = 0.0
    rng: random.Random = field(default_factory=lambda: random.Random(1))
    #: The wanted number of replicas at each step.
    replica_counts: list[int] = field(default_factory=list)

    def __post_init__(self) -> None:
        size = self.policy.min if self.fixed is None else self.fixed
        self.slots = [Slot(work=0.0) for _ in range(size)]

    @property
    def wanted(self) -> int:
        return sum(not slot.draining for slot in self.slots)

    def run(self, arrivals: Sequence[float], until: float) -> None:
        coming = deque(sorted(arrivals))
        while self.now < until or self.queue or coming:
            assert self.now < until + 600, "calls wait for ever"
            self.now += STEP_S
            self._start()
            for slot in list(self.slots):
                self._end(slot)
            demand = False
            while coming and coming[0] <= self.now:
                self.queue.append(coming[0])
                self.arrived.append(coming.popleft())
                demand = True
            self._dispatch()
            starting = sum(slot.is_starting for slot in self.slots)
            demand &= len(self.queue) > starting
            if self.fixed is None and (demand or self.now >= self.next_decision_at):
                self._scale()
                self.next_decision_at = self.now + (
                    BUSY_INTERVAL_S if self.queue else IDLE_INTERVAL_S
                )
            self.replica_counts.append(self.wanted)

    def _work(self) -> float:
        return START_CPU_S * self.rng.uniform(0.6, 1.4)

    def _start(self) -> None:
        starting = [slot for slot in self.slots if slot.is_starting]
        for slot in starting:
            slot.work -= STEP_S * min(1.0, CORES / len(starting))
            if not slot.is_starting:
                self.started += 1
                if slot.gone_at is not None:
                    self.recycles.append(self.now - slot.gone_at)

    def _end(self, slot: Slot) -> None:
        if slot.ends_at is None or slot.ends_at > self.now:
            return
        self.last_end, slot.gone_at = slot.ends_at, slot.ends_at
        slot.ends_at, slot.work = None, self._work()
        if slot.draining:
            self.slots.remove(slot)

    def _dispatch(self) -> None:
        for slot in self.slots:
            if not self.queue:
                return
            if not slot.is_starting and slot.ends_at is None and not slot.draining:
                self.waits.append(self.now - self.queue.popleft())
                slot.ends_at = self.now + self.service

    def stats(self) -> Stats:
        while self.arrived and self.arrived[0] < self.now - 60:
            self.arrived.popleft()
        active = [slot for slot in self.slots if not slot.draining]
        return Stats(
            wanted=self.wanted,
            ready=sum(not slot.is_starting for slot in active),
            waiting=len(self.queue),
            inflight=sum(slot.ends_at is not None for slot in self.slots),
            arrivals=len(self.arrived) / 60,
            arrivals_fast=sum(at >= self.now - 6 for at in self.arrived) / 6,
            service_s=self.service if self.last_end else None,
            recycle_s=sum(self.recycles) / len(self.recycles) if self.recycles else None,
            last_call_s=self.now - self.arrived[-1] if self.arrived else None,
            cores=CORES,
            start_capacity=0,
        )

    def _scale(self) -> None:
        stats = self.stats()
        fields = {name: getattr(stats, name) for name in stats.__slots__}
        stats = Stats(**{**fields, "start_capacity": start_capacity({"add": stats})["add"]})
        wanted = decide(stats, self.policy, self.history, self.now).wanted
        self.slots += [Slot(self._work()) for _ in range(wanted - stats.wanted)]
        active = [slot for slot in self.slots if not slot.draining]
        # Like the swarm, stop starting replicas first. A busy replica drains.
        active.sort(key=lambda slot: (not slot.is_starting, slot.ends_at is not None))
        for slot in active[: max(0, len(active) - wanted)]:
            if slot.ends_at is None:
                self.slots.remove(slot)
            slot.draining = True


def poisson(rate: float, begin: float, end: float, rng: random.Random) -> list[float]:
    arrivals: list[float] = []
    at = begin
    while (at := at + rng.expovariate(rate)) < end:
        arrivals.append(at)
    return arrivals


def p99(waits: list[float]) -> float:
    return sorted(waits)[int(0.99 * len(waits))]


def test_a_burst_takes_little_longer_than_the_engine_s_start_rate_requires() -> None:
    world = World(ScalePolicy(min=2, max=60))
    world.run([5.0] * 60, until=200)
    assert len(world.waits) == 60
    assert world.last_end - 5.0 <= 1.35 * 60 / MAX_STARTS_PER_S
    assert max(world.replica_counts) <= 16
    # Hardly more replicas than calls were started.
    assert world.started <= 60 + 16
    assert world.wanted == 2


def test_a_burst_of_long_calls_gets_a_replica_for_each() -> None:
    world = World(ScalePolicy(min=2, max=60), service=60.0)
    world.run([5.0] * 40, until=300)
    assert 40 <= max(world.replica_counts) <= 50  # with a few replicas for further calls
    assert max(world.waits) <= 1.35 * 40 / MAX_STARTS_PER_S
    assert world.wanted == 2


def test_from_zero_the_first_call_waits_for_one_start() -> None:
    world = World(ScalePolicy(min=0, max=20, idle=30))
    world.run([50.0], until=40 + 30 + 60)
    assert world.waits[0] <= 1.4 * START_CPU_S + 3 * STEP_S
    assert max(world.replica_counts) == 1
    assert world.wanted == 0


@pytest.mark.parametrize("seed", range(3))
def test_on_a_ramp_calls_wait_less_than_with_a_fixed_pool_of_the_same_size(seed: int) -> None:
    rng = random.Random(seed)
    arrivals = [
        at
        for step in range(12)
        for at in poisson(MAX_STARTS_PER_S * 0.06 * (step + 1), step * 20, step * 20 + 20, rng)
    ]
    scaled = World(ScalePolicy(min=1, max=40))
    scaled.run(arrivals, until=240)
    mean = round(sum(scaled.replica_counts) / len(scaled.replica_counts))
    fixed = World(scaled.policy, fixed=mean)
    fixed.run(arrivals, until=240)
    assert p99(scaled.waits) <= p99(fixed.waits) + START_CPU_S
    assert sum(scaled.waits) < sum(fixed.waits)


@pytest.mark.parametrize("seed", range(3))
def test_loads_that_go_on_and_off_wait_hardly_more_than_with_a_fixed_pool(seed: int) -> None:
    rng = random.Random(seed)
    arrivals = [
        at
        for begin in range(0, 480, 120)
        for at in poisson(MAX_STARTS_PER_S * 0.6, begin, begin + 60, rng)
    ]
    scaled = World(ScalePolicy(min=1, max=40))
    scaled.run(arrivals, until=480)
    fixed = World(
        scaled.policy, fixed=round(sum(scaled.replica_counts) / len(scaled.replica_counts))
    )
    fixed.run(arrivals, until=480)
    assert p99(scaled.waits) <= p99(fixed.waits) + 1.5 * START_CPU_S


@pytest.mark.parametrize("seed", range(3))
def test_at_a_constant_rate_the_replica_count_changes_rarely(seed: int) -> None:
    world = World(ScalePolicy(min=1, max=40), service=0.5)
    world.run(poisson(MAX_STARTS_PER_S * 0.5, 0, 600, random.Random(seed)), until=600)
    settled = world.replica_counts[int(2 * STABILIZATION_WINDOW_S / STEP_S) :]
    changes = sum(a != b for a, b in itertools.pairwise(settled))
    assert changes <= 30
    assert max(settled) - min(settled) <= 10


def test_more_calls_than_the_engine_can_serve_dont_grow_the_pool_without_end() -> None:
    world = World(ScalePolicy(min=1, max=1000))
    world.run([n / (2 * MAX_STARTS_PER_S) for n in range(400)], until=60)
    assert max(world.replica_counts) <= 16
    assert world.last_end <= 1.1 * 400 / MAX_STARTS_PER_S


@settings(max_examples=30, deadline=None)
@given(
    st.lists(st.tuples(st.floats(0, 60), st.integers(1, 30)), min_size=1, max_size=5),
    st.sampled_from([0.01, 0.5, 5.0]),
    st.integers(0, 3),
)
def test_every_call_is_served_and_then_the_pool_is_as_before(
    bursts: list[tuple[float, int]], service: float, low: int
) -> None:
    world = World(ScalePolicy(min=low, max=20, idle=30), service=service)
    arrivals = [at for at, number in bursts for _ in range(number)]
    world.run(arrivals, until=60)
    world.run([], until=world.now + 2 * STABILIZATION_WINDOW_S + 30)
    assert len(world.waits) == len(arrivals)
    assert max(world.replica_counts) <= 20
    assert world.wanted == low


# Replicas that serve many calls

#: Seconds of a step, and between two reports of demand.
TICK_S, DEMAND_INTERVAL_S = 0.001, 0.1
#: Keeps a floating-point remainder from costing a call another step.
ROUNDING_S = 1e-12


@dataclass(frozen=True)
class Handler:
    """A call computes for `cpu_s` seconds, and then waits for `wait_s` seconds."""

    cpu_s: float = 0.0001
    wait_s: float = 0.0
    load_s: float = 0.3


@dataclass(frozen=True)
class Runtime:
    """An isolation and a language: the slots of a replica, and the usage that it reports."""

    isolation: str
    slots: int
    reports: tuple[str, ...]


EMPTY, COMPUTING, WAITING = Handler(), Handler(cpu_s=0.002), Handler(wait_s=0.02)
PLAIN = Runtime("none", 1, ("cpu_us", "uncontended_us"))
#: A replica of an earlier release.
CPU_ONLY = Runtime("none", 1, ("cpu_us",))
RUNTIMES = {
    "none, plain Python": PLAIN,
    "none, earlier release": CPU_ONLY,
    "none, threads": Runtime("none", 4, ("cpu_us",)),
    "none, async def or JavaScript": Runtime("none", 100, ()),
    "none, async def or JavaScript with one slot": Runtime("none", 1, ()),
    "process, Python": Runtime("process", 2, ("cpu_us", "uncontended_us")),
    "process, JavaScript, program or earlier release": Runtime("process", 2, ("cpu_us",)),
}
every_runtime = pytest.mark.parametrize("runtime", RUNTIMES.values(), ids=RUNTIMES)


@dataclass
class RunningCall:
    handler: Handler
    sent_at: float
    cpu_left_s: float
    wait_left_s: float


class Pool:
    """A function with the router's load metrics and the reconciler's autoscaler."""

    def __init__(self, handler: Handler, runtime: Runtime, *, replicas: int = 1) -> None:
        self.handler = handler
        self.runtime = runtime
        self.now = 100.0
        self.demand = DemandMeter(since=0.0)
        self.queue: deque[float] = deque()
        self.running: list[RunningCall] = []
        #: When each replica is ready.
        self.ready_at = [0.0] * replicas
        self.peak = replicas
        self.finished = 0
        self._cold_start_ended_at = 0.0
        self._decided_at = 0.0
        self._autoscaler = Autoscaler()
        function = deployed(
            wanted=replicas,
            running=replicas,
            cores=CORES,
            isolation=runtime.isolation,
            scale=ScalePolicy(min=replicas, max=20),
        )
        self._name = function.name
        self._autoscaler.observe(function, self.now)

    @property
    def ready(self) -> int:
        return sum(at <= self.now for at in self.ready_at)

    def call(self, count: int) -> None:
        self.queue.extend([self.now] * count)
        self.demand.arrived(self.now, count)

    def run(self, seconds: float, *, connections: int = 0) -> float:
        """Run with callers that each wait for their result. Return the calls per second."""
        finished = self.finished
        for _ in range(round(seconds / TICK_S)):
            self.now += TICK_S
            self._advance_calls()
            if (arrivals := connections - len(self.queue) - len(self.running)) > 0:
                self.call(arrivals)
            while self.queue and len(self.running) < self.ready * self.runtime.slots:
                self.queue.popleft()
                handler = self.handler
                self.running.append(RunningCall(handler, self.now, handler.cpu_s, handler.wait_s))
            interval_s = DEMAND_INTERVAL_S if arrivals > 0 and self.queue else BUSY_INTERVAL_S
            if self.now >= self._decided_at + interval_s:
                self._scale()
        return (self.finished - finished) / seconds

    def _advance_calls(self) -> None:
        computing = sum(call.cpu_left_s > 0 for call in self.running)
        for call in list(self.running):
            if call.cpu_left_s > 0:
                call.cpu_left_s -= TICK_S * min(1.0, CORES / computing) + ROUNDING_S
            else:
                call.wait_left_s -= TICK_S
            if call.cpu_left_s <= 0 and call.wait_left_s <= 0:
                self.running.remove(call)
                self.finished += 1
                usage = {
                    "cpu_us": round(call.handler.cpu_s * 1e6),
                    "uncontended_us": round((call.handler.cpu_s + call.handler.wait_s) * 1e6),
                }
                reported = {name: usage[name] for name in self.runtime.reports}
                self.demand.served(self.now - call.sent_at, reported, self.now)

    def _status(self) -> FunctionStatus:
        demand = self.demand
        run_times = [self.now - call.sent_at for call in self.running]
        has_woken = 0 < self._cold_start_ended_at <= self.now
        return FunctionStatus.from_json(
            {
                "queued": len(self.queue),
                "waiting_s": self.now - self.queue[0] if self.queue else None,
                "cold_backlog": has_woken
                and bool(self.queue)
                and self.queue[0] < self._cold_start_ended_at,
                "inflight": len(self.running),
                "running_s": max(run_times, default=None),
                "overdue": sum(run_s > demand.overdue_after_s for run_s in run_times),
                "busy": self.ready,
                "slots": self.runtime.slots if self.ready else 1,
                "arrivals": demand.rate(STABLE_WINDOW_S, self.now),
                "arrivals_fast": demand.rate(PANIC_WINDOW_S, self.now),
                "service_s": demand.service.value,
                "uncontended_s": demand.uncontended.value,
                "cpu_share": demand.cpu_share,
                "start_s": self.handler.load_s if has_woken else None,
                "last_call_s": None if demand.last_at is None else self.now - demand.last_at,
            }
        )

    def _scale(self) -> None:
        self._decided_at = self.now
        for command in self._autoscaler.on_status({self._name: self._status()}, self.now):
            if isinstance(command, SetReplicas):
                ready_at = self.now + self.handler.load_s
                if not self.ready_at:
                    self._cold_start_ended_at = ready_at
                self.ready_at = [*self.ready_at, *[ready_at] * command.replicas][: command.replicas]
                self.peak = max(self.peak, command.replicas)
                self._autoscaler.on_scaled(self._name, command.replicas, self.now)


@every_runtime
def test_the_first_burst_of_an_empty_handler_does_not_scale_up(runtime: Runtime) -> None:
    pool = Pool(EMPTY, runtime)
    pool.run(0.4, connections=16)
    assert pool.peak == 1


def test_an_empty_handler_keeps_one_replica() -> None:
    pool = Pool(EMPTY, PLAIN)
    pool.run(10, connections=16)
    assert pool.peak == 1


@pytest.mark.parametrize("connections", [16, 128])
def test_a_handler_that_computes_gets_one_replica_more_than_there_are_cores(
    connections: int,
) -> None:
    pool = Pool(COMPUTING, PLAIN)
    pool.run(3, connections=connections)
    assert pool.run(7, connections=connections) >= 0.9 * CORES / COMPUTING.cpu_s
    assert pool.peak == CORES + 1


def test_a_standing_queue_doesnt_give_each_caller_a_replica_of_an_earlier_release() -> None:
    pool = Pool(COMPUTING, CPU_ONLY)
    assert pool.run(5, connections=16) >= 0.8 * CORES / COMPUTING.cpu_s
    assert pool.peak <= 6


@every_runtime
@pytest.mark.parametrize("is_measured", [False, True])
def test_a_handler_that_waits_gets_slots_for_most_callers_within_seconds(
    runtime: Runtime, is_measured: bool
) -> None:
    pool = Pool(WAITING, runtime)
    if is_measured:
        pool.run(0.1, connections=1)
    pool.run(2, connections=16)
    assert pool.run(1, connections=16) >= 0.5 * 16 / WAITING.wait_s
    pool.run(6, connections=16)
    assert pool.run(1, connections=16) >= 0.8 * 16 / WAITING.wait_s


def test_the_last_of_many_waiting_callers_get_replicas_too() -> None:
    pool = Pool(Handler(wait_s=0.02), PLAIN)
    pool.run(3, connections=16)
    assert pool.peak >= 15


@every_runtime
@pytest.mark.parametrize("was_called", [False, True])
def test_short_calls_to_a_sleeping_function_load_it_once(
    runtime: Runtime, was_called: bool
) -> None:
    pool = Pool(Handler(wait_s=0.05, load_s=5.0), runtime, replicas=0)
    if was_called:
        pool.demand.served(0.05, {}, now=0.0)
    pool.call(30)
    pool.run(8)
    assert (pool.finished, pool.peak) == (30, 1)


@every_runtime
@pytest.mark.parametrize("earlier_call_s", [None, 0.05, 60.0])
def test_long_calls_to_a_sleeping_function_scale_out_once_the_first_one_runs(
    runtime: Runtime, earlier_call_s: float | None
) -> None:
    pool = Pool(Handler(wait_s=60.0, load_s=2.0), runtime, replicas=0)
    if earlier_call_s is not None:
        pool.demand.served(earlier_call_s, {}, now=0.0)
    pool.call(30)
    pool.run(BUSY_INTERVAL_S + 2.0 + 2 * BUSY_INTERVAL_S + 0.1)
    assert pool.peak * runtime.slots >= 9  # as many as can start at a time
    pool.run(6)
    assert len(pool.running) == min(30, 20 * runtime.slots)


@pytest.mark.parametrize("wait_s", [0.2, 60.0])
def test_the_cap_for_the_cores_lifts_when_calls_begin_to_block(wait_s: float) -> None:
    pool = Pool(COMPUTING, PLAIN)
    pool.run(10, connections=64)
    pool.handler = replace(COMPUTING, wait_s=wait_s)
    pool.run(8, connections=64)
    assert len(pool.running) >= 16
