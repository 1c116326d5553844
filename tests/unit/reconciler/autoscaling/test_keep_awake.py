"""Awake hours and holds, through the planner."""

import dataclasses
import json

import pytest

from funker.protocol.conditions import causes
from funker.reconciler.commands import SetReplicas
from funker.reconciler.planner import Planner
from funker.spec import ScalePolicy
from tests.deployed import deployed
from tests.unit.reconciler.adopted.test_supervisor import COMPANION, WEB
from tests.unit.reconciler.adopted.test_supervisor import Swarm as AdoptedSwarm

IDLE_S = 20
#: From Unix time 120 to 240.
HOURS = "00:02-00:04"


class Fleet:
    """One sleeping function. Both clocks start at 0, and the planner makes a pass each second."""

    def __init__(self, **fields):
        self.planner = Planner()
        self.now = 0
        policy = ScalePolicy(min=0, idle=IDLE_S)
        self.function = deployed(**{"wanted": 0, "running": 0, "scale": policy, **fields})
        self.writes = []
        #: The function's entry in the latest snapshot. None while it is inactive.
        self.entry = None

    def run_until(self, end):
        while self.now < end:
            self.now += 1
            self.planner.observe([self.function], self.now)
            body = json.loads(self.planner.snapshot(self.now, self.now))
            self.entry = body.get("functions", body.get("changes")).get("add")
            functions = {"add": {"free": self.function.running}} if self.entry else {}
            status = {"epoch": "1", "catalogue_version": 1, "functions": functions}
            self.planner.on_snapshot_confirmed(status)
            for command in self.planner.on_status(status, self.now, self.now):
                if isinstance(command, SetReplicas):
                    count = command.replicas
                    self.writes.append((self.now, count))
                    self.function = deployed(self.function, wanted=count, running=count)
                    self.planner.on_scaled("add", count, self.now)
        return self


def test_an_inactive_function_wakes_when_its_hours_begin_and_idles_after_they_end():
    fleet = Fleet(awake_hours=HOURS)
    assert fleet.run_until(119).entry is None
    scaling = fleet.run_until(200).entry["scaling"]
    assert (scaling["awake_hours"], scaling["reason"]) == (HOURS, f"its awake hours are {HOURS}")
    assert "awake_hours" not in fleet.run_until(241).entry["scaling"]
    assert fleet.run_until(290).writes == [(120, 1), (240 + IDLE_S, 0)]
    assert fleet.entry is None


def test_an_unprotected_volume_keeps_a_function_awake_but_does_not_wake_it():
    assert Fleet(conditions=causes("unprotected", "no holder")).run_until(290).writes == []
    fleet = Fleet(conditions=causes("unprotected", "no holder"), wanted=1, running=1).run_until(149)
    fleet.function = deployed(fleet.function, conditions=())
    assert fleet.run_until(290).writes == [(150 + IDLE_S, 0)]


def test_hours_that_are_removed_no_longer_keep_it_awake():
    fleet = Fleet(awake_hours=HOURS).run_until(149)
    fleet.function = deployed(fleet.function, awake_hours="")
    assert fleet.run_until(290).writes == [(120, 1), (150 + IDLE_S, 0)]


@pytest.mark.parametrize(
    ("later_holds", "end"), [({"add": 200}, 200), ({"add": 150}, 150), ({}, 100)]
)
def test_a_hold_wakes_an_inactive_function_until_it_ends_or_is_removed(later_holds, end):
    fleet = Fleet().run_until(49)
    fleet.planner.awake.holds = {"add": 200, "removed": 200}
    assert fleet.run_until(99).entry["scaling"]["held_until"] == 200
    fleet.planner.awake.holds = later_holds
    assert fleet.run_until(290).writes == [(50, 1), (end + IDLE_S, 0)]


@pytest.mark.parametrize("fields", [{"pinned": True}, {"scale": None}, {"routed": False}])
def test_a_count_that_the_autoscaler_does_not_set_stays(fields):
    fleet = Fleet(awake_hours=HOURS, **fields)
    fleet.planner.awake.holds = {"add": 200}
    assert fleet.run_until(290).writes == []


def sleeping_stack():
    companion = dataclasses.replace(COMPANION, scale=ScalePolicy(min=0, max=2, idle=2))
    swarm = AdoptedSwarm(web=dataclasses.replace(WEB, companions=("db",)), db=companion)
    assert swarm.run(60).counts == {"web": 0, "db": 0}
    swarm.writes.clear()
    return swarm


@pytest.mark.parametrize(
    ("name", "starts"), [("db", [("db", 2)]), ("web", [("db", 2), ("web", 1)])]
)
def test_a_held_adopted_service_wakes_with_its_companions_and_without_its_dependents(name, starts):
    swarm = sleeping_stack()
    swarm.planner.awake.holds = {name: swarm.now + 100}
    assert swarm.run(1).writes == [("db", 2)]
    assert swarm.run(98).writes == starts
    assert swarm.run(30).counts == {"web": 0, "db": 0}
