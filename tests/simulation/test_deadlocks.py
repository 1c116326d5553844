"""Simulates deadlocks on the real router: functions call each other and run out of slots.

Each call follows a plan: it does some work and calls other functions, sequentially or concurrently.
Handlers may retry after an error, and replicas may be lost. In every scenario each call ends, and
no deadlock lasts longer than the router needs to detect it.
"""

from __future__ import annotations

import functools
import heapq
import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple, cast

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from funker.protocol.messages import (
    Ack,
    Call,
    Cancel,
    Error,
    Message,
    Ping,
    Pong,
    Ready,
    Result,
    decode,
)
from funker.router.core.events import Action, Received, Send, Tick, Unreachable
from funker.router.core.router import Router
from funker.router.core.scheduling.deadlocks import AVOIDANCE_IDLE_S, STUCK_AFTER_S
from tests.effort import case_count
from tests.simulation.simulated import SimulatedClock

CALLER = b"caller"
#: Seconds until a message arrives, of a function's own work, and until a handler calls again.
LATENCY_S, WORK_S, PAUSE_S = 0.0005, 0.01, 0.05
#: How often a handler calls again.
MAX_RETRIES = 3
FUNCTIONS = ("order", "price", "stock", "shop", "log")


class Plan(NamedTuple):
    """What a call does: `steps` are the calls that it makes at the same time, step by step."""

    function: str
    steps: Sequence[Sequence[Plan]] = ()
    #: Whether the handler makes failed calls again.
    retries: bool = False
    work_s: float = WORK_S


PlanFactory = Callable[[Random], Plan]


class World(SimulatedClock):
    def __init__(self, seed: int, slots: Mapping[str, int]) -> None:
        super().__init__(seed, fault_rate=0.0)
        self.router = Router(epoch="epoch", now=0.0)
        self.outcomes: list[Result | Error] = []
        #: How many calls the router has ended to break a deadlock.
        self.deadlock_victims = 0
        #: The longest time in which no call started or ended.
        self.longest_stall_s = 0.0
        #: The longest time that a caller has waited for an outcome.
        self.slowest_s = 0.0
        self._progress_at = 0.0
        self._numbers = itertools.count(1)
        self._plans: dict[str, Plan] = {}
        self._callbacks: dict[str, Callable[[Result | Error], None]] = {}
        # The running calls of each replica, and the calls that these have made.
        self._running: dict[bytes, set[str]] = {}
        self._nested_calls: dict[str, set[str]] = {}
        self._stamp = 0
        self._wake_at = float("inf")
        for function, number in slots.items():
            for _ in range(number):
                self.join(function)
        self._send_heartbeats()

    def join(self, function: str) -> None:
        id = f"{next(self._numbers):032x}"
        name = f"{function}.{id}"
        self._running[name.encode()] = set()
        self._send_to_router(name.encode(), Ready(function=function, replica=name, session=id))

    def lose_replica(self) -> None:
        """Lose a replica with its call. Another one replaces it later."""
        peer = self.random.choice(list(self._running))
        for id in self._running.pop(peer):
            self._cancel_nested_calls(id)
        self._do(self.router.on(Unreachable(peer, ""), self.now))
        function = peer.decode().partition(".")[0]
        self.after(self.random.uniform(0, 10), lambda: self.join(function))

    def _cancel_nested_calls(self, id: str) -> None:
        """The handler is gone, and so is the caller of its calls."""
        for nested in self._nested_calls.pop(id, ()):
            self._send_to_router(CALLER, Cancel(id=nested))

    def call(
        self,
        plan: Plan,
        then: Callable[[Result | Error], None],
        parent: str | None = None,
        **fields,
    ) -> None:
        call_fields: dict[str, Any] = {
            "id": f"{next(self._numbers):032x}",
            "deadline_ms": 3_600_000,
        } | fields
        call = Call(function=plan.function, parent=parent, **call_fields)
        self._plans[call.id], self._callbacks[call.id] = plan, then
        if parent is not None:
            self._nested_calls.setdefault(parent, set()).add(call.id)
        self._send_to_router(CALLER, call)

    def run_load(self, make_plan: PlanFactory, *, callers: int, seconds: float) -> None:
        """Let callers make one call after another, and wait until the last calls have ended."""

        def again() -> None:
            if self.now < seconds:
                self.call(make_plan(self.random), functools.partial(ended, self.now))

        def ended(since: float, outcome: Result | Error) -> None:
            self.slowest_s = max(self.slowest_s, self.now - since)
            self.outcomes.append(outcome)
            self.after(LATENCY_S, again)

        for _ in range(callers):
            self.after(self.random.uniform(0, 0.1), again)
        while self.now < seconds or (self._callbacks and self.now < seconds + 600):
            self.now, _, happens = heapq.heappop(self.schedule)
            happens()
        assert not self._callbacks, f"{len(self._callbacks)} calls wait for good"

    def _send_heartbeats(self) -> None:
        """All peers show that they are alive."""
        self._send_to_router(CALLER, Ping(number=1, echo=self._stamp))
        for peer in self._running:
            self._send_to_router(peer, Ping(number=0))
        self.after(0.5, self._send_heartbeats)

    def _send_to_router(self, peer: bytes, message: Message) -> None:
        frames = cast(Sequence[bytes], (message, b""))
        self._do(self.router.on(Received(peer, message, frames), self.now))

    def _do(self, actions: Sequence[Action]) -> None:
        for action in actions:
            if isinstance(action, Send):
                message = action.message
                if not isinstance(message, Message):
                    # Forwarded messages are objects here; messages for replicas are encoded.
                    first: object = message[0]
                    message = first if isinstance(first, Message) else decode(message)
                self.after(LATENCY_S, lambda p=action.peer, m=message: self._arrive(p, m))  # type: ignore[misc]
        if (due := self.router.wakeup()) < self._wake_at:
            self._wake_at = due
            self.after(max(due - self.now, 0), self._tick)

    def _tick(self) -> None:
        self._wake_at = float("inf")
        self._do(self.router.on(Tick(), self.now))

    def _arrive(self, peer: bytes, message: Message) -> None:
        match message:
            case Pong() if peer == CALLER:
                self._stamp = message.stamp
            case (Result(id=id) | Error(id=str(id))) as outcome if id in self._callbacks:
                self._record_progress()
                if isinstance(outcome, Error) and "all replicas are held" in outcome.message:
                    assert outcome.code == "queue_full"
                    assert outcome.retry_safe
                    self.deadlock_victims += 1
                self._send_to_router(CALLER, Ack(id=id))
                self._callbacks.pop(id)(outcome)
            case Call(id=id) if peer in self._running:
                self._record_progress()
                self._running[peer].add(id)
                steps = iter(self._plans[id].steps)
                self.after(self._plans[id].work_s, lambda: self._run_next_step(peer, id, steps))
            case Cancel(id=id):
                self._cancel_nested_calls(id)
                self._end(peer, Error(id=id, code="cancelled", message="cancelled"))

    def _record_progress(self) -> None:
        self.longest_stall_s = max(self.longest_stall_s, self.now - self._progress_at)
        self._progress_at = self.now

    def _run_next_step(self, peer: bytes, id: str, steps: Iterator[Sequence[Plan]]) -> None:
        """The handler makes its next calls, or returns."""
        step = next(steps, None)
        if step is None:
            self._end(peer, Result(id=id, body=b""))
            return
        waiting = len(step)

        def call(plan: Plan, left: int) -> None:
            if id in self._running.get(peer, ()):
                self.call(plan, lambda outcome: ended(plan, left, outcome), id)

        def ended(plan: Plan, left: int, outcome: Result | Error) -> None:
            nonlocal waiting
            if isinstance(outcome, Error) and self._plans[id].retries and left:
                self.after(PAUSE_S, lambda: call(plan, left - 1))
            elif isinstance(outcome, Error):
                self._cancel_nested_calls(id)
                self._end(peer, Error(id=id, code="function_error", message="a call failed"))
            else:
                waiting -= 1
                if not waiting:
                    self._run_next_step(peer, id, steps)

        for plan in step:
            call(plan, MAX_RETRIES)

    def _end(self, peer: bytes, outcome: Result | Error) -> None:
        id = outcome.id
        if id is not None and id in self._running.get(peer, ()):
            self._running[peer].remove(id)
            self._send_to_router(peer, outcome)


def ring(*functions: str, calls: int) -> Plan:
    """The first function calls the second, and so on around the ring."""
    steps = ((ring(*functions[1:], functions[0], calls=calls - 1),),) if calls > 1 else ()
    return Plan(functions[0], steps)


def both_ways(random: Random, *, calls: int = 2) -> Plan:
    return ring(*random.choice([("order", "price"), ("price", "order")]), calls=calls)


def any_plan(random: Random, *, depth: int, retries: float = 0.0, is_first: bool = True) -> Plan:
    """`order`, `price` and `stock` call each other. `shop` calls them, and they call `log`."""
    function = random.choice(["order", "price", "stock", "shop" if is_first else "log"])
    steps: list[list[Plan]] = []
    if depth > 1 and function != "log":
        for _ in range(random.choice([0, 1, 1, 2])):
            number = random.choice([1, 1, 3])
            nested = (
                any_plan(random, depth=depth - 1, retries=retries, is_first=False)
                for _ in range(number)
            )
            steps.append(list(nested))
    return Plan(function, steps, random.random() < retries)


def errors(world: World) -> int:
    return sum(isinstance(outcome, Error) for outcome in world.outcomes)


@pytest.mark.parametrize(
    ("slots", "calls", "max_errors"), [(1, 2, 1), (2, 2, 1), (2, 3, 3), (4, 5, 6)]
)
def test_functions_that_call_each_other_recover_from_a_deadlock_with_few_errors(
    slots: int, calls: int, max_errors: int
) -> None:
    world = World(1, {"order": slots, "price": slots})
    world.run_load(lambda random: both_ways(random, calls=calls), callers=20, seconds=20)
    assert len(world.outcomes) > 100
    assert 1 <= errors(world) <= max_errors
    assert world.slowest_s < 2 * STUCK_AFTER_S
    assert world.router.status(world.now)["order"].circle == ("order", "price")


@pytest.mark.parametrize("has_chains", [False, True])
def test_slots_stay_reserved_only_while_the_functions_make_nested_calls(has_chains: bool) -> None:
    world = World(1, {"order": 2, "price": 2})
    world.run_load(both_ways, callers=20, seconds=20)
    assert world.deadlock_victims

    later = both_ways if has_chains else lambda _: Plan("order", work_s=0.5)
    world.run_load(later, callers=1, seconds=world.now + AVOIDANCE_IDLE_S + 1)

    assert bool(world.router.status(world.now)["order"].circle) is has_chains


def test_callers_of_one_function_do_not_starve_those_of_another() -> None:
    world = World(1, {"order": 1, "price": 1})
    ended: list[float] = []

    def make_plan(random: Random) -> Plan:
        return both_ways(random) if world.now < 1 else ring("order", "price", calls=2)

    def call() -> None:
        world.call(ring("price", "order", calls=2), lambda _: ended.append(world.now))

    world.after(15, call)
    world.run_load(make_plan, callers=20, seconds=20)
    assert ended[0] < 17


def test_a_chain_that_needs_more_slots_than_there_are_ends_soon() -> None:
    world = World(1, {"order": 1, "price": 1})
    world.run_load(lambda _: ring("order", "price", calls=3), callers=1, seconds=1)
    (outcome,) = world.outcomes
    assert isinstance(outcome, Error)
    assert world.now < STUCK_AFTER_S + 1


@given(
    seed=st.integers(0, 2**32),
    depth=st.integers(2, 3),
    spare=st.integers(0, 3),
    callers=st.sampled_from([10, 30]),
)
@settings(max_examples=case_count(200))
def test_call_chains_that_fit_into_the_slots_succeed_except_for_a_few_deadlock_victims(
    seed: int, depth: int, spare: int, callers: int
) -> None:
    world = World(seed, dict.fromkeys(FUNCTIONS, depth + spare))
    world.run_load(lambda random: any_plan(random, depth=depth), callers=callers, seconds=8)
    assert world.deadlock_victims <= 3 * (depth + spare)
    assert world.longest_stall_s < STUCK_AFTER_S + 1
    deadlocks = [world.router.status(world.now)[name].circle for name in ("shop", "log")]
    assert deadlocks == [(), ()]


@given(
    seed=st.integers(0, 2**32),
    depth=st.integers(2, 4),
    slots=st.lists(st.sampled_from([1, 2, 4]), min_size=5, max_size=5),
    callers=st.sampled_from([3, 30]),
    retries=st.sampled_from([0.0, 0.3]),
    lost=st.sampled_from([0, 5]),
)
@settings(max_examples=case_count(1000))
def test_each_call_ends_even_if_replicas_get_lost_and_handlers_retry(
    seed: int, depth: int, slots: list[int], callers: int, retries: float, lost: int
) -> None:
    world = World(seed, dict(zip(FUNCTIONS, slots, strict=True)))
    for _ in range(lost):
        world.after(world.random.uniform(0, 10), world.lose_replica)
    make_plan = functools.partial(any_plan, depth=depth, retries=retries)
    world.run_load(make_plan, callers=callers, seconds=5)


def test_nested_calls_without_a_cycle_are_never_ended_as_deadlock_victims() -> None:
    """More callers than slots, and calls that wait for long, but no wait-for cycle."""
    world = World(1, {"shop": 4, "order": 2, "price": 1})
    world.run_load(lambda _: ring("shop", "order", "price", calls=3), callers=200, seconds=20)
    assert errors(world) == world.deadlock_victims == 0
    assert not any(status.circle for status in world.router.status(world.now).values())


def test_a_cycle_of_made_up_parent_ids_is_not_treated_as_a_deadlock() -> None:
    """Calls that name each other as their parents, in a ring, wait like all others."""
    world = World(1, {"order": 1})
    ids = [f"{number:032x}" for number in range(10**9, 10**9 + 400)]
    for number, id in enumerate(ids):
        world.call(Plan("order"), lambda _: None, ids[number - 1], id=id)
    world.run_load(lambda _: Plan("order"), callers=1, seconds=20)
    assert world.deadlock_victims == 0


def test_a_queued_job_of_a_running_call_is_not_a_deadlock() -> None:
    """So a job that can't start yet keeps no call from going on."""
    world = World(1, {"order": 1})
    world.call(Plan("order", work_s=3 * STUCK_AFTER_S), lambda _: None, id="1" * 32)
    world.call(Plan("order"), lambda _: None, "1" * 32, keep_ms=60_000)
    world.run_load(lambda _: Plan("order"), callers=1, seconds=4 * STUCK_AFTER_S)
    assert (
        errors(world),
        world.deadlock_victims,
        world.router.status(world.now)["order"].circle,
    ) == (
        0,
        0,
        (),
    )
