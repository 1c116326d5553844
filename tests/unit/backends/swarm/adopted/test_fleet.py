"""What the fleet of adopted services reads from the engine, and what it writes."""

import contextlib
import itertools

import pytest

from funker.adoption.record import AdoptionRecord
from funker.backends.errors import BackendError, Removed
from funker.backends.swarm.adopted.fleet import FAST_POLL_INTERVAL_S, AdoptedFleet
from funker.backends.swarm.services.adoption_records import ADOPTIONS
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes.keeper import UNCHECKED, Keeper
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

LABELS = {"funker.scale.cpu": "0.5"}
RECORD = AdoptionRecord(served_template="first")
VOLUME = {"Type": "volume", "Source": "data", "Target": "/data"}


def spec(labels=LABELS, replicas=1, **container):
    template = {"ContainerSpec": {"Image": "sha256:1", **container}}
    mode = {"Replicated": {"Replicas": replicas}}
    return {"Name": "web", "Labels": labels, "TaskTemplate": template, "Mode": mode}


@pytest.fixture
def swarm():
    with contextlib.closing(FakeSwarm()) as swarm:
        swarm.add(spec())
        yield swarm


@pytest.fixture
def service(swarm):
    return swarm.services["service-1"]


@pytest.fixture
def fleet(swarm):
    events = itertools.count().__next__
    with contextlib.closing(
        AdoptedFleet(swarm.engine, events, keeper=Keeper(swarm.engine))
    ) as fleet:
        fleet.observe()
        yield fleet


@pytest.mark.parametrize(("replicas", "is_kept"), [(0, True), (1, False)])
def test_a_service_without_its_labels_keeps_its_record_only_while_it_is_stopped(
    swarm, service, fleet, replicas, is_kept
):
    fleet.act("web", RECORD)
    assert fleet.observe().services[0].adopted.record == RECORD
    service["Spec"] = spec({}, replicas)
    with contextlib.closing(AdoptedFleet(swarm.engine, int, keeper=Keeper(swarm.engine))) as later:
        assert not later.observe().services
        with pytest.raises(Removed):
            later.act("web", RECORD)
    assert bool(ADOPTIONS.all(SwarmStore(swarm.engine))) == is_kept


def test_a_new_count_is_written_and_then_observed(fleet):
    fleet.scale("web", 2)
    (function,) = fleet.observe().services
    assert (function.wanted, function.running) == (2, 2)


@pytest.mark.parametrize(
    "change", [{"Spec": spec(Env=["A=1"])}, {"UpdateStatus": {"State": "updating"}}]
)
def test_no_count_is_written_after_a_change_that_was_not_observed(service, fleet, change):
    service |= change | {"Version": {"Index": 2}}
    fleet.scale("web", 2)
    assert desired_replicas(service["Spec"]) == 1


def test_a_service_does_not_wake_before_its_volumes_are_checked(service, fleet):
    service["Spec"] = spec(replicas=0, Mounts=[VOLUME])
    assert fleet.observe().services[0].adopted.unguarded == UNCHECKED.message
    with pytest.raises(BackendError, match="haven't been checked"):
        fleet.scale("web", 1)
    assert desired_replicas(service["Spec"]) == 0


def test_a_service_reports_why_its_volume_cannot_be_checked(fleet, monkeypatch):
    monkeypatch.setattr(Keeper, "wake_problem", lambda _, spec: f"no holder for {spec['Name']}")
    assert fleet.observe().services[0].adopted.wake_obstacle == "no holder for web"


def test_the_tasks_of_a_changed_service_are_polled_within_the_fast_interval(service, fleet):
    service["Spec"] = spec(replicas=2)
    assert 0 < fleet.observe().valid_for_s <= FAST_POLL_INTERVAL_S
