"""What one pass of the reconciler reads from a swarm."""

import contextlib
import itertools
import math

import pytest

from funker.backends.swarm.fleet import SwarmFleet
from funker.backends.swarm.housekeeping import LostNodes, Volumes
from funker.backends.swarm.install import saved_settings
from funker.backends.swarm.snapshot import read_snapshot
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.record import VolumeRecord
from tests.unit.backends.swarm.fake_swarm import FakeSwarm
from tests.waiting import until

VOLUME = {"Type": "volume", "Source": "data", "Target": "/data"}


def spec(name, labels, **container):
    template = {"ContainerSpec": {"Image": "sha256:1", **container}}
    mode = {"Replicated": {"Replicas": 1}}
    return {"Name": name, "Labels": labels, "TaskTemplate": template, "Mode": mode}


class CountingSwarm(FakeSwarm):
    listings = 0

    def handle_request(self, method, path, filters, body):
        self.listings += (method, path) == ("GET", "/services")
        return super().handle_request(method, path, filters, body)


@pytest.fixture
def swarm():
    with contextlib.closing(CountingSwarm()) as swarm:
        swarm.add(spec("add", {"funker.function": "add"}, Mounts=[VOLUME]))
        swarm.add(spec("web", {"funker.scale.cpu": "0.5"}))
        yield swarm


def test_an_idle_pass_lists_the_services_once_for_all_controllers(swarm, monkeypatch, caplog):
    minutes = itertools.count()

    def read_a_minute_later(engine):  # so that each action is due
        snapshot = read_snapshot(engine)
        return snapshot._replace(now=snapshot.now + 61 * next(minutes))

    def listings_of_a_pass():
        before = swarm.listings
        observed = fleet.observe()
        names = [each.name for each in (*observed.functions, *observed.adopted.services)]
        assert names == ["add", "web"]
        until(lambda: all(each.ended_at < math.inf for each in schedules().values()))
        return swarm.listings - before

    def schedules():
        return fleet._controllers._schedules

    monkeypatch.setattr("funker.backends.swarm.fleet.read_snapshot", read_a_minute_later)
    monkeypatch.setattr(saved_settings, "require_prepared", lambda _: None)
    with contextlib.closing(SwarmFleet(swarm.engine)) as fleet:
        listings = [listings_of_a_pass() for _ in range(8)]
        assert [each.ended_at > 0 for each in schedules().values()] == [True] * 7
    assert listings[3:] == [1] * 5  # the first passes give the volume its home
    assert not caplog.records


def test_the_keeper_lists_for_itself_unless_the_records_are_older_than_the_snapshot(swarm):
    listings = []
    keeper = Keeper(swarm.engine)
    keeper.update = lambda listing, **_: listings.append(listing)
    volumes = Volumes(keeper)

    def is_shared():
        (action,) = volumes.reconcile(read_snapshot(swarm.engine))
        action.run()
        return listings[-1] is not None

    assert [is_shared(), is_shared()] == [False, True]
    store.save(swarm.engine, VolumeRecord(source="other"))
    assert [is_shared(), is_shared()] == [False, True]


def test_a_node_is_lost_from_the_first_pass_that_sees_it_down_unless_it_is_drained(swarm):
    lost = LostNodes()

    def conditions(now):
        found = lost.reconcile(read_snapshot(swarm.engine)._replace(now=now))
        return [(each.message, each.age_s) for each in found]

    assert conditions(0) == []
    swarm.nodes[1]["Status"]["State"] = "down"
    conditions(10)
    assert conditions(50) == [("the node two is down, and its replicas don't count", 40)]
    swarm.nodes[1]["Spec"]["Availability"] = "drain"
    assert conditions(52) == []
