"""Neither sleeping nor waking loses a service's data."""

from dataclasses import replace

import pytest

from funker.adoption.record import UNSEEN_START_S, AdoptionRecord
from funker.protocol.upstreams import ProbeResult
from funker.reconciler.adopted.stored_data import RETRY_DELAY_S
from funker.spec import ScalePolicy
from tests.conditions import obstacle_of, problem_of
from tests.unit.reconciler.adopted.test_supervisor import COMPANION, WEB, WORKER, Swarm, scaled_out

NOTES = replace(WEB, has_data=True, has_local_data=True)
OBSTACLE = "its data is on node1, but it could start on node2"
SERVED = AdoptionRecord(served_template="1f3a", served_image="wiki:7")


@pytest.mark.parametrize(
    ("findings", "text"),
    [
        ({"volumes": ("/data",)}, "in-memory volume at /data"),
        ({"files": ("/app/db.sqlite",)}, "would delete /app/db.sqlite"),
        ({"memory_store": "redis-server"}, "redis-server has no volume"),
        ({"error": "no image"}, "can't check its container for data (no image)"),
    ],
)
@pytest.mark.parametrize("adoption", [WEB, COMPANION])
def test_data_or_a_failed_inspection_keeps_a_service_awake_and_is_named(adoption, findings, text):
    swarm = Swarm(web=adoption)
    swarm.findings = findings
    assert swarm.run(RETRY_DELAY_S).writes == []
    assert text in problem_of(swarm.entries["web"])
    assert len(swarm.inspections) == 1
    swarm.findings = {}
    assert swarm.run(100).counts["web"] == (0 if "error" in findings else 1)


@pytest.mark.parametrize(
    "change",
    [
        lambda swarm: swarm.tasks["web"].clear(),
        lambda swarm: swarm.adoptions.update(web=replace(WEB, disposable_paths=("/app",))),
    ],
)
def test_a_refusal_ends_with_its_task_or_with_a_new_list_of_disposable_paths(change):
    swarm = Swarm(web=WEB)
    swarm.findings = {"files": ("/app/db.sqlite",)}
    swarm.run(30).findings = {}
    change(swarm)
    assert swarm.run(30).counts == {"web": 0}


@pytest.mark.parametrize(("paths", "writes"), [((), []), (("/",), [("web", 0)])])
def test_a_pending_inspection_holds_sleep_back_unless_everything_is_disposable(paths, writes):
    swarm = Swarm(web=replace(WEB, disposable_paths=paths))
    swarm.findings = None
    assert swarm.run(100).writes == writes


def test_a_task_whose_container_is_unknown_is_not_taken_to_be_empty():
    swarm = Swarm(web=WEB).run(2)
    swarm.tasks["web"] = [replace(task, container_id="") for task in swarm.tasks["web"]]
    assert swarm.run(60).writes == []


def test_a_request_during_an_inspection_voids_it_even_if_the_idle_time_has_passed_again():
    swarm = Swarm(web=WEB)
    swarm.findings = None
    swarm.run(40).load["web"] = {"last_call_s": 6}
    swarm.findings = {"files": ("/app/db.sqlite",)}
    assert swarm.run(5).writes == []
    assert len(swarm.inspections) == 2


@pytest.mark.parametrize("restarts", [False, True])
def test_files_count_from_the_time_that_the_probe_first_passed_even_after_restarts(restarts):
    swarm = Swarm(web=WEB).run(4)
    (task,) = swarm.tasks["web"]
    swarm.probes[task.id] = ProbeResult(swarm.now + 1, is_ready=True)
    if restarts:
        swarm.restart_reconciler()
    (container,) = swarm.run(30).inspections[0].containers
    assert task.state_since < container.ready_at < task.state_since + 0.5


@pytest.mark.parametrize("cause", ["a new reconciler", "a new router", "no gateway"])
def test_a_start_that_no_probe_has_watched_is_taken_to_be_short(cause):
    swarm = Swarm(web=WEB)
    swarm.is_probe_passing = False
    swarm.router["gateway_age_s"] = 60 if cause == "no gateway" else 1
    (task,) = swarm.run(50).tasks["web"]
    if cause == "a new reconciler":
        swarm.restart_reconciler()
    elif cause == "a new router":
        swarm.router["uptime_s"] = 5
    swarm.router["gateway_age_s"] = 1
    swarm.is_probe_passing = True
    swarm.probes[task.id] = ProbeResult(swarm.now, is_ready=True)
    (container,) = swarm.run(30).inspections[0].containers
    assert container.ready_at == pytest.approx(task.state_since + UNSEEN_START_S, abs=0.1)


def test_what_a_task_writes_while_it_is_inspected_during_its_start_is_no_data():
    swarm = Swarm(web=WEB).run(60)
    swarm.counts["web"] = 1
    (container,) = swarm.run(1).inspections[-1].containers
    assert container.ready_at > swarm.now + 60


def inspected_tasks(swarm):
    return [[container.id[3:] for container in each.containers] for each in swarm.inspections]


def with_three_replicas(adoption):
    """Return a service that has just lost the load for all but one of its three replicas."""
    swarm = Swarm(web=adoption)
    swarm.load["web"], swarm.query_value = {"inflight": 250 * bool(adoption.web)}, 30
    assert swarm.run(20).counts == {"web": 3}
    swarm.load["web"], swarm.query_value = {"inflight": int(bool(adoption.web))}, 1
    return swarm


@pytest.mark.parametrize("adoption", [WEB, WORKER])
@pytest.mark.parametrize(
    ("findings", "replicas", "problem"),
    [
        ({}, 1, ""),
        (None, 3, ""),
        ({"volumes": ("/data",)}, 3, "it keeps 3 replicas: a scale-down would delete its anon"),
        ({"files": ("/app/db",)}, 3, "it keeps 3 replicas: a scale-down would delete /app/db"),
        ({"error": "no image"}, 3, "it keeps 3 replicas: Funker can't check"),
    ],
)
def test_a_scale_down_stops_only_containers_without_data(adoption, findings, replicas, problem):
    swarm = with_three_replicas(adoption)
    swarm.findings = findings
    assert swarm.run(110).counts == {"web": replicas}
    assert inspected_tasks(swarm) == [["t1", "t2"]]
    assert problem in problem_of(swarm.entries["web"])


def test_the_tasks_of_a_scale_down_are_inspected_once_they_are_drained_while_others_serve():
    swarm = scaled_out()
    swarm.load["web"] = {"inflight": 1, "draining": 1, "last_call_s": 0}
    assert swarm.run(120).inspections == []
    swarm.load["web"]["draining"] = 0
    assert (swarm.run(2).counts, inspected_tasks(swarm)) == ({"web": 1}, [["t1", "t2"]])


@pytest.mark.parametrize("cause", ["less load", "no load", "a lower maximum"])
def test_containers_with_data_stay_in_service_whatever_asks_for_fewer_replicas(cause):
    swarm = with_three_replicas(WEB)
    swarm.findings = {"files": ("/app/db",)}
    if cause == "no load":
        swarm.load["web"] = {}
    elif cause == "a lower maximum":
        swarm.adoptions["web"] = replace(WEB, scale=ScalePolicy(min=1, max=1))
    assert (swarm.run(400).counts, swarm.draining_tasks("web")) == ({"web": 3}, [])
    assert len(swarm.inspections) == 1


def test_a_container_with_data_keeps_no_replica_that_has_started_after_it():
    swarm = Swarm(web=WEB)
    swarm.findings = {"files": ("/app/db",)}
    swarm.run(30).load["web"] = {"inflight": 250}
    swarm.findings = {}
    assert swarm.run(20).counts == {"web": 3}
    swarm.load["web"] = {}
    assert (swarm.run(200).counts, inspected_tasks(swarm)) == ({"web": 1}, [["t0"], ["t1", "t2"]])
    assert "it stays awake: sleep would delete /app/db" in problem_of(swarm.entries["web"])


def asleep_on_node1(**others):
    swarm = Swarm(**(others or {"web": NOTES}))
    swarm.run(60).writes.clear()
    assert not any(swarm.counts.values())
    for state in swarm.state.values():
        state["has_slept"] = True
    return swarm


@pytest.mark.parametrize("field", ["unguarded", "wake_obstacle"])
def test_a_service_sleeps_only_while_its_volumes_are_held_and_it_could_wake_with_them(field):
    swarm = Swarm(web=NOTES)
    swarm.state["web"][field] = "the reason"
    assert swarm.run(60).writes == []
    assert "it stays awake: the reason" in problem_of(swarm.entries["web"])
    assert not swarm.entries["web"]["upstream"]["settings"]["is_blocked"]
    swarm.state["web"][field] = ""
    assert swarm.run(60).counts == {"web": 0}


def test_a_service_sleeps_only_once_its_record_is_stored():
    swarm = Swarm(web=NOTES)
    swarm.can_store = False
    assert swarm.run(60).writes == []
    assert "no quorum" in problem_of(swarm.entries["web"])
    swarm.can_store = True
    assert swarm.run(10).counts == {"web": 0}


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    "reason",
    [
        lambda swarm: swarm.load.update(web={"queued": 1}),
        lambda swarm: swarm.state["web"].update(count_to_restore=1),
        lambda swarm: swarm.adoptions.update(web=replace(NOTES, scale=ScalePolicy(min=1))),
        lambda swarm: swarm.router.update(provided={}),
        lambda swarm: setattr(swarm, "template", "second"),
    ],
    ids=["a request", "no labels", "a minimum", "no routes", "a new version"],
)
def test_nothing_wakes_a_service_while_another_node_could_get_it(reason, restarts):
    swarm = asleep_on_node1()
    swarm.state["web"]["wake_obstacle"] = OBSTACLE
    reason(swarm)
    if restarts:
        swarm.restart_reconciler()
    assert swarm.run(60).writes == []
    assert OBSTACLE in obstacle_of(swarm.entries["web"])
    assert swarm.entries["web"]["upstream"]["settings"]["is_blocked"]
    assert not swarm.planner.adopted.is_urgent
    swarm.state["web"]["wake_obstacle"] = ""
    assert swarm.run(3).writes == [("web", 1)]


def test_a_service_whose_companion_could_start_without_its_data_stays_asleep_too():
    db = replace(COMPANION, has_local_data=True)
    swarm = asleep_on_node1(web=replace(WEB, companions=("db",)), db=db)
    swarm.state["db"]["wake_obstacle"] = OBSTACLE
    swarm.load["web"] = {"queued": 1}
    assert swarm.run(400).writes == []
    assert "it needs db" in obstacle_of(swarm.entries["web"])


@pytest.mark.parametrize(
    ("wrong_nodes", "lands_on", "is_pinned", "count"),
    [
        ({"node2"}, "node2", False, 0),
        ({"node2"}, "node1", False, 1),
        ({"node2"}, "node2", True, 1),
        (set(), "node2", False, 1),
    ],
)
def test_a_deploy_that_starts_it_on_another_node_is_undone_unless_its_owner_meant_that(
    wrong_nodes, lands_on, is_pinned, count
):
    swarm = asleep_on_node1()
    swarm.adoptions["web"] = replace(NOTES, scale=ScalePolicy(min=1), is_pinned=is_pinned)
    swarm.fields["web"]["pinned"] = is_pinned
    swarm.state["web"] |= {"wake_obstacle": OBSTACLE, "wrong_nodes": wrong_nodes}
    swarm.counts["web"] = 1
    swarm.node = lands_on
    assert swarm.run(1).draining_tasks("web") == ([] if count else ["t1"])
    assert swarm.entries["web"]["upstream"]["settings"]["is_blocked"] == (not count)
    assert swarm.run(30).counts == {"web": count}


@pytest.mark.parametrize(
    ("is_unreachable", "router", "writes"),
    [
        (True, {}, [("web", 0), ("web", 1)] * 3),
        (True, {"provided": {"web": 5}}, []),
        (False, {}, []),
    ],
)
def test_a_task_that_only_the_gateway_would_use_is_replaced_if_it_has_no_network(
    is_unreachable, router, writes
):
    swarm = Swarm(web=WEB).run(30)
    swarm.probes = {f"t{number}": ProbeResult(problem="it fails") for number in range(1, 9)}
    swarm.router |= {"unreachable_tasks": [*swarm.probes] if is_unreachable else []}
    swarm.load["web"] = {"queued": 1}
    swarm.run(2).writes.clear()
    swarm.router |= router
    assert swarm.run(25).writes == []
    assert swarm.run(300).writes == writes


@pytest.mark.parametrize(
    ("adoption", "is_watched", "advises_restart"),
    [(WEB, False, True), (WEB, True, False), (COMPANION, False, False)],
)
def test_a_restart_is_advised_only_if_a_probe_missed_the_start(
    adoption, is_watched, advises_restart
):
    swarm = Swarm(web=adoption)
    swarm.findings = {"files": ("/app/cache",)}
    swarm.router["gateway_age_s"] = 1 if is_watched else 100
    swarm.is_probe_passing = False
    swarm.run(5).is_probe_passing = True
    assert ("update --force" in problem_of(swarm.run(30).entries["web"])) == advises_restart
