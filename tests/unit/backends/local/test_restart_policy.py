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


class Machine:
    """Carries out the plans of a pool."""

    def __init__(self) -> None:
        self.pool = Pool()
        self.now = 100.0
        self.ids = (str(number) for number in itertools.count(1))

    def work(self) -> list[Start | Stop]:
        done: list[Start | Stop] = []
        while plan := self.pool.plan(self.now):
            done += plan
            for step in plan:
                match step:
                    case Start():
                        self.pool.started(next(self.ids), step)
                    case Stop(id):
                        self.pool.stopping(id)
        return done

    def up(self, revision: str, replicas: int) -> None:
        self.pool.set_target(revision, replicas)
        self.work()
        self.ready()

    def ready(self) -> None:
        for replica in list(self.pool.replicas.values()):
            if replica.state == "starting":
                self.pool.ready(replica.id, self.now)
        self.work()

    def exit(self, id: str, how: str = "") -> list[Start | Stop]:
        self.pool.exited(id, how, self.now)
        return self.work()

    def alive(self) -> dict[int, str]:
        alive = [r for r in self.pool.replicas.values() if r.state != "stopping"]
        assert len({(r.slot, r.revision) for r in alive}) == len(alive)
        return {r.slot: r.revision for r in alive}


@pytest.fixture
def machine() -> Machine:
    return Machine()


def test_every_slot_gets_one_replica(machine: Machine) -> None:
    machine.pool.set_target("a", 3)
    assert machine.work() == [Start(1, "a"), Start(2, "a"), Start(3, "a")]


def test_a_replica_that_has_answered_is_replaced_at_once(machine: Machine) -> None:
    machine.up("a", 2)
    assert machine.exit("2") == [Start(2, "a")]


def test_scaling_down_stops_the_highest_slots(machine: Machine) -> None:
    machine.up("a", 3)
    machine.pool.set_target("a", 1)
    assert machine.work() == [Stop("2"), Stop("3")]
    assert machine.exit("2") == []


def test_a_removed_function_has_no_replicas(machine: Machine) -> None:
    machine.up("a", 2)
    machine.pool.set_target("", 0)
    assert machine.work() == [Stop("1"), Stop("2")]


def test_an_old_replica_is_stopped_when_the_new_one_in_its_slot_is_ready(machine: Machine) -> None:
    machine.up("a", 2)
    machine.pool.set_target("b", 2)
    assert machine.work() == [Start(1, "b"), Start(2, "b")]
    machine.pool.ready("4", machine.now)
    assert machine.work() == [Stop("2")]
    assert machine.pool.settled == {2}


def test_the_old_revision_keeps_serving_during_a_broken_update(machine: Machine) -> None:
    machine.up("a", 1)
    machine.pool.set_target("b", 1)
    machine.work()
    machine.pool.failed("2", "ImportError", "")
    assert machine.exit("1") == [Start(1, "a")]
    assert machine.pool.failure is not None
    machine.pool.set_target("a", 1)
    assert machine.work() == [Stop("2")]
    assert machine.pool.failure is None


def test_an_update_doesnt_restart_a_revision_that_was_never_ready(machine: Machine) -> None:
    machine.pool.set_target("a", 1)
    machine.work()
    machine.pool.failed("1", "ImportError", "")
    machine.pool.set_target("b", 1)
    assert machine.work() == [Stop("1"), Start(1, "b")]


def test_failed_starts_are_retried_with_growing_delays(machine: Machine) -> None:
    machine.pool.set_target("a", 1)
    machine.work()
    waits = []
    for number in range(1, 12):
        started = machine.exit(str(number), "exited with status 1")
        waits.append(0.0 if started else machine.pool.wakeup(machine.now) - machine.now)
        machine.now += waits[-1]
        machine.work()
    assert waits[:4] == pytest.approx([0.0, 0.1, 0.2, 0.4])
    assert waits[-1] == MAX_BACKOFF_S


def test_a_ready_replica_resets_the_delay(machine: Machine) -> None:
    machine.pool.set_target("a", 1)
    machine.work()
    for number in range(1, 4):
        machine.exit(str(number), "exited with status 1")
        machine.now += MAX_BACKOFF_S
        machine.work()
    machine.ready()
    assert machine.exit("4") == [Start(1, "a")]
    assert machine.exit("5", "exited with status 1") == [Start(1, "a")]


def test_several_early_crashes_are_a_failure(machine: Machine) -> None:
    machine.pool.set_target("a", 1)
    machine.work()
    for number in range(1, MAX_FAILED_STARTS + 1):
        assert machine.pool.failure is None
        machine.exit(str(number), "was killed by SIGSEGV")
        machine.now += MAX_BACKOFF_S
        machine.work()
    assert machine.pool.failure is not None
    assert machine.pool.failure.message == "its process was killed by SIGSEGV"


def test_several_kills_during_loading_are_a_failure_but_one_is_not(
    machine: Machine,
) -> None:
    machine.pool.set_target("a", 1)
    machine.work()
    for number in range(1, MAX_FAILED_STARTS + 1):
        machine.pool.failed(str(number), "it was killed", "", killed=True)
        assert machine.pool.failure is None
        machine.exit(str(number), "exited with status 1")
        machine.now += MAX_BACKOFF_S
        machine.work()
    assert machine.pool.failure == Failure("a", "it was killed")


def test_a_crash_right_after_the_start_counts_as_a_failed_start(machine: Machine) -> None:
    machine.up("a", 1)
    for number in range(1, 4):
        machine.exit(str(number), "exited with status 1")
        machine.now += MAX_BACKOFF_S
        machine.work()
        machine.ready()
    machine.now += MIN_STABLE_UPTIME_S
    assert machine.exit("4", "was killed by SIGKILL") == [Start(1, "a")]


def test_a_retry_starts_failed_replicas_without_delay(machine: Machine) -> None:
    machine.pool.set_target("a", 1)
    machine.work()
    machine.pool.failed("1", "ImportError", "")
    assert machine.work() == []
    machine.pool.retry()
    assert machine.work() == [Stop("1"), Start(1, "a")]
    assert machine.pool.failure is None


def test_after_any_events_the_pool_reaches_the_desired_state() -> None:
    chance = random.Random(7)
    for _ in range(200):
        machine = Machine()
        for _ in range(60):
            alive = list(machine.pool.replicas.values())
            match chance.randrange(5):
                case 0:
                    machine.pool.set_target(chance.choice("abc"), chance.randrange(4))
                case 1 if alive:
                    machine.pool.exited(
                        chance.choice(alive).id, chance.choice(["", "died"]), machine.now
                    )
                case 2 if alive:
                    machine.pool.ready(chance.choice(alive).id, machine.now)
                case 3 if alive:
                    machine.pool.failed(chance.choice(alive).id, "ImportError", "")
                case _:
                    machine.now += chance.random()
            machine.work()
            machine.alive()
        for _ in range(4):
            machine.now += MAX_BACKOFF_S
            machine.work()
            for replica in list(machine.pool.replicas.values()):
                if replica.state in ("stopping", "failed"):
                    machine.pool.exited(replica.id, "", machine.now)
            machine.work()
            machine.ready()
        target, wanted = machine.pool.target, machine.pool.desired
        assert machine.alive() == dict.fromkeys(range(1, wanted + 1), target)
        assert machine.pool.settled == set(range(1, wanted + 1))


def test_replicas_with_outdated_variables_are_replaced(machine: Machine) -> None:
    machine.up("a", 1)
    machine.pool.renew()
    assert machine.work() == [Start(1, "a")]
    assert machine.pool.replicas["1"].state == "ready", "it serves until the other does"
    machine.ready()
    assert machine.alive() == {1: "a"}
    assert machine.pool.replicas["2"].state == "ready"


@pytest.mark.parametrize("stops_first", [False, True])
def test_a_rollback_to_the_same_revision_keeps_the_replicas(stops_first) -> None:
    machine = Machine()
    machine.pool.stops_first = stops_first
    machine.up("one", 2)
    machine.pool.set_target("one", 2, rolled_back="one")
    assert machine.pool.plan(machine.now) == []
    assert machine.pool.last_good == "one"
