"""Choosing the node for the job store, and explaining why jobs are pending. No engine."""

from __future__ import annotations

import contextlib
import copy
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from funker import packaged
from funker.backends.errors import ControllerFailed, JobsOnSeveralNodes, NoNodeFits
from funker.backends.swarm.control_plane import compose
from funker.backends.swarm.control_plane.jobs_node import (
    LABEL,
    ROLLBACK_WINDOW_S,
    ClusterState,
    StoreChoice,
    choose,
    diagnose,
    label_node_unattended,
)
from funker.backends.swarm.control_plane.jobs_volumes import JobsVolume
from tests.unit.backends.swarm.fake_swarm import FakeSwarm


def a_node(name: str, state: str = "ready", **labels: str) -> dict[str, Any]:
    return {
        "ID": f"id-{name}",
        "Spec": {"Availability": "active", "Labels": labels},
        "Description": {"Hostname": name},
        "Status": {"State": state},
    }


ONE, TWO, THREE = (a_node(name) for name in ("one", "two", "three"))
NODES = [ONE, TWO, THREE]
EMPTY = {"id-one": None, "id-two": None, "id-three": None}


def a_store(name: str, jobs: int, changed: float = 0.0) -> dict[str, JobsVolume]:
    node = f"id-{name}"
    return {node: JobsVolume(node=node, jobs=jobs, open=jobs, changed=changed)}


def cluster(stores: dict[str, Any], *ran: str, jobs_node: str = "") -> ClusterState:
    past_nodes = [f"id-{name}" for name in ran]
    return ClusterState(
        nodes=NODES,
        stores=stores,
        past_nodes=past_nodes,
        eligible=[TWO, ONE],
        saved_node_id=jobs_node and f"id-{jobs_node}",
        saved_hostname=jobs_node,
    )


def test_a_new_job_store_goes_to_the_first_eligible_node() -> None:
    assert choose(cluster(EMPTY), StoreChoice()) is TWO


def test_the_node_with_jobs_keeps_them_wherever_the_process_ran_last() -> None:
    stores = EMPTY | a_store("three", 5) | a_store("one", 0, changed=9)
    assert choose(cluster(stores, "three", "one"), StoreChoice()) is THREE


def test_the_user_chooses_among_several_nodes_with_jobs() -> None:
    state = cluster(EMPTY | a_store("one", 5, changed=2) | a_store("three", 1, changed=1), "three")
    with pytest.raises(JobsOnSeveralNodes, match=r"one has 5.*three has 1") as several:
        choose(state, StoreChoice())
    assert list(several.value.nodes) == ["one", "three"]
    assert "--jobs-on" in several.value.hint
    assert choose(state, StoreChoice(node="one")) is ONE
    assert choose(state, StoreChoice(latest=True)) is THREE, "there the process ran last"


def test_an_unreachable_node_may_have_the_job_store() -> None:
    reachable_stores = {"id-one": None, "id-two": None}
    assert choose(cluster(reachable_stores, "three"), StoreChoice()) is THREE
    assert choose(cluster(reachable_stores), StoreChoice()) is TWO, (
        "the process has never run on three"
    )
    with pytest.raises(JobsOnSeveralNodes, match="three has an unknown number"):
        choose(cluster(reachable_stores | a_store("one", 1), "three", "one"), StoreChoice())


def test_jobs_of_a_node_that_has_left_are_missing_until_the_user_starts_without_them() -> None:
    for others in ({}, a_store("two", 0), a_store("two", 3)):
        with pytest.raises(ControllerFailed, match="were on four, and aren't there") as lost:
            choose(cluster(EMPTY | others, jobs_node="four"), StoreChoice())
        assert "--new-jobs" in lost.value.hint
    assert choose(cluster(EMPTY, jobs_node="four"), StoreChoice(new=True)) is TWO


def test_the_saved_node_keeps_the_job_store() -> None:
    stores = EMPTY | a_store("one", 1) | a_store("two", 9)
    assert choose(cluster(stores, "two", jobs_node="one"), StoreChoice()) is ONE
    reachable_stores = {"id-two": None}
    assert choose(cluster(reachable_stores, jobs_node="one"), StoreChoice()) is ONE
    rejoined = ClusterState(
        nodes=NODES, stores=stores, saved_node_id="its-id-before", saved_hostname="one"
    )
    assert choose(rejoined, StoreChoice()) is ONE
    with pytest.raises(ControllerFailed, match="aren't there"):
        choose(cluster(EMPTY, jobs_node="one"), StoreChoice())


def test_new_jobs_never_replace_existing_jobs() -> None:
    assert choose(cluster(EMPTY | a_store("two", 0)), StoreChoice(new=True)) is ONE
    with pytest.raises(NoNodeFits, match="three may have jobs already"):
        choose(cluster(EMPTY | a_store("three", 2), jobs_node="three"), StoreChoice(new=True))
    stores = EMPTY | a_store("two", 2) | a_store("one", 0)
    with pytest.raises(NoNodeFits, match="two, one may have jobs already"):
        choose(cluster(stores), StoreChoice(new=True))
    with pytest.raises(NoNodeFits, match="two may have jobs already"):
        choose(cluster(stores), StoreChoice(new=True, node="two"))
    assert choose(cluster(stores), StoreChoice(new=True, node="three")) is THREE


def test_the_chosen_node_must_exist_and_have_jobs() -> None:
    with pytest.raises(NoNodeFits, match="no node four") as unknown:
        choose(cluster(EMPTY), StoreChoice(node="four"))
    assert unknown.value.hint == "It has one, three, two."
    with pytest.raises(NoNodeFits, match="two has no jobs"):
        choose(cluster(EMPTY), StoreChoice(node="two"))


SERVICE = {"Spec": {"Name": "funker_jobs"}}


def a_task(state: str, created: int, problem: str = "", code: int = 0) -> dict[str, Any]:
    at = f"1970-01-01T00:00:{created:02}Z"
    container = {"ExitCode": code}
    status = {"State": state, "Err": problem, "Timestamp": at, "ContainerStatus": container}
    return {"CreatedAt": at, "Status": status, "NodeID": "id-one"}


def test_the_diagnosis_names_the_job_store_s_node_when_it_is_down() -> None:
    jobs_node = a_node("one", "down", **{"funker.jobs": "here"})
    pending = a_task("pending", 2, "no suitable node (scheduling constraints not satisfied)")
    problem = diagnose(SERVICE, [a_task("running", 1), pending], [jobs_node, TWO], now=3)
    assert problem is not None
    assert "jobs wait for one, whose disk has them" in problem.message
    assert "down" in problem.message


def test_an_empty_volume_is_a_problem_while_the_process_tries_again() -> None:
    jobs_node = a_node("one", **{"funker.jobs": "here"})
    tasks = [a_task("failed", 1, "non-zero exit (3)", code=3), a_task("running", 2)]
    problem = diagnose(SERVICE, tasks, [jobs_node], now=3)
    assert problem is not None
    assert "store on one is deleted or empty" in problem.message
    assert diagnose(SERVICE, tasks, [jobs_node], now=60) is None, "its disk was put back"


def test_a_process_that_runs_or_is_about_to_has_no_problem() -> None:
    jobs_node = a_node("one", **{"funker.jobs": "here"})
    paused = {**jobs_node, "Spec": {**jobs_node["Spec"], "Availability": "pause"}}
    assert diagnose(SERVICE, [a_task("running", 1)], [paused], now=3) is None
    for tasks in ([a_task("failed", 1, code=1), a_task("running", 2)], [a_task("starting", 1)], []):
        assert diagnose(SERVICE, tasks, [jobs_node], now=3) is None


@pytest.mark.parametrize(
    ("had_volume", "age_s", "state", "is_labelled"),
    [
        (True, 0, "ready", False),
        (True, 0, "down", True),
        (True, ROLLBACK_WINDOW_S + 1, "ready", True),
        (False, 0, "ready", True),
    ],
)
def test_the_reconciler_labels_no_other_node_while_a_switch_to_postgresql_may_be_rolled_back(
    had_volume, age_s, state, is_labelled
):
    specs = compose.specs_by_component(compose.load([packaged.text("compose.yaml")], {}), "funker")
    with contextlib.closing(FakeSwarm()) as swarm:
        for component in ("router", "reconciler", "jobs"):
            swarm.add(specs[component])
        *_, jobs = swarm.services.values()
        if had_volume:
            jobs["PreviousSpec"] = copy.deepcopy(jobs["Spec"])
        jobs["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["FUNKER_STORE=postgresql://db"]
        jobs["UpdatedAt"] = f"{datetime.now(UTC) - timedelta(seconds=age_s):%FT%T.%fZ}"
        home, other = swarm.nodes
        home["Spec"]["Labels"][LABEL], home["Status"]["State"] = "here", state
        label_node_unattended(swarm.engine)
        assert (LABEL in other["Spec"]["Labels"]) == is_labelled
