"""What happens to a service whose labels no longer let it sleep."""

from dataclasses import replace

import pytest

from funker.adoption.settings import read_adoptions
from funker.backends.swarm.adopted.leaving import (
    START_TIMEOUT_S,
    TRAEFIK_DISCOVERY_S,
    LeavingServices,
)
from funker.backends.swarm.adopted.reader import SwarmLayout, adopted_function, describe
from funker.backends.swarm.services.ownership import Ownership
from funker.backends.swarm.services.service_reader import is_locked
from funker.protocol.conditions import causes
from funker.protocol.upstreams import PROVIDER_TIMEOUT_S

LAYOUT = SwarmLayout([], {"n": {"Name": "proxy", "Driver": "overlay"}})
ROUTER = {
    "traefik.http.routers.web.rule": "Host(`a.example.com`)",
    "traefik.http.services.web.loadbalancer.server.port": "80",
}
ENABLED = {**ROUTER, "funker.enable": "true"}
SLEEPS = {**ENABLED, "funker.scale.min": "0"}
RUNNING = {
    "ID": "t1",
    "Slot": 1,
    "Spec": {},
    "DesiredState": "running",
    "Status": {"State": "running", "Timestamp": "2026-01-01T00:00:00Z"},
}


def spec(labels, replicas):
    template = {"ContainerSpec": {}, "Networks": [{"Target": "n"}]}
    mode = {"Replicated": {"Replicas": replicas}}
    return {"Name": "web", "Labels": labels, "TaskTemplate": template, "Mode": mode}


def service_of(spec):
    times = dict.fromkeys(("CreatedAt", "UpdatedAt"), "2026-01-01T00:00:00Z")
    return {"ID": "id", "Version": {"Index": 1}, "Spec": spec, **times}


def observe(leaving, now, labels, replicas, *, owner=1, previous=None, tasks=(), **options):
    """Return the service as the reconciler sees it, or None if it doesn't."""
    service = service_of(spec(labels, replicas)) | ({"PreviousSpec": previous} if previous else {})
    layout = replace(LAYOUT, ownerships={"id": Ownership(replicas=owner)})
    options = {"unrestored": ["web"] * (replicas != owner), "hands_back_all": False, **options}
    descriptions = leaving.update({"web": service}, [describe(service, layout)], now, **options)
    adoption = read_adoptions(descriptions, {"proxy"}).get("web")
    return adoption and leaving.apply(adopted_function(service, adoption, tasks, layout), now)


@pytest.mark.parametrize("labels", [ROUTER, ENABLED, {**SLEEPS, "funker.scale.idle": "typo"}])
@pytest.mark.parametrize("was_observed", [True, False])
@pytest.mark.parametrize(("owner", "count"), [(3, 3), (None, 1), (0, None)])
def test_a_sleeping_service_gets_its_owner_s_count_if_its_labels_no_longer_allow_sleep(
    labels, was_observed, owner, count
):
    leaving = LeavingServices()
    if was_observed:
        assert observe(leaving, 0, SLEEPS, 0, owner=owner).adopted.count_to_restore is None
    function = observe(leaving, 1, labels, 0, owner=owner, previous=spec(SLEEPS, 0))
    assert (function and function.adopted.count_to_restore) == count


@pytest.mark.parametrize("hands_back_all", [False, True])
def test_a_pinned_service_keeps_its_count(hands_back_all):
    labels = {**SLEEPS, "funker.scale.pinned": "true"}
    function = observe(LeavingServices(), 0, labels, 0, hands_back_all=hands_back_all)
    assert function.adopted.count_to_restore is None


def test_without_its_minimum_a_service_wakes_once_and_keeps_its_routes_through_the_gateway():
    leaving = LeavingServices()
    observe(leaving, 0, SLEEPS, 0)
    assert observe(leaving, 1, ENABLED, 0).adopted.count_to_restore == 1
    for now in (2, 2 + TRAEFIK_DISCOVERY_S, 3600):
        function = observe(leaving, now, ENABLED, 1, tasks=[RUNNING])
        assert (function.spec.scale, function.adopted.count_to_restore) == (None, None)
        assert function.adopted.settings.web.routes
        assert not function.adopted.is_withdrawn


def test_the_routes_stay_until_traefik_knows_the_task_and_are_served_until_it_drops_them():
    leaving = LeavingServices()
    observe(leaving, 0, SLEEPS, 0)
    observe(leaving, 1, ROUTER, 0)

    def at(now):
        return observe(leaving, now, ROUTER, 1, tasks=[RUNNING])

    assert not at(2).adopted.is_withdrawn
    assert at(2 + TRAEFIK_DISCOVERY_S).adopted.is_withdrawn
    assert at(1 + TRAEFIK_DISCOVERY_S + PROVIDER_TIMEOUT_S).adopted.settings.web is not None
    assert at(2 + TRAEFIK_DISCOVERY_S + PROVIDER_TIMEOUT_S) is None


def test_the_routes_of_a_service_that_does_not_start_are_withdrawn_too():
    leaving = LeavingServices()
    observe(leaving, 0, SLEEPS, 1)
    assert not observe(leaving, 1, ROUTER, 1).adopted.is_withdrawn
    assert observe(leaving, 1 + START_TIMEOUT_S, ROUTER, 1).adopted.is_withdrawn


def test_handing_back_all_services_lasts_until_it_is_undone():
    leaving = LeavingServices()
    assert observe(leaving, 0, SLEEPS, 0, hands_back_all=True).adopted.count_to_restore == 1
    for now in (1, 100, 1000):
        function = observe(leaving, now, SLEEPS, 1, tasks=[RUNNING], hands_back_all=True)
    assert (function.adopted.is_withdrawn, function.spec.scale) == (True, None)
    function = observe(leaving, 1001, SLEEPS, 1, tasks=[RUNNING])
    assert (function.adopted.is_withdrawn, function.spec.scale.min) == (False, 0)


@pytest.mark.parametrize(
    ("state", "replicas", "expected"),
    [
        ("updating", 1, True),
        ("paused", 1, True),
        ("rollback_started", 1, True),
        ("rollback_paused", 1, True),
        ("paused", 0, False),
        ("completed", 1, False),
        ("rollback_completed", 1, False),
    ],
)
def test_an_unfinished_update_locks_the_replica_count(state, replicas, expected):
    assert is_locked({"Spec": spec({}, replicas), "UpdateStatus": {"State": state}}) == expected


@pytest.mark.parametrize(
    ("desired", "state", "problem"),
    [
        ("shutdown", "failed", "1 replica has ended, and the restart policy starts none: exit 1"),
        ("remove", "running", ""),
    ],
)
def test_a_service_whose_tasks_are_no_longer_restarted_is_failing(desired, state, problem):
    created = "2026-01-01T00:00:00Z"
    status = {"State": state, "Err": "exit 1", "Timestamp": created}
    tasks = [RUNNING | {"CreatedAt": created, "DesiredState": desired, "Status": status}]
    function = observe(LeavingServices(), 0, SLEEPS, 1, tasks=tasks)
    assert function.conditions == causes("exiting", problem)
