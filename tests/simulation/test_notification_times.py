"""Each problem that outlasts the firing delay is reported once, with its beginning and its end."""

import itertools
import json
import random
from dataclasses import replace

import pytest

from funker.notifications import alerts, messages, stored_state
from funker.notifications.alerts import ChangeKind
from tests.simulation.test_notifications import (
    CANT_START,
    DAY,
    FAILING,
    HOUR,
    IDLE,
    MINUTE,
    WORKING,
    Simulation,
    status,
)

NO_START = "pay: Can't start: ImportError: soup"


def lines(simulation, channel="chat"):
    """Return the lines about `pay`, each with the minute of its message."""
    return [
        (at / MINUTE, line.replace("1970-01-01 ", ""))
        for at, changes in simulation.sent[channel]
        for line in messages.compose(changes).body.splitlines()
        if ": pay: " in line
    ]


@pytest.fixture
def quiet():
    """A simulation at 00:02, whose channel gets no message until 00:06."""
    simulation = Simulation()
    simulation.run(2 * MINUTE, status(tax=FAILING))
    return simulation


def test_a_delayed_message_says_when_the_problem_began(quiet):
    quiet.run(10 * MINUTE, status(tax=FAILING, pay=CANT_START))
    quiet.run(HOUR, status(tax=FAILING))
    assert lines(quiet) == [
        (6, f"Problem: {NO_START} (since 00:02 UTC)"),
        (17, f"Resolved: {NO_START} (from 00:02 to 00:12 UTC)"),
    ]


def test_a_problem_that_has_ended_by_its_message_is_reported_once_as_ended(quiet):
    quiet.run(3 * MINUTE, status(tax=FAILING, pay=CANT_START))
    quiet.run(HOUR, status(tax=FAILING))
    assert lines(quiet) == [(6, f"Began and ended: {NO_START} (from 00:02 to 00:05 UTC)")]


def test_a_problem_that_returns_after_its_reported_end_is_new(quiet):
    for _ in range(2):
        quiet.run(3 * MINUTE, status(tax=FAILING, pay=CANT_START))
        quiet.run(2 * MINUTE, status(tax=FAILING))
    quiet.run(HOUR, status(tax=FAILING))
    assert lines(quiet) == [
        (6, f"Began and ended: {NO_START} (from 00:02 to 00:05 UTC)"),
        (11, f"Began and ended: {NO_START} (from 00:07 to 00:10 UTC)"),
    ]


def test_an_outage_is_reported_although_no_replica_has_failed_to_start_yet(quiet):
    def loading():
        missing_s = quiet.now - 2 * MINUTE
        pay = replace(IDLE, queued=2, waiting_s=missing_s % 100, without_replica_s=missing_s)
        return status(tax=FAILING, pay=pay)

    quiet.run(3.5 * MINUTE, loading)
    quiet.run(HOUR, status(tax=FAILING))
    text = "pay: No replica is ready, so calls get no response"
    assert lines(quiet) == [(6, f"Began and ended: {text} (from 00:02 to 00:05 UTC)")]


def test_an_outage_is_reported_although_each_of_its_symptoms_is_brief():
    simulation = Simulation()
    simulation.run(45, status(pay=FAILING))
    simulation.run(45, status(pay=CANT_START))
    simulation.run(HOUR, status())
    assert lines(simulation) == [
        (1, f"Problem: {NO_START} (since 00:00 UTC)"),
        (6.5, f"Resolved: {NO_START} (from 00:00 to 00:01 UTC)"),
    ]


def test_a_rollback_has_one_time(quiet):
    quiet.run(
        MINUTE,
        status(tax=FAILING, pay=replace(WORKING, rolled_back="Rolled back", rollback_id="2")),
    )
    quiet.run(HOUR, status(tax=FAILING))
    assert lines(quiet) == [(6, "Problem: pay: Rolled back (at 00:02 UTC)")]


def test_a_channel_that_was_unreachable_for_a_day_gets_each_outage_in_order():
    simulation = Simulation()
    simulation.run(30 * MINUTE, status(pay=CANT_START))
    simulation.failing = {"chat"}
    while simulation.now < DAY + HOUR:
        simulation.run(30 * MINUTE, status())
        simulation.run(30 * MINUTE, status(pay=CANT_START))
    assert len(simulation.state.alerts) == 3
    simulation.failing = set()
    simulation.run(10 * MINUTE, status(pay=CANT_START))
    assert [line for _, line in lines(simulation)] == [
        f"Problem: {NO_START} (since 00:00 UTC)",
        f"Resolved: {NO_START} (from 00:00 to 00:30 UTC)",
        f"Began and ended: {NO_START} (24 times from 01:00 to 1970-01-02 00:30 UTC)",
        f"Problem: {NO_START} (since 1970-01-02 01:00 UTC)",
    ]


def test_a_state_without_counts_of_occurrences_is_readable(quiet):
    fields = json.loads(stored_state.encode(quiet.state))
    assert fields["format"] == 1
    del fields["alerts"][0]["occurrences"]
    assert stored_state.decode(json.dumps(fields).encode()) == quiet.state


@pytest.mark.parametrize("seed", range(20))
def test_each_random_outage_is_within_exactly_one_reported_period(seed):
    chance = random.Random(seed)
    simulation = Simulation(("chat", "mail"))
    outages = []
    while simulation.now < 3 * HOUR:
        simulation.failing = {"mail"} if chance.random() < 0.4 else set()
        others = {"tax": FAILING} if chance.random() < 0.5 else {}
        began = simulation.now
        simulation.run(chance.choice([75, 135, 600]), status(pay=CANT_START, **others))
        outages.append((began, simulation.now))
        simulation.run(chance.choice([15, 60, 240, 400]), status(**others))
    simulation.failing = set()
    simulation.run(HOUR, status())

    for sent in simulation.sent.values():
        for (earlier, _), (later, _) in itertools.pairwise(sent):
            assert later - earlier >= alerts.MESSAGE_INTERVAL_S
        told = [(at, change) for at, changes in sent for change in changes]
        told = [(at, change) for at, change in told if change.problem.subject == "pay"]
        periods = [(change.began_at, change.ended_at) for _, change in told if change.ended_at]
        for began, ended in outages:
            assert sum(first <= began and ended <= last for first, last in periods) == 1
        for first, last in periods:
            assert first in dict(outages)
            assert last in dict(outages).values()
        for at, change in told:
            if change.kind == ChangeKind.BEGAN:
                assert any(began <= at < ended for began, ended in outages)
