"""Simulates the real caller, router and replica state machines on an unreliable network.

Everything else is simulated, including the clock. Connections delay, freeze and break with messages
in flight, and either end may detect that immediately or never. Routers are killed, restarted and
suspended, and sometimes two run at once. They send their messages shortly after each decision.
Replicas, one-shot or with several slots, are killed, terminated, crash, hang, fail to load, and
also receive direct calls. In some scenarios the autoscaler sets the replica count. Callers cancel
calls and crash. Calls are retried if allowed. Invariants:

- Each call has exactly one outcome, at the latest shortly after its deadline.
- No call starts twice unless it is idempotent, and each result belongs to its call.
- A call reported as certainly not started never starts, before or after the report, so its caller
  may safely retry it.
- No call starts more often, or earlier, than its function's policy allows.
- At the end, no router or replica holds state for any call.

If the network is reliable and only routers crash, each call runs once and returns its result.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from funker.client.transport.router_session import CancelRequested
from funker.names.canaries import canary_of
from funker.protocol.messages import Error, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.takeover import (
    TAKEOVER_STAGGER_S,
    UNREACHABLE_TIMEOUT_S,
    ActiveRouter,
    ControlPort,
    Standby,
    should_step_down,
)
from funker.spec import ScalePolicy
from funker_runtime import events as runtime
from tests.effort import by_tier, case_count
from tests.simulation.world import (
    FUNCTIONS,
    SimulatedCaller,
    SimulatedReconciler,
    SimulatedReplica,
    SimulatedRouter,
    World,
    check_invariants,
    check_nothing_is_left,
    simulate,
)

#: Seconds that callers wait for a router. If they wait forever, each call reaches a router.
ROUTER_WAITS = st.sampled_from([0.0, 0.5, 3.0, float("inf")])
#: Seconds after which routers that live for 4 s each have reported every lost call.
LOSS_REPORTED_BY_S = 30.0
#: The policy of each function.
CALL_POLICIES = st.fixed_dictionaries(
    {
        function: st.builds(
            CallPolicy,
            idempotent=st.booleans(),
            retries=st.sampled_from([0, 1, 3]),
            backoff=st.sampled_from([0.01, 0.3, 2.0]),
            max_inflight=st.sampled_from([None, None, 1, 2]),
            job_rate=st.just(""),  # only the job service applies it
        )
        for function in FUNCTIONS
    }
)


def random_router_faults(world: World) -> None:
    """Routers are killed, are suspended and run in pairs. A single router remains in the end."""
    SimulatedRouter(world)
    at = 0.0
    while world.injects_fault(0.6) and at < 8:
        at += world.uniform(0.2, 4)
        fault = world.random.choice(["killed", "joined", "asleep"])
        if fault == "asleep":
            seconds = world.uniform(0.5, 4)
            world.after(at, lambda s=seconds: world.routers and world.routers[0].sleep(s))  # type: ignore[misc]
        elif fault == "killed":
            down = world.uniform(0.05, 3)
            world.after(at, lambda: world.routers and world.routers[0].die())
            world.after(at + down, lambda: world.routers or SimulatedRouter(world))
        else:
            world.after(at, lambda: SimulatedRouter(world))
            end = world.uniform(0.5, 5)
            world.after(at + end, lambda: len(world.routers) > 1 and world.routers[0].die())
    world.after(at + 4, lambda: world.routers or SimulatedRouter(world))


def router_restarts(world: World) -> None:
    """A router is killed and restarted, on a reliable network."""
    _restart(world, lambda: None)


def router_restarts_on_other_node(world: World) -> None:
    """As `router_restarts`, each time on another node."""
    _restart(world, world.dispatch_logs.move)


def _restart(world: World, move: Callable[[], None]) -> None:
    SimulatedRouter(world)
    at = 0.0
    for _ in range(world.random.randrange(1, 4)):
        at += world.uniform(0.2, 5)
        down = world.random.choice([0.05, 1, 4, world.uniform(0, 10)])
        world.after(at, lambda: world.routers[0].die())
        at += down
        world.after(at, move)
        world.after(at, lambda: SimulatedRouter(world))


def router_outage(world: World, seconds: float = 30) -> None:
    """The router is killed with calls in all phases. The next router starts much later."""
    SimulatedRouter(world)
    at = world.uniform(0.2, 3)
    world.after(at, lambda: world.routers[0].die())
    world.after(at + seconds, lambda: SimulatedRouter(world))


def router_and_replica_killed(world: World) -> None:
    """The router is killed just after a dispatch, and then the replica."""
    SimulatedRouter(world)
    world.double_kill_rate = 0.2


def short_lived_routers(world: World) -> None:
    """As `router_and_replica_killed` for 4 s. After that, each router lives for 4 to 7 s."""
    router_and_replica_killed(world)
    at = 4.0
    world.after(at, lambda: setattr(world, "double_kill_rate", 0.0))
    while at < 60:
        at += world.uniform(4.0, 7)
        world.after(at, lambda: world.routers and world.routers[0].die())
        at += world.uniform(0.1, 2)
        world.after(at, lambda: world.routers or SimulatedRouter(world))


def long_router_outage(world: World) -> None:
    """No router runs for longer than replicas keep outcomes. Nothing else goes wrong."""
    router_outage(world, seconds=45)


def replicas_partitioned(world: World) -> None:
    """The router is killed, and living replicas can't reach the next router for a while."""
    SimulatedRouter(world)
    at, seconds = world.uniform(0.2, 6), world.uniform(3, 20)

    def inject_fault() -> None:
        world.routers[0].die()
        for replica in world.replicas[::2]:
            replica.dealer.partition(seconds)

    world.after(at, inject_fault)
    world.after(at + world.uniform(0, 3), lambda: SimulatedRouter(world))


def caller_partitioned(world: World) -> None:
    """The router is fine, but a caller is away for longer than the router remembers calls."""
    SimulatedRouter(world)
    world.after(
        world.uniform(0.2, 3), lambda: world.random.choice(world.callers).dealer.partition(75)
    )


def node_lost(world: World) -> None:
    """The router's node is lost with half of the replicas. The next router is on another node."""
    SimulatedRouter(world)

    def lose() -> None:
        world.dispatch_logs.lose()
        world.routers[0].die()
        for replica in world.replicas[::2]:
            replica._exit(flushed=False)

    at = world.uniform(0.2, 3)
    world.after(at, lose)
    world.after(at + world.uniform(0.5, 20), lambda: SimulatedRouter(world))


def scaled_down(world: World) -> None:
    """The router is killed, and idle replicas get SIGTERM before the next router starts."""
    SimulatedRouter(world)
    at, down = world.uniform(0.2, 3), world.uniform(0.1, 6)

    def end() -> None:
        for replica in world.replicas[::2]:
            replica.feed(runtime.Terminate())

    world.after(at, lambda: world.routers[0].die())
    world.after(at + world.uniform(0, down), end)
    world.after(at + down, lambda: SimulatedRouter(world))


def scaled_down_twice(world: World) -> None:
    """The replicas' agent is gone with the router, and the next router lives only for a while."""
    SimulatedRouter(world)
    at, down = world.uniform(0.2, 3), world.uniform(0.1, 6)
    uptime, downtime = world.uniform(0.1, 10), world.uniform(0.1, 4)

    def end() -> None:
        for replica in world.replicas[::2]:
            replica.feed(runtime.Terminate(orphaned=True))

    world.after(at, lambda: world.routers[0].die())
    world.after(at, end)
    world.after(at + down, lambda: SimulatedRouter(world))
    world.after(at + down + uptime, lambda: world.routers[0].die())
    world.after(at + down + uptime + downtime, lambda: SimulatedRouter(world))


def router_partitioned(world: World) -> None:
    """The router's node is cut off from all others for a while, and from some for longer."""
    SimulatedRouter(world)
    seconds = world.uniform(3, 25)

    def inject_fault() -> None:
        for one in (*world.callers, *world.replicas):
            one.dealer.partition(seconds + world.uniform(0, 4))

    world.after(world.uniform(0.2, 3), inject_fault)


def router_moved(world: World) -> None:
    """The router shuts down gracefully. The next is on another node, without any dispatch log."""
    SimulatedRouter(world)
    at = world.uniform(0.2, 6)
    world.after(at, lambda: world.routers[0].stop())
    world.after(at + 0.3, world.dispatch_logs.lose)
    world.after(at + world.uniform(0.5, 10), lambda: SimulatedRouter(world))


def callers_miss_a_router(world: World) -> None:
    """Callers are cut off from the death of a router until the next router has come and gone.

    So replicas join the second router with calls that no caller resends.
    """
    SimulatedRouter(world)
    at = world.uniform(1, 6)
    gone = at + world.uniform(8, 12)

    def inject_fault() -> None:
        world.routers[0].die()
        for caller in world.callers:
            caller.dealer.partition(gone - at + world.uniform(0, 2))

    world.after(at, inject_fault)
    world.after(at + 0.1, lambda: SimulatedRouter(world))
    world.after(gone, lambda: world.routers[0].die())
    world.after(gone + 0.1, lambda: SimulatedRouter(world))


def flaky_connections(world: World) -> None:
    """Connections to a single router break again and again, and both ends notice soon."""
    SimulatedRouter(world)
    for _ in range(world.random.randrange(1, 60)):
        world.after(world.uniform(0, 10), lambda: _break_random_connection(world, b"RC"))


def flaky_connections_and_kills(world: World) -> None:
    """As `flaky_connections`, and replicas are killed, perhaps in the middle of a stream."""
    flaky_connections(world)
    for _ in range(world.random.randrange(1, 6)):
        world.after(world.uniform(0, 10), lambda: _kill_random_replica(world))


def _kill_random_replica(world: World) -> None:
    if world.replicas:
        world.random.choice(world.replicas)._exit(flushed=False)


def split_brain(world: World) -> None:
    """Two routers run all the time, with short pauses. Peers keep changing between the routers."""
    world.suspend_rate = 0.01
    SimulatedRouter(world)
    SimulatedRouter(world)
    for _ in range(world.random.randrange(1, 60)):
        world.after(world.uniform(0, 10), lambda: _break_random_connection(world, b"RC"))


def _break_random_connection(world: World, kinds: bytes) -> None:
    connections = [
        connection for router in world.routers for connection in router.connections.values()
    ]
    connections = [connection for connection in connections if connection.dealer.peer[:1] in kinds]
    if connections:
        world.random.choice(connections).sever()


class RouterPair:
    """Two routers on two nodes: one serves, and the standby waits for its end."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.routers: list[SimulatedRouter | None] = [None, None]
        self._standbys = [Standby(), Standby()]
        #: Until then, the routers can't reach each other.
        self.partitioned_until = 0.0
        self._probe(0)
        self._probe(1)

    @property
    def serving(self) -> list[SimulatedRouter]:
        return [router for router in self.routers if router is not None and router.alive]

    def _probe(self, index: int) -> None:
        world, own = self.world, self.routers[index]
        other = self.routers[1 - index]
        others = [other] if other in self.serving and world.now >= self.partitioned_until else []
        port = ControlPort.RESPONDING if others else ControlPort.CLOSED
        if world.now < self.partitioned_until or (other is not None and not other.alive):
            port = ControlPort.SILENT
        if own is not None and own.alive:
            active_routers = [ActiveRouter(router.epoch, 0.0) for router in others if router]
            if should_step_down(ActiveRouter(own.epoch, 0.0), active_routers):
                own.stop()
        elif own is not None:  # the ended process restarts as a standby
            self.routers[index], self._standbys[index] = None, Standby()
        elif self._standbys[index].should_take_over([port], world.now, ahead=index):
            self.routers[index] = SimulatedRouter(world)
        world.after(world.uniform(0.2, 0.8), lambda: self._probe(index))


def standby_failovers(world: World) -> RouterPair:
    """A router and a standby. The serving router is killed, or the two lose their connection."""
    pair, at = RouterPair(world), 0.0
    for _ in range(world.random.randrange(1, 4)):
        at += world.uniform(0.2, 8)
        if world.random.random() < 0.5:
            world.after(at, lambda: pair.serving and pair.serving[0].die())
        else:
            until = at + world.uniform(1, 10)
            world.after(at, lambda until=until: setattr(pair, "partitioned_until", until))  # type: ignore[misc]
    return pair


@given(seed=st.integers(0, 2**32))
@settings(max_examples=case_count(50))
def test_after_any_fault_one_of_two_routers_soon_serves_again(seed: int) -> None:
    world = World(seed, fault_rate=0.0, deadline=8.0)
    pair = standby_failovers(world)
    world.run(until=40)
    assert len(pair.serving) == 1
    for _ in range(20):
        (lost,) = pair.serving
        at = world.now
        lost.die()
        while not pair.serving:
            world.run(until=world.now + 0.05)
        assert world.now < at + UNREACHABLE_TIMEOUT_S + TAKEOVER_STAGGER_S + 1
        world.run(until=world.now + 5)


def check_all_succeeded(world: World) -> None:
    """Check that every call has a result, or was returned unsent.

    Calls on their way to a replica when the router died may be lost: if the replica has also ended
    before the next router comes, for example after a direct call, no process knows of these calls.
    """
    for caller in world.callers:
        for id in caller.calls:
            if id in caller.returned_unsent:
                assert world.started[id] == 0
                continue
            outcome = caller.outcomes[id][0]
            if isinstance(outcome, Result):
                assert world.started[id] == 1
                continue
            assert (outcome.code, world.started[id]) == ("replica_lost", 0), outcome
            existing = {replica.dealer.peer for replica in world.replicas}
            assert not world.dispatch_logs.recipients(id) & existing, outcome


@given(
    seed=st.integers(0, 2**32),
    replicas=st.integers(1, 5),
    callers=st.integers(1, 4),
    call_count=st.integers(1, 16),
    router_wait=ROUTER_WAITS,
    fault_rate=st.sampled_from([0.0, 0.1, 0.5, 1.0]),
    call_policies=st.just({}) | CALL_POLICIES,
)
@settings(max_examples=case_count(500))
def test_each_call_has_one_outcome_and_at_most_one_run_under_random_faults(
    seed: int,
    replicas: int,
    callers: int,
    call_count: int,
    fault_rate: float,
    router_wait: float,
    call_policies: dict[str, CallPolicy],
) -> None:
    world = simulate(
        seed,
        replicas=replicas,
        callers=callers,
        call_count=call_count,
        router_wait=router_wait,
        fault_rate=fault_rate,
        call_policies=call_policies,
        deadline=8.0,
        routers=random_router_faults,
        until=100,
    )
    check_invariants(world)
    check_nothing_is_left(world)


@given(
    seed=st.integers(0, 2**32),
    replicas=st.integers(2, 5),
    callers=st.integers(1, 4),
    call_count=st.integers(1, 16),
    router_wait=ROUTER_WAITS,
)
@settings(max_examples=case_count(250))
def test_no_call_runs_twice_while_two_routers_are_active(
    seed: int, replicas: int, callers: int, call_count: int, router_wait: float
) -> None:
    world = simulate(
        seed,
        replicas=replicas,
        callers=callers,
        call_count=call_count,
        router_wait=router_wait,
        fault_rate=0.0,
        deadline=20.0,
        routers=split_brain,
        until=150,
    )
    check_invariants(world)
    check_nothing_is_left(world)


@pytest.mark.parametrize(
    "routers",
    [
        flaky_connections,
        router_restarts,
        router_restarts_on_other_node,
        router_outage,
        router_moved,
        scaled_down,
        scaled_down_twice,
    ],
)
@given(
    seed=st.integers(0, 2**32),
    replicas=st.integers(2, 5),
    callers=st.integers(1, 4),
    call_count=st.integers(1, 16),
    router_wait=ROUTER_WAITS,
)
@settings(max_examples=case_count(200))
def test_broken_connections_and_router_outages_fail_no_call_that_has_started(
    routers: Callable[[World], None],
    seed: int,
    replicas: int,
    callers: int,
    call_count: int,
    router_wait: float,
) -> None:
    world = simulate(
        seed,
        replicas=replicas,
        callers=callers,
        call_count=call_count,
        router_wait=router_wait,
        fault_rate=0.0,
        deadline=120.0,
        routers=routers,
        until=150,
    )
    check_invariants(world)
    check_all_succeeded(world)
    check_nothing_is_left(world)


@pytest.mark.parametrize(
    "routers",
    [
        router_and_replica_killed,
        long_router_outage,
        replicas_partitioned,
        caller_partitioned,
        router_partitioned,
        callers_miss_a_router,
        node_lost,
        standby_failovers,
        flaky_connections_and_kills,
    ],
)
@given(seed=st.integers(0, 2**32), replicas=st.integers(2, 5), callers=st.integers(1, 4))
@settings(max_examples=by_tier(15, release=375))
def test_no_call_runs_twice_even_if_its_replica_and_its_router_are_gone(
    routers: Callable[[World], None], seed: int, replicas: int, callers: int
) -> None:
    world = simulate(
        seed,
        replicas=replicas,
        callers=callers,
        call_count=16,
        fault_rate=0.0,
        deadline=120.0,
        routers=routers,
        until=150,
        calls_over_s=6.0,
    )
    check_invariants(world)
    check_nothing_is_left(world)


def fault_while_prefetching(world: World, inject_fault: Callable[[SimulatedReplica], None]) -> None:
    """Inject the fault at random into replicas with prefetched calls. Dead routers are replaced."""
    SimulatedRouter(world)

    def poll() -> None:
        for replica in [*world.replicas]:
            if replica.machine._waiting and world.random.random() < 0.1:
                inject_fault(replica)
                world.after(world.uniform(0.1, 1), lambda: world.routers or SimulatedRouter(world))
        if not world.settled or world.now < 3:
            world.after(0.005, poll)

    poll()


def _kill_router(replica: SimulatedReplica) -> None:
    for router in [*replica.world.routers]:
        router.die()


def _kill_both(replica: SimulatedReplica) -> None:
    _kill_router(replica)
    replica._exit(flushed=False)


def _cancel(replica: SimulatedReplica) -> None:
    for caller in replica.world.callers:
        for id in caller.calls.keys() & replica.machine._waiting:
            caller.feed(CancelRequested(id))


#: Each fault, and whether every call must still succeed.
PREFETCH_FAULTS: dict[str, tuple[Callable[[SimulatedReplica], None], bool]] = {
    "none": (lambda _: None, True),
    "replica terminated": (lambda replica: replica.feed(runtime.Terminate()), True),
    "connection broken": (lambda replica: replica.dealer.partition(0), True),
    "router killed": (_kill_router, True),
    "replica killed": (lambda replica: replica._exit(flushed=False), False),
    "router and replica killed": (_kill_both, False),
    "workers gone": (lambda replica: replica.feed(runtime.PoolDied("is dead", "")), True),
    "calls cancelled": (_cancel, False),
}


@pytest.mark.parametrize("fault", PREFETCH_FAULTS)
@given(seed=st.integers(0, 2**32), replicas=st.integers(1, 4), callers=st.integers(1, 3))
@settings(max_examples=by_tier(2, release=60))
def test_prefetched_calls_run_at_most_once(
    fault: str, seed: int, replicas: int, callers: int
) -> None:
    inject_fault, is_harmless = PREFETCH_FAULTS[fault]
    world = simulate(
        seed,
        replicas=replicas,
        callers=callers,
        call_count=200,
        calls_over_s=1.5,
        quick=True,
        fault_rate=0.0,
        deadline=120.0,
        routers=lambda world: fault_while_prefetching(world, inject_fault),
        until=150,
    )
    assume(world.prefetched)  # Hypothesis fails the test if most worlds don't prefetch
    check_invariants(world)
    if is_harmless:
        check_all_succeeded(world)
    check_nothing_is_left(world)


@given(
    seed=st.integers(0, 2**32),
    replicas=st.integers(1, 4),
    fault_rate=st.sampled_from([0.02, 0.1]),
    call_policies=st.just({}) | CALL_POLICIES,
    routers=st.sampled_from(
        [random_router_faults, split_brain, router_and_replica_killed, flaky_connections_and_kills]
    ),
)
@settings(max_examples=by_tier(8, release=300))
def test_bursts_of_quick_calls_run_at_most_once_under_random_faults(
    seed: int,
    replicas: int,
    fault_rate: float,
    call_policies: dict[str, CallPolicy],
    routers: Callable[[World], None],
) -> None:
    world = simulate(
        seed,
        replicas=replicas,
        callers=2,
        call_count=200,
        quick=True,
        fault_rate=fault_rate,
        call_policies=call_policies,
        deadline=8.0,
        routers=routers,
        until=100,
    )
    check_invariants(world)
    check_nothing_is_left(world)


@given(seed=st.integers(0, 2**32), replicas=st.integers(2, 5), callers=st.integers(1, 4))
@settings(max_examples=case_count(250))
def test_a_lost_call_ends_soon_even_after_many_routers(
    seed: int, replicas: int, callers: int
) -> None:
    """Each new router continues the work of the dead router before it."""
    world = simulate(
        seed,
        replicas=replicas,
        callers=callers,
        call_count=16,
        fault_rate=0.0,
        deadline=120.0,
        routers=short_lived_routers,
        until=150,
    )
    check_invariants(world)
    for caller in world.callers:
        assert all(at <= LOSS_REPORTED_BY_S for at in caller.ended_at.values()), caller.ended_at
    check_nothing_is_left(world)


@given(
    seed=st.integers(0, 2**32),
    replicas=st.integers(1, 5),
    call_count=st.integers(1, 16),
    call_policies=CALL_POLICIES,
    handler_failure_rate=st.sampled_from([0.0, 0.2, 0.6]),
)
@settings(max_examples=case_count(150))
def test_retries_and_max_inflight_follow_the_function_s_policy_exactly(
    seed: int,
    replicas: int,
    call_count: int,
    call_policies: dict[str, CallPolicy],
    handler_failure_rate: float,
) -> None:
    """With a single router and a reliable network, retries and limits hold exactly."""
    world = simulate(
        seed,
        replicas=replicas,
        callers=2,
        call_count=call_count,
        call_policies=call_policies,
        handler_failure_rate=handler_failure_rate,
        fault_rate=0.0,
        deadline=300.0,
        routers=lambda world: world.after(0, lambda: SimulatedRouter(world)),
        until=400,
    )
    check_invariants(world)
    for caller in world.callers:
        for id, call in caller.calls.items():
            (outcome,), policy = caller.outcomes[id], world.policy_of(call)
            attempts = 1 + policy.retries if policy.idempotent else 1
            if isinstance(outcome, Error) and not (world.received[id] or id in world.uploads):
                assert world.started[id] == attempts
                assert attempts == 1 or outcome.message.endswith(f"(attempt {attempts})")
            else:
                assert 1 <= world.started[id] <= attempts
    for function, policy in call_policies.items():
        assert policy.max_inflight is None or world.max_running[function] <= policy.max_inflight
    check_nothing_is_left(world)


@pytest.mark.parametrize(
    "routers",
    [router_restarts, router_restarts_on_other_node, flaky_connections_and_kills, split_brain],
)
@given(
    seed=st.integers(0, 2**32),
    replicas=st.integers(2, 5),
    call_count=st.integers(1, 16),
    share=st.sampled_from([0.2, 0.5, 1.0]),
    handler_failure_rate=st.sampled_from([0.0, 0.5]),
)
@settings(max_examples=case_count(150))
def test_a_function_with_a_canary_runs_each_call_at_most_once(
    routers: Callable[[World], None],
    seed: int,
    replicas: int,
    call_count: int,
    share: float,
    handler_failure_rate: float,
) -> None:
    """The canary gets some of the calls, and is then removed while it has calls."""
    canary = canary_of("add")

    def begin(world: World) -> None:
        routers(world)
        world.after(world.uniform(0, 1), lambda: world.scale(canary, 2))
        world.after(world.uniform(2, 6), lambda: end(world))

    def end(world: World) -> None:
        world.call_policies = {}
        for router in world.routers:
            router.load_catalogue()
        world.scale(canary, 0)

    world = simulate(
        seed,
        replicas=replicas,
        callers=3,
        call_count=call_count,
        call_policies={canary: CallPolicy(share=share)},
        handler_failure_rate=handler_failure_rate,
        fault_rate=0.0,
        deadline=60.0,
        routers=begin,
        until=100,
    )
    check_invariants(world)
    check_nothing_is_left(world)


@given(
    seed=st.integers(0, 2**32),
    minimum=st.integers(0, 2),
    maximum=st.sampled_from([1, 3, 8]),
    call_count=st.integers(1, 30),
    calls_over_s=st.sampled_from([0.1, 3.0, 40.0]),
    call_policies=st.just({}) | CALL_POLICIES,
    fault_rate=st.sampled_from([0.0, 0.0, 0.1, 0.5]),
)
@settings(max_examples=case_count(200))
def test_a_pool_that_grows_and_shrinks_meanwhile_loses_no_call(
    seed: int,
    minimum: int,
    maximum: int,
    call_count: int,
    calls_over_s: float,
    call_policies: dict[str, CallPolicy],
    fault_rate: float,
) -> None:
    """The autoscaler goes from zero to many replicas and back, over a bad network."""
    policy = ScalePolicy(min=min(minimum, maximum), max=maximum, idle=5.0)
    world = simulate(
        seed,
        replicas=0,
        callers=3,
        call_count=call_count,
        call_policies=call_policies,
        scale_policies=dict.fromkeys(FUNCTIONS, policy),
        fault_rate=fault_rate,
        deadline=8.0 if fault_rate else 300.0,
        calls_over_s=calls_over_s,
        routers=random_router_faults if fault_rate else router_restarts,
        until=400,
    )
    check_invariants(world)
    if not fault_rate:
        check_all_succeeded(world)
    check_nothing_is_left(world)
    assert sum(world.wanted.values()) <= maximum * len(FUNCTIONS)
    world.run(until=world.now + 120)
    assert all(world.wanted[function] == policy.min for function in FUNCTIONS), world.wanted
    assert len(world.replicas) <= 2 * policy.min


def test_a_call_of_a_function_without_replicas_starts_a_replica_at_once() -> None:
    world = World(1, fault_rate=0.0, deadline=10.0)
    SimulatedRouter(world)
    policy = ScalePolicy(min=0, max=3, idle=5.0)
    SimulatedReconciler(world, dict.fromkeys(FUNCTIONS, policy))
    world.run(until=6.1)
    caller = SimulatedCaller(world, 0)
    world.run(until=6.5)
    caller.call("0" * 32, "add", idempotent=False)
    world.run(until=6.5 + 0.1)
    assert world.wanted["add"] == 1, "before the reconciler's next pass"
    world.run(until=10)
    assert isinstance(caller.outcomes["0" * 32][0], Result)
