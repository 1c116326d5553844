"""The planner's decisions for adopted services, against a model of the swarm's tasks."""

import dataclasses
import itertools
import json

import pytest

from funker.adoption.labels import Metric
from funker.adoption.record import AdoptionRecord
from funker.adoption.settings import Adoption, WebSettings
from funker.backends.models import (
    AdoptedService,
    AdoptedTask,
    DeployedFunction,
    Inspection,
    InspectionRequest,
    Rollback,
)
from funker.protocol.upstreams import CLEARED, ProbeResult, Verdict
from funker.reconciler.adopted.drain import DEFAULT_DRAIN_TIMEOUT_S, tasks_to_stop
from funker.reconciler.adopted.prometheus import MAX_AGE_S, Reading
from funker.reconciler.adopted.supervisor import COMPANION_TIMEOUT_S
from funker.reconciler.commands import ActOnAdopted, LogMessage, SetReplicas
from funker.reconciler.planner import Planner
from funker.spec import ScalePolicy
from funker.spec.function import FunctionSettings
from tests.conditions import problem_of
from tests.unit.adoption.policy_cases import each_policy

SCALES_TO_ZERO = ScalePolicy(min=0, idle=5)
WEB = Adoption(
    kind="web",
    scale=SCALES_TO_ZERO,
    web=WebSettings(port=80, networks=("proxy",), routes={"routers": {}}),
)
COMPANION = Adoption(kind="companion", scale=ScalePolicy(min=0, max=1, idle=2), has_data=True)
WORKER = Adoption(kind="worker", scale=SCALES_TO_ZERO, metric=Metric("jobs", 10))


class Swarm:
    """Each second, a task starts or stops by one step, and the planner makes one pass."""

    def __init__(self, **adoptions):
        self.now = 1000.0
        self.planner = Planner()
        self.adoptions = adoptions
        self.counts = dict.fromkeys(adoptions, 1)
        self.tasks = {name: [] for name in adoptions}
        #: Fields of each service's `AdoptedService`, and of its status at the router.
        self.state = {name: {} for name in adoptions}
        self.load = {name: {} for name in adoptions}
        self.template = "first"
        self.router = {"epoch": "one", "uptime_s": 600, "provided": dict.fromkeys(adoptions, 1)}
        self.router["gateway_age_s"] = 1
        self.router["verdicts"] = dict.fromkeys(adoptions, Verdict(CLEARED))
        #: Other fields of each service's `DeployedFunction`.
        self.fields = {name: {} for name in adoptions}
        #: The node of new tasks.
        self.node = "node1"
        #: The fields of each inspection's result. With None, inspections stay pending.
        self.findings = {}
        self.inspections = []
        self.rollbacks = []
        self.can_store = True
        #: The results of probes that don't simply pass, by task ID.
        self.probes = {}
        self.stuck = set()
        self.is_probe_passing = True
        self.query_value = None
        self.writes = []
        self.entries = {}
        self._ids = itertools.count()

    def run(self, seconds):
        for _ in range(int(seconds)):
            self.now += 1
            for name in self.adoptions:
                self._advance_tasks(name)
            if self.query_value is not None:
                self.planner.adopted.readings = {"jobs": Reading(self.query_value, at=self.now)}
            self.planner.observe([], self.now)
            commands = self.planner.observe_adopted(
                [*map(self._observed, self.adoptions)], self.now
            )
            self.entries |= json.loads(self.planner.snapshot(self.now, self.now))["functions"]
            functions = {name: self._status(name) for name in self.adoptions}
            status = {**self.router, "functions": functions, "probes": self._probes()}
            commands += self.planner.on_status(status, self.now, self.now)
            for command in commands:
                assert isinstance(command, SetReplicas | LogMessage | ActOnAdopted)
                if isinstance(command, SetReplicas):
                    self.counts[command.name] = command.replicas
                    self.writes.append((command.name, command.replicas))
                    self.planner.on_scaled(command.name, command.replicas, self.now)
                elif isinstance(command, ActOnAdopted):
                    self._act(command.name, command.action)
        return self

    def restart_reconciler(self):
        self.planner = Planner()
        return self

    def _act(self, name, action):
        match action:
            case AdoptionRecord() if self.can_store:
                self.state[name]["record"] = action
            case AdoptionRecord():
                self.planner.adopted.on_action_failed(name, "no quorum", self.now)
            case InspectionRequest():
                self.inspections.append(action)
                is_done = self.findings is not None
                result = Inspection(request=action, **self.findings) if is_done else None
                self.state[name]["inspection"] = result
            case Rollback():
                self.rollbacks.append(name)

    def _probes(self):
        return {
            task.id: self.probes.get(task.id, ProbeResult(task.state_since + 0.5, is_ready=True))
            for tasks in self.tasks.values()
            for task in tasks
            if task.state == "running" and self.is_probe_passing
        }

    def draining_tasks(self, name):
        return [
            task["id"] for task in self.entries[name]["upstream"]["tasks"] if task["is_leaving"]
        ]

    def _advance_tasks(self, name):
        tasks = [task for task in self.tasks[name] if task.is_wanted or name in self.stuck]
        surplus = tasks_to_stop(tasks, self.counts[name])
        started = {} if name in self.stuck else {"state": "running", "state_since": self.now}
        tasks = [
            dataclasses.replace(
                task,
                is_wanted=task.is_wanted and task.id not in surplus,
                **(started if task.state == "starting" else {}),
            )
            for task in tasks
        ]
        for slot in range(sum(task.is_wanted for task in tasks), self.counts[name]):
            id = f"t{next(self._ids)}"
            fields = {"node": self.node, "node_id": self.node, "container_id": f"of {id}"}
            fields |= {"address": "10.0.1.9", "state": "starting", "state_since": self.now}
            tasks.append(AdoptedTask(id=id, name=id, slot=slot + 1, **fields))
        self.tasks[name] = tasks

    def _running(self, name):
        return sum(task.is_wanted and task.state == "running" for task in self.tasks[name])

    def _observed(self, name):
        adoption = self.adoptions[name]
        return DeployedFunction(
            spec=FunctionSettings(name=name, scale=adoption.scale, isolation="none"),
            wanted=self.counts[name],
            running=self._running(name),
            template=self.template,
            cores=4,
            **self.fields[name],
            adopted=AdoptedService(
                settings=adoption, tasks=tuple(self.tasks[name]), **self.state[name]
            ),
        )

    def _status(self, name):
        is_joined = self.adoptions[name].web and self.is_probe_passing
        return {"free": self._running(name) if is_joined else 0, "visits": True, **self.load[name]}


def test_an_idle_service_drains_sleeps_and_wakes_for_a_request():
    swarm = Swarm(web=WEB)
    while not swarm.run(1).writes:
        pass
    assert (swarm.writes, swarm.draining_tasks("web")) == ([("web", 0)], ["t0"])
    swarm.run(30).load["web"] = {"queued": 1}
    assert swarm.run(1).counts == {"web": 1}


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("is_hidden", "selectors", "is_voided"),
    [
        (True, {"zone": "lan"}, True),
        (False, {"zone": "lan"}, False),
        (True, {"com.docker.stack.image": "a"}, False),
    ],
)
def test_new_labels_void_a_verdict_if_traefik_may_select_by_them(
    is_hidden, selectors, is_voided, restarts
):
    swarm = Swarm(web=WEB).run(60)
    swarm.state["web"] |= {"has_hidden_selection": is_hidden, "has_slept": True}
    swarm.adoptions["web"] = dataclasses.replace(
        WEB, web=dataclasses.replace(WEB.web, selectors=selectors)
    )
    if restarts:
        swarm.restart_reconciler()
    verdict = swarm.run(15).entries["web"]["upstream"]["settings"]["verdict"]
    assert (verdict, swarm.counts["web"]) == (("", 1) if is_voided else (CLEARED, 0))
    assert swarm.run(30).counts == {"web": 0}


def test_a_service_whose_routes_traefik_lacks_stays_awake_and_says_why():
    swarm = Swarm(web=WEB)
    swarm.router["provided"] = {}
    assert swarm.run(100).writes == []
    assert "Traefik hasn't loaded" in problem_of(swarm.entries["web"])
    assert [each["kind"] for each in swarm.entries["web"]["conditions"]] == ["advisory"]


def with_policies(labels):
    return Swarm(web=dataclasses.replace(WEB, web=dataclasses.replace(WEB.web, http_labels=labels)))


@each_policy
@pytest.mark.parametrize(
    ("has_routes", "is_probe_passing"), [(True, True), (False, True), (False, False)]
)
def test_a_policy_that_is_not_in_force_is_reported(
    labels, fails_closed, has_routes, is_probe_passing
):
    swarm = with_policies(labels)
    swarm.is_probe_passing = is_probe_passing
    if not has_routes:
        swarm.router["provided"] = {}
    problem = problem_of(swarm.run(100).entries["web"])
    assert (f"may be bypassing {' and '.join(labels)} now" in problem) != has_routes


@each_policy
def test_a_policy_either_prevents_the_failover_or_is_reported_during_it(labels, fails_closed):
    swarm = with_policies(labels)
    swarm.router["provided"] = {"web": 30}
    entry = swarm.run(30).entries["web"]
    assert entry["upstream"]["settings"]["needs_gateway"] == fails_closed
    assert ("now: Traefik doesn't reach the gateway" in problem_of(entry)) != fails_closed
    swarm.router["provided"] = {"web": 1}
    assert problem_of(swarm.run(3).entries["web"]) == ""


def test_the_report_of_a_bypass_does_not_hide_its_cause():
    swarm = with_policies({"funker.http.rate-limit": "100/m"})
    swarm.is_probe_passing = False
    swarm.router["provided"] = {}
    swarm.load["web"] = {"unready": "/up returns status 404"}
    problem = problem_of(swarm.run(100).entries["web"])
    assert problem.startswith("requests may be bypassing")
    assert problem.endswith("/up returns status 404")


def test_traefik_gets_no_routes_to_a_service_that_fails_its_probe():
    swarm = Swarm(web=WEB)
    swarm.is_probe_passing = False
    swarm.load["web"] = {"unready": "/up returns status 404"}
    assert swarm.run(100).writes == []
    assert swarm.entries["web"]["upstream"]["settings"]["routes"] == {}
    assert "/up returns status 404" in problem_of(swarm.entries["web"])


@pytest.mark.parametrize(("uptime_s", "replicas"), [(5, 0), (600, 1)])
def test_a_sleeping_service_wakes_if_its_routes_are_gone_but_not_for_a_new_router(
    uptime_s, replicas
):
    swarm = Swarm(web=WEB).run(60)
    swarm.router |= {"uptime_s": uptime_s, "provided": {}}
    assert swarm.run(10).counts == {"web": replicas}


def test_a_service_stays_awake_while_traefik_may_send_straight_to_its_tasks():
    swarm = Swarm(web=WEB).run(3)
    swarm.router["provided"] = {"web": 5}
    assert swarm.run(50).writes == []
    swarm.router["provided"] = {"web": 1}
    assert swarm.run(4).writes == [], "the idle time begins again"
    assert swarm.run(4).counts == {"web": 0}


def scaled_out():
    swarm = Swarm(web=dataclasses.replace(WEB, scale=ScalePolicy(headroom=0))).run(3)
    swarm.load["web"] = {"inflight": 300}
    assert swarm.run(5).counts == {"web": 3}
    return swarm


def test_a_scale_down_waits_for_the_requests_of_the_tasks_that_it_stops():
    swarm = scaled_out()
    swarm.load["web"] = {"inflight": 1, "draining": 1}
    assert (swarm.run(120).counts, swarm.draining_tasks("web")) == ({"web": 3}, ["t1", "t2"])
    swarm.load["web"] = {"inflight": 1}
    assert swarm.run(2).counts == {"web": 1}, "one pass requests the inspection, and one reads it"


def test_a_drain_ends_at_its_timeout():
    swarm = scaled_out()
    swarm.load["web"] = {"inflight": 1, "draining": 1}
    assert swarm.run(70 + DEFAULT_DRAIN_TIMEOUT_S).counts == {"web": 1}


def test_draining_tasks_return_to_service_with_the_load():
    swarm = scaled_out()
    swarm.load["web"] = {"inflight": 1, "draining": 1}
    swarm.run(120).load["web"] = {"inflight": 300}
    assert (swarm.run(2).counts, swarm.draining_tasks("web")) == ({"web": 3}, [])


def test_nothing_is_written_while_an_update_is_paused():
    swarm = Swarm(web=WEB).run(3)
    swarm.state["web"] = {"is_paused": True}
    swarm.run(60).load["web"] = {"inflight": 300}
    assert swarm.run(10).writes == []
    swarm.state["web"] = {}
    assert swarm.run(1).counts["web"] > 1


@pytest.mark.parametrize(("template", "replicas"), [("first", 0), ("second", 1)])
def test_only_a_changed_deploy_leaves_a_sleeping_service_awake(template, replicas):
    swarm = Swarm(web=WEB).run(60)
    swarm.counts["web"] = 1
    swarm.template = template
    assert swarm.run(4).counts == {"web": replicas}


def test_an_unchanged_deploy_takes_no_replicas_from_a_busy_service():
    swarm = scaled_out()
    swarm.counts["web"] = 1
    assert swarm.run(1).counts == {"web": 3}


def with_companions():
    web = dataclasses.replace(WEB, companions=("api",))
    api = dataclasses.replace(COMPANION, companions=("db",))
    swarm = Swarm(db=COMPANION, api=api, web=web).run(60)
    assert swarm.writes == [("web", 0), ("api", 0), ("db", 0)]
    swarm.writes.clear()
    return swarm


def test_companions_wake_first_even_if_the_request_is_cancelled():
    swarm = with_companions()
    swarm.load["web"] = {"queued": 1}
    swarm.run(1).load["web"] = {}
    assert swarm.run(6).writes == [("db", 1), ("api", 1), ("web", 1)]


def test_a_companion_that_never_runs_is_reported_and_then_no_longer_awaited():
    swarm = with_companions()
    swarm.stuck.add("api")
    swarm.load["web"] = {"queued": 1}
    assert swarm.run(60).counts["web"] == 0
    assert "waits for api" in problem_of(swarm.entries["web"])
    assert swarm.run(COMPANION_TIMEOUT_S).counts["web"] == 1


def test_a_companion_sleeps_after_the_last_service_that_needs_it():
    web = dataclasses.replace(WEB, companions=("db",))
    swarm = Swarm(db=COMPANION, first=web, second=web)
    swarm.load["second"] = {"inflight": 1}
    assert swarm.run(60).counts == {"db": 1, "first": 0, "second": 1}
    swarm.load["second"] = {}
    assert swarm.run(30).counts == {"db": 0, "first": 0, "second": 0}


def test_a_service_with_data_wakes_only_after_its_last_task_has_exited():
    swarm = Swarm(web=dataclasses.replace(WEB, has_data=True)).run(3)
    swarm.stuck.add("web")
    swarm.run(30).load["web"] = {"queued": 1}
    assert swarm.run(30).counts == {"web": 0}
    swarm.stuck.clear()
    assert swarm.run(1).counts == {"web": 1}


def test_a_service_that_may_no_longer_sleep_is_woken_once():
    swarm = Swarm(web=WEB).run(60)
    swarm.adoptions["web"] = dataclasses.replace(WEB, scale=None)
    swarm.state["web"] = {"count_to_restore": 1}
    assert swarm.run(1).counts == {"web": 1}
    swarm.state["web"] = {}
    swarm.counts["web"] = 3
    assert swarm.run(100).counts == {"web": 3}


@pytest.mark.parametrize(("value", "replicas"), [(0, 0), (1e-9, 1), (40, 4), (41, 5), (1e308, 20)])
def test_a_query_sets_the_replica_count(value, replicas):
    swarm = Swarm(worker=WORKER)
    swarm.query_value = 0
    swarm.run(60).query_value = value
    assert swarm.run(10).counts == {"worker": replicas}
    swarm.query_value = 0
    assert swarm.run(10).counts == {"worker": 0}


@pytest.mark.parametrize(
    "readings", [{}, {"jobs": Reading(problem="no series")}, {"jobs": Reading(0, at=-MAX_AGE_S)}]
)
def test_a_missing_or_stale_value_never_scales_down(readings):
    swarm = Swarm(worker=WORKER)
    swarm.query_value = 40
    swarm.run(10).query_value = None
    swarm.planner.adopted.readings = readings
    assert swarm.run(300).counts == {"worker": 4}
    assert "its query has no complete value" in problem_of(swarm.entries["worker"])


@pytest.mark.parametrize(
    ("tasks", "replicas", "stopped"),
    [
        ("a a a", 1, {2, 3}),
        ("a a b", 2, {2}),
        ("a b a b", 3, {4}),
        ("a? a a", 2, {1}),
        ("? a", 1, {1}),
        ("a b", 0, {1, 2}),
    ],
)
def test_the_swarm_stops_unscheduled_and_starting_tasks_and_balances_nodes(
    tasks, replicas, stopped
):
    """Each word is a slot's node. `?` marks a task that isn't running."""
    tasks = [
        AdoptedTask(
            id=str(slot),
            name="",
            slot=slot,
            node=word.strip("?"),
            state="pending" if "?" in word else "running",
        )
        for slot, word in enumerate(tasks.split(), 1)
    ]
    assert tasks_to_stop(tasks, replicas) == set(map(str, stopped))
