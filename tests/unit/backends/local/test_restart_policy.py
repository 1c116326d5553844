"""Which replicas of a local function the agent starts and stops."""

from __future__ import annotations

import itertools
import random

import pytest

from funker.backends.local.restart_policy import (
    MAX_BACKOFF_S,
    MAX_FAILED_STARTS,
    MIN_STABLE_UPTIME_S,
    Failure,
    Pool,
    Start,
    Stop,
)


class FakeAgent:
    """Carries out the plans of a pool."""

    def __init__(self) -> None:
        self.pool = Pool()
        self.now = 100.0
        self.ids = (str(number) for number in itertools.count(1))

    def apply_plans(self) -> list[Start | Stop]:
        applied: list[Start | Stop] = []
        while plan := self.pool.plan(self.now):
            applied += plan
            for step in plan:
                match step:
                    case Start():
                        self.pool.started(next(self.ids), step)
                    case Stop(id):
                        self.pool.stopping(id)
        return applied

    def up(self, revision: str, replicas: int) -> None:
        self.pool.set_target(revision, replicas)
        self.apply_plans()
        self.ready()

    def ready(self) -> None:
        for replica in list(self.pool.replicas.values()):
            if replica.state == "starting":
                self.pool.ready(replica.id, self.now)
        self.apply_plans()

    def exit(self, id: str, exit_reason: str = "") -> list[Start | Stop]:
        self.pool.exited(id, exit_reason, self.now)
        return self.apply_plans()

    def alive(self) -> dict[int, str]:
        alive = [r for r in self.pool.replicas.values() if r.state != "stopping"]
        assert len({(r.slot, r.revision) for r in alive}) == len(alive)
        return {r.slot: r.revision for r in alive}


@pytest.fixture
def agent() -> FakeAgent:
    return FakeAgent()


def test_every_slot_gets_one_replica(agent: FakeAgent) -> None:
    agent.pool.set_target("a", 3)
    assert agent.apply_plans() == [Start(1, "a"), Start(2, "a"), Start(3, "a")]


def test_a_replica_that_was_ready_is_replaced_without_delay(agent: FakeAgent) -> None:
    agent.up("a", 2)
    assert agent.exit("2") == [Start(2, "a")]


def test_scaling_down_stops_the_highest_slots(agent: FakeAgent) -> None:
    agent.up("a", 3)
    agent.pool.set_target("a", 1)
    assert agent.apply_plans() == [Stop("2"), Stop("3")]
    assert agent.exit("2") == []


def test_a_removed_function_has_no_replicas(agent: FakeAgent) -> None:
    agent.up("a", 2)
    agent.pool.set_target("", 0)
    assert agent.apply_plans() == [Stop("1"), Stop("2")]


def test_an_old_replica_is_stopped_when_the_new_one_in_its_slot_is_ready(agent: FakeAgent) -> None:
    agent.up("a", 2)
    agent.pool.set_target("b", 2)
    assert agent.apply_plans() == [Start(1, "b"), Start(2, "b")]
    agent.pool.ready("4", agent.now)
    assert agent.apply_plans() == [Stop("2")]
    assert agent.pool.settled == {2}


def test_the_old_revision_keeps_serving_during_a_broken_update(agent: FakeAgent) -> None:
    agent.up("a", 1)
    agent.pool.set_target("b", 1)
    agent.apply_plans()
    agent.pool.failed("2", "ImportError", "")
    assert agent.exit("1") == [Start(1, "a")]
    assert agent.pool.failure is not None
    agent.pool.set_target("a", 1)
    assert agent.apply_plans() == [Stop("2")]
    assert agent.pool.failure is None


def test_an_update_doesnt_restart_a_revision_that_was_never_ready(agent: FakeAgent) -> None:
    agent.pool.set_target("a", 1)
    agent.apply_plans()
    agent.pool.failed("1", "ImportError", "")
    agent.pool.set_target("b", 1)
    assert agent.apply_plans() == [Stop("1"), Start(1, "b")]


def test_failed_starts_are_retried_with_growing_delays(agent: FakeAgent) -> None:
    agent.pool.set_target("a", 1)
    agent.apply_plans()
    delays = []
    for number in range(1, 12):
        started = agent.exit(str(number), "exited with status 1")
        delays.append(0.0 if started else agent.pool.wakeup(agent.now) - agent.now)
        agent.now += delays[-1]
        agent.apply_plans()
    assert delays[:4] == pytest.approx([0.0, 0.1, 0.2, 0.4])
    assert delays[-1] == MAX_BACKOFF_S


def test_a_ready_replica_resets_the_delay(agent: FakeAgent) -> None:
    agent.pool.set_target("a", 1)
    agent.apply_plans()
    for number in range(1, 4):
        agent.exit(str(number), "exited with status 1")
        agent.now += MAX_BACKOFF_S
        agent.apply_plans()
    agent.ready()
    assert agent.exit("4") == [Start(1, "a")]
    assert agent.exit("5", "exited with status 1") == [Start(1, "a")]


def test_several_early_crashes_are_a_failure(agent: FakeAgent) -> None:
    agent.pool.set_target("a", 1)
    agent.apply_plans()
    for number in range(1, MAX_FAILED_STARTS + 1):
        assert agent.pool.failure is None
        agent.exit(str(number), "was killed by SIGSEGV")
        agent.now += MAX_BACKOFF_S
        agent.apply_plans()
    assert agent.pool.failure is not None
    assert agent.pool.failure.message == "its process was killed by SIGSEGV"


def test_several_kills_during_loading_are_a_failure_but_one_is_not(
    agent: FakeAgent,
) -> None:
    agent.pool.set_target("a", 1)
    agent.apply_plans()
    for number in range(1, MAX_FAILED_STARTS + 1):
        agent.pool.failed(str(number), "it was killed", "", killed=True)
        assert agent.pool.failure is None
        agent.exit(str(number), "exited with status 1")
        agent.now += MAX_BACKOFF_S
        agent.apply_plans()
    assert agent.pool.failure == Failure("a", "it was killed")


def test_a_crash_right_after_the_start_counts_as_a_failed_start(agent: FakeAgent) -> None:
    agent.up("a", 1)
    for number in range(1, 4):
        agent.exit(str(number), "exited with status 1")
        agent.now += MAX_BACKOFF_S
        agent.apply_plans()
        agent.ready()
    agent.now += MIN_STABLE_UPTIME_S
    assert agent.exit("4", "was killed by SIGKILL") == [Start(1, "a")]


def test_a_retry_starts_failed_replicas_without_delay(agent: FakeAgent) -> None:
    agent.pool.set_target("a", 1)
    agent.apply_plans()
    agent.pool.failed("1", "ImportError", "")
    assert agent.apply_plans() == []
    agent.pool.retry()
    assert agent.apply_plans() == [Stop("1"), Start(1, "a")]
    assert agent.pool.failure is None


def test_after_any_events_the_pool_reaches_the_desired_state() -> None:
    rng = random.Random(7)
    for _ in range(200):
        agent = FakeAgent()
        for _ in range(60):
            alive = list(agent.pool.replicas.values())
            match rng.randrange(5):
                case 0:
                    agent.pool.set_target(rng.choice("abc"), rng.randrange(4))
                case 1 if alive:
                    agent.pool.exited(rng.choice(alive).id, rng.choice(["", "died"]), agent.now)
                case 2 if alive:
                    agent.pool.ready(rng.choice(alive).id, agent.now)
                case 3 if alive:
                    agent.pool.failed(rng.choice(alive).id, "ImportError", "")
                case _:
                    agent.now += rng.random()
            agent.apply_plans()
            agent.alive()
        for _ in range(4):
            agent.now += MAX_BACKOFF_S
            agent.apply_plans()
            for replica in list(agent.pool.replicas.values()):
                if replica.state in ("stopping", "failed"):
                    agent.pool.exited(replica.id, "", agent.now)
            agent.apply_plans()
            agent.ready()
        target, wanted = agent.pool.target, agent.pool.desired
        assert agent.alive() == dict.fromkeys(range(1, wanted + 1), target)
        assert agent.pool.settled == set(range(1, wanted + 1))


def test_replicas_with_outdated_variables_are_replaced(agent: FakeAgent) -> None:
    agent.up("a", 1)
    agent.pool.renew()
    assert agent.apply_plans() == [Start(1, "a")]
    assert agent.pool.replicas["1"].state == "ready", "it serves until the other does"
    agent.ready()
    assert agent.alive() == {1: "a"}
    assert agent.pool.replicas["2"].state == "ready"


@pytest.mark.parametrize("stops_first", [False, True])
def test_a_rollback_to_the_same_revision_keeps_the_replicas(stops_first) -> None:
    agent = FakeAgent()
    agent.pool.stops_first = stops_first
    agent.up("one", 2)
    agent.pool.set_target("one", 2, rolled_back="one")
    assert agent.pool.plan(agent.now) == []
    assert agent.pool.last_good == "one"
