"""Notifications over hours of faults, restarts and failing channels, in simulated time."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable
from dataclasses import replace

import pytest

from funker.backends.swarm.images import registry_health
from funker.notifications import alerts, messages, problems, stored_state
from funker.notifications.alerts import Change, ChangeKind, State
from funker.notifications.problems import Status
from funker.protocol.status import FunctionStatus, RecentCalls, RouterStatus
from tests.conditions import failure

STEP_S = 15.0
MINUTE, HOUR, DAY = 60.0, 3600.0, 86_400.0
WORKING = FunctionStatus(wanted=1, running=1, version=1, recent=RecentCalls(calls=50, good=50))
FAILING = replace(WORKING, recent=RecentCalls(calls=50, errors=50, error="KeyError: 'soup'"))
IDLE = replace(WORKING, recent=RecentCalls())
CANT_START = replace(IDLE, failing="ImportError: soup")
BEGAN, ENDED = ChangeKind.BEGAN, ChangeKind.ENDED


def status(*, failed_at: tuple[float, ...] = (), **functions: FunctionStatus) -> Status:
    """Return the status of a working controller. `failed_at` are the failed jobs of `pay`."""
    router = RouterStatus(uptime_s=999, gateway_age_s=1, functions={"pay": WORKING, **functions})
    failed = {"pay": {"count": len(failed_at), "last_at": max(failed_at)}} if failed_at else {}
    return Status(router, failed_jobs={"failed": failed, "unauthorized": {}})


def with_router(base: Status, **fields: object) -> Status:
    return base._replace(router=replace(base.router, **fields))


#: Ways in which problems vanish from the status although they haven't ended.
COMPONENT_OUTAGES = {
    "router": Status(None, router_error="no reply"),
    "new router": with_router(status(), uptime_s=5, snapshot_age_s=None, functions={}),
    "reconciler": with_router(status(), snapshot_age_s=99, functions={}),
    "engine": with_router(status(), functions={})._replace(engine_error="no reply"),
}
JOB_SERVICE_OUTAGES = {
    "job service": with_router(status(), jobs_age_s=99)._replace(failed_jobs=None),
    "job counts": status()._replace(failed_jobs=None),
    "store": with_router(status(), conditions=[failure("store", "full", age_s=5)]),
}


class Simulation:
    """Follows the steps of `Notifier`, and reloads the saved state for each of them."""

    def __init__(self, channels: tuple[str, ...] = ("chat",)) -> None:
        self.now = 0.0
        self.failing: set[str] = set()
        self.sent: dict[str, list[tuple[float, list[Change]]]] = {id: [] for id in channels}
        self.state = State()

    def run(self, seconds: float, world: Status | Callable[[], Status]) -> None:
        for _ in range(round(seconds / STEP_S)):
            observation = problems.observe(world() if callable(world) else world)
            state = alerts.with_channels(self.state, self.sent.keys())
            state = alerts.on_observation(state, observation, self.now)
            for id, sent in self.sent.items():
                if changes := alerts.due_changes(state, id, self.now):
                    if id in self.failing:
                        state = alerts.on_delivery_failed(state, id, self.now)
                    else:
                        sent.append((self.now, changes))
                        state = alerts.on_delivered(state, id, changes, self.now)
            if stored_state.needs_saving(state, self.state):
                self.state = stored_state.decode(stored_state.encode(state))
            self.now += STEP_S

    def notified(self, function: str = "pay", channel: str = "chat") -> list[ChangeKind]:
        changes = (change for _, changes in self.sent[channel] for change in changes)
        return [change.kind for change in changes if change.problem.subject == function]


@pytest.fixture
def simulation() -> Simulation:
    return Simulation()


def test_a_fault_of_thirty_seconds_gives_no_message(simulation: Simulation) -> None:
    for _ in range(10):
        simulation.run(30, status(pay=FAILING))
        simulation.run(2 * MINUTE, status())
    assert simulation.sent["chat"] == []
    assert not simulation.state.alerts


def test_an_outage_gives_one_message_and_one_resolution(simulation: Simulation) -> None:
    simulation.run(2 * MINUTE, status(pay=FAILING))
    simulation.run(HOUR, status())
    assert [at for at, _ in simulation.sent["chat"]] == [MINUTE, 7 * MINUTE]
    assert simulation.notified() == [BEGAN, ENDED]
    assert not simulation.state.alerts


@pytest.mark.parametrize("period_s", [15, 90, 240])
def test_an_hour_of_flapping_gives_two_messages(simulation: Simulation, period_s: float) -> None:
    while simulation.now < HOUR:
        simulation.run(period_s, status(pay=CANT_START))
        simulation.run(period_s, status())
    simulation.run(HOUR, status())
    assert simulation.notified() == [BEGAN, ENDED]


def test_fifty_failing_functions_give_a_few_short_messages(simulation: Simulation) -> None:
    for count in range(5, 55, 5):
        simulation.run(STEP_S, status(**{f"f{number}": FAILING for number in range(count)}))
    simulation.run(HOUR, status(**{f"f{number}": FAILING for number in range(50)}))
    simulation.run(HOUR, status())
    bodies = [messages.compose(changes).body for _, changes in simulation.sent["chat"]]
    assert [len(body.splitlines()) for body in bodies] == [5, 11, 11]
    assert bodies[-1].endswith("And 40 resolved: see `funker ls`")


@pytest.mark.parametrize("outage", COMPONENT_OUTAGES)
def test_a_silent_component_resolves_nothing(simulation: Simulation, outage: str) -> None:
    simulation.run(5 * MINUTE, status(pay=CANT_START))
    simulation.run(HOUR, COMPONENT_OUTAGES[outage])
    simulation.run(HOUR, status(pay=CANT_START))
    assert simulation.notified() == [BEGAN]


@pytest.mark.parametrize("outage", COMPONENT_OUTAGES | JOB_SERVICE_OUTAGES)
def test_failed_jobs_stay_open_while_they_are_unknown(simulation: Simulation, outage: str) -> None:
    simulation.run(5 * MINUTE, status(failed_at=(1,)))
    simulation.run(HOUR, (COMPONENT_OUTAGES | JOB_SERVICE_OUTAGES)[outage])
    simulation.run(HOUR, status(failed_at=(1,)))
    assert simulation.notified() == [BEGAN]


def test_a_new_router_doesn_t_resolve_a_missing_gateway(simulation: Simulation) -> None:
    simulation.run(5 * MINUTE, with_router(status(), gateway_age_s=99))
    simulation.run(HOUR, with_router(status(), gateway_age_s=None, uptime_s=5))
    simulation.run(HOUR, with_router(status(), gateway_age_s=None))
    assert simulation.notified("") == [BEGAN]
    simulation.run(HOUR, with_router(status(), gateway_age_s=None)._replace(has_gateway=False))
    assert simulation.notified("") == [BEGAN, ENDED]


@pytest.mark.parametrize("repaired", [WORKING, replace(IDLE, version=2)])
def test_errors_don_t_end_just_because_the_calls_stop(
    simulation: Simulation, repaired: FunctionStatus
) -> None:
    simulation.run(5 * MINUTE, status(pay=FAILING))
    simulation.run(HOUR, status(pay=IDLE))
    assert simulation.notified() == [BEGAN]
    simulation.run(MINUTE, status(pay=repaired))
    simulation.run(HOUR, status(pay=replace(repaired, recent=RecentCalls())))
    assert simulation.notified() == [BEGAN, ENDED]


def test_a_further_failed_job_is_reported_but_at_most_hourly(simulation: Simulation) -> None:
    simulation.run(5 * HOUR, status(failed_at=(1,)))
    simulation.run(2 * HOUR, status(failed_at=(2,)))  # one was retried, and another has failed
    assert simulation.notified() == [BEGAN] * 2
    simulation.run(3 * HOUR, lambda: status(failed_at=(2, simulation.now)))
    assert simulation.notified() == [BEGAN] * 5


def test_open_problems_are_repeated_together_once_a_day(simulation: Simulation) -> None:
    simulation.run(HOUR, status(pay=FAILING))
    simulation.run(2 * DAY + HOUR, status(pay=FAILING, tax=FAILING))
    assert len(simulation.sent["chat"]) == 4
    assert simulation.notified("tax") == [BEGAN, ChangeKind.REMINDER, ChangeKind.REMINDER]


def test_each_rollback_is_reported_once_and_never_resolved(simulation: Simulation) -> None:
    for id, message in (("2", "Rolled back"), ("2", "In other words"), ("4", "Rolled back")):
        simulation.run(STEP_S, status(pay=replace(WORKING, rolled_back=message, rollback_id=id)))
    simulation.run(HOUR, status())
    assert simulation.notified() == [BEGAN, BEGAN]
    assert not simulation.state.alerts


def test_a_failing_channel_catches_up_and_causes_no_repeats_on_others() -> None:
    simulation = Simulation(("chat", "mail"))
    simulation.failing = {"mail"}
    simulation.run(HOUR, status(pay=FAILING))
    simulation.run(HOUR, status())
    assert alerts.is_delivery_failing(simulation.state, simulation.now)
    simulation.failing = set()
    simulation.run(HOUR, status())
    assert simulation.notified() == [BEGAN, ENDED]
    assert simulation.notified(channel="mail") == [ChangeKind.MISSED]
    assert not alerts.is_delivery_failing(simulation.state, simulation.now)


def test_a_new_channel_is_notified_of_open_problems(simulation: Simulation) -> None:
    simulation.run(HOUR, status(pay=FAILING))
    simulation.sent["mail"] = []
    simulation.run(HOUR, status(pay=FAILING))
    assert simulation.notified() == simulation.notified(channel="mail") == [BEGAN]


def test_setting_the_clock_back_suppresses_no_message(simulation: Simulation) -> None:
    simulation.run(HOUR, status(tax=FAILING))
    simulation.now -= 10 * HOUR
    simulation.run(2 * MINUTE, status(tax=FAILING, pay=FAILING))
    assert simulation.notified() == [BEGAN]


@pytest.mark.parametrize("seed", range(40))
def test_random_faults_keep_the_guarantees(seed: int) -> None:
    rng = random.Random(seed)
    simulation = Simulation(("chat", "mail"))
    outages: dict[str, list[tuple[float, float]]] = {"pay": [], "tax": []}
    visible_outages = []
    while simulation.now < 6 * HOUR:
        broken = [name for name in outages if rng.random() < 0.3]
        outage = rng.choice([*COMPONENT_OUTAGES.values()]) if rng.random() < 0.2 else None
        # A failure that begins and ends while a component is down stays unknown.
        if outage and simulation.now:
            broken = [
                name
                for name in outages
                if outages[name][-1:] and outages[name][-1][1] == simulation.now
            ]
        simulation.failing = {"mail"} if rng.random() < 0.4 else set()
        began = simulation.now
        seconds = rng.choice([15, 30, 60, 135, 600])
        simulation.run(seconds, outage or status(**dict.fromkeys(broken, CANT_START)))
        for name in broken:
            outages[name].append((began, simulation.now))
            if seconds > 2 * MINUTE and not outage:
                visible_outages.append((name, began + alerts.FIRING_DELAY_S))
    simulation.failing = set()
    simulation.run(HOUR, status())

    assert not simulation.state.alerts
    for channel, sent in simulation.sent.items():
        for (earlier, _), (later, _) in itertools.pairwise(sent):
            assert later - earlier >= alerts.MESSAGE_INTERVAL_S
        for name in outages:
            kinds = [
                kind for kind in simulation.notified(name, channel) if kind != ChangeKind.MISSED
            ]
            assert kinds == [BEGAN, ENDED] * (len(kinds) // 2)
        for name, at in visible_outages:  # something about it was still to be sent
            later = [change for when, changes in sent if when >= at for change in changes]
            assert any(change.problem.subject == name for change in later)
    for name, at in visible_outages:  # the working channel knows within one interval
        by_then = [
            change
            for when, changes in simulation.sent["chat"]
            for change in changes
            if change.problem.subject == name and when <= at + alerts.MESSAGE_INTERVAL_S
        ]
        assert by_then[-1].ended_at is None or by_then[-1].ended_at > at
    for at, changes in simulation.sent["chat"]:
        latest = {change.problem.key: change for change in changes}
        for kind, problem, *_ in latest.values():
            if kind == ENDED and problem.subject:  # it isn't in a long outage
                spans = outages[problem.subject]
                assert not any(
                    began + alerts.FIRING_DELAY_S <= at < ended for began, ended in spans
                )


@pytest.mark.parametrize("registry_delay_s", [0, registry_health.CHECK_INTERVAL_S])
@pytest.mark.parametrize("lost_at", [0, 5, 10])
def test_a_lost_node_and_what_ran_on_it_give_one_message_and_one_resolution(
    simulation: Simulation, lost_at: float, registry_delay_s: float
) -> None:
    def outage() -> Status:
        age_s = simulation.now - lost_at
        back_s = age_s - 10 * MINUTE
        facts = [failure("node", "n2", age_s=age_s)] if back_s < 0 else []
        if back_s < 30:
            facts.append(failure("jobs", "jobs wait for n2", age_s=0.0))
        if back_s < 60:
            facts.append(failure("registry", "n2 is down", age_s=age_s - registry_delay_s))
        return with_router(status(), conditions=facts if age_s >= 0 else [])

    simulation.run(HOUR, outage)
    assert [
        (sorted(change.problem.key.kind for change in changes), {change.kind for change in changes})
        for _, changes in simulation.sent["chat"]
    ] == [(["jobs", "node", "registry"], {BEGAN}), (["jobs", "node", "registry"], {ENDED})]


def test_a_node_that_has_long_been_down_doesn_t_make_brief_faults_fire(
    simulation: Simulation,
) -> None:
    lost = [failure("node", "n2", age_s=HOUR)]
    simulation.run(HOUR, with_router(status(), conditions=lost))
    simulation.run(45, with_router(status(tax=FAILING), conditions=lost))
    simulation.run(30, with_router(status(tax=FAILING, pay=FAILING), conditions=lost))
    simulation.run(HOUR, with_router(status(), conditions=lost))
    assert (simulation.notified("tax"), simulation.notified("pay")) == ([BEGAN, ENDED], [])
