"""Scaling by CPU through the planner, against a model of tasks that are limited to one core."""

import dataclasses
import itertools
import random
from collections import Counter

import pytest

from funker.adoption.settings import Adoption
from funker.backends.models import Measurement, ReplicaReading
from funker.protocol.anchors.usage import Sample
from funker.protocol.conditions import causes
from funker.protocol.status import FunctionStatus
from funker.spec import ScalePolicy
from funker.telemetry.function_conditions import diagnose_functions
from tests.unit.reconciler.adopted.test_supervisor import COMPANION, WEB, WORKER, Swarm

BY_CPU = Adoption(scale=ScalePolicy(cpu="50%"))
SLEEPS = ScalePolicy(min=0, idle=30, cpu="50%")


class MeasuredSwarm(Swarm):
    """The tasks of `app` share `cores` evenly. Those in even slots are on node2."""

    def __init__(self, adoption=BY_CPU, *, start_burn_s=0, **others):
        super().__init__(app=adoption, **others)
        self.start_burn_s = start_burn_s
        self.cpu_s = Counter()
        self.silent_nodes = set()
        self.silent_slots = set()
        self.version = 0
        self.is_meter_running = True
        #: The number of tasks for which the nodes have room.
        self.room = 100

    def use(self, cores, seconds):
        for _ in range(seconds // 5):
            tasks = [task for task in self.tasks["app"] if task.is_running][: self.room]
            readings = [self._reading(task, cores / len(tasks)) for task in tasks]
            if self.is_meter_running:
                self.planner.measurement = Measurement(self.now, {"app": readings} if tasks else {})
            self.run(5)
        return self

    def _reading(self, task, cores):
        age_s = self.now - task.state_since
        self.cpu_s[task.id] += 5 * (1 if age_s < self.start_burn_s else min(1, cores))
        node = "node1" if task.slot % 2 else "node2"
        reading = ReplicaReading(task.id, node, age_s, None, slot=f"{task.slot}/{self.version}")
        if node in self.silent_nodes or task.slot in self.silent_slots:
            return reading._replace(problem="its anchor doesn't respond")
        return reading._replace(sample=Sample(self.now, self.cpu_s[task.id], 1000))

    @property
    def steps(self):
        return [count for name, count in self.writes if name == "app"]

    @property
    def status(self):
        return FunctionStatus.from_json({**self.entries["app"], "calls": 0})

    @property
    def conditions(self):
        return [each.message for each in diagnose_functions({"app": self.status})["app"]]


@pytest.mark.parametrize(("burn_s", "steps"), [(60, []), (120, [2, 1])])
def test_starts_that_use_a_core_do_not_scale_an_idle_service_beyond_two(burn_s, steps):
    assert MeasuredSwarm(start_burn_s=burn_s).use(0, 900).steps == steps


@pytest.mark.parametrize("mean", [1.5, 1.75])
def test_a_noisy_hour_causes_at_most_three_changes(mean):
    noise = random.Random(1)
    swarm = MeasuredSwarm().use(mean, 300)
    swarm.writes.clear()
    for _ in range(720):
        swarm.use(mean * noise.uniform(0.7, 1.3), 5)
    assert len(swarm.steps) <= 3
    assert swarm.counts["app"] in (3, 4, 5)


def test_it_follows_a_load_up_and_after_five_minutes_down():
    swarm = MeasuredSwarm().use(0, 100).use(3, 300)
    assert swarm.steps == [2, 4, 6]
    assert swarm.use(3, 100).status.usage == {"cores": 3, "memory": 6000, "unmeasured": {}}
    assert swarm.status.scaling["reason"] == "it uses 3.00 cores, and its target is 0.5 per replica"
    assert "it needed 6 in the last five" in swarm.use(0, 100).status.scaling["reason"]
    assert swarm.use(0, 190).counts == {"app": 6}
    assert swarm.use(0, 60).counts == {"app": 1}


@pytest.mark.parametrize(("cores", "count"), [(0.54, 1), (0.56, 2)])
def test_a_tenth_above_the_target_is_tolerated(cores, count):
    assert MeasuredSwarm().use(cores, 200).counts == {"app": count}


def test_it_at_most_doubles_or_grows_by_four_in_each_window():
    swarm = MeasuredSwarm(Adoption(scale=ScalePolicy(cpu="0.01", max=12)))
    counts = [swarm.use(100, 5).counts["app"] for _ in range(40)]
    assert swarm.steps == [5, 10, 12]
    assert all(len([*same]) >= 5 for _, same in itertools.groupby(counts))


@pytest.mark.parametrize("nodes", [["node2"], ["node1", "node2"]])
def test_an_unmeasured_node_is_named_and_counts_as_fully_used(nodes):
    swarm = MeasuredSwarm().use(2, 300)
    assert swarm.conditions == []
    swarm.silent_nodes = {*nodes}
    assert swarm.use(0, 500).counts == {"app": 4}
    assert swarm.conditions == [f"CPU use unknown on {', '.join(nodes)}, so it counts as full"]
    swarm.silent_nodes = set()
    assert swarm.use(0, 340).counts == {"app": 1}


def test_one_unmeasured_replica_does_not_keep_the_whole_count_up():
    swarm = MeasuredSwarm(Adoption(scale=ScalePolicy(cpu="0.6"))).use(3.6, 400)
    assert swarm.counts == {"app": 6}
    swarm.silent_slots = {1}
    assert swarm.use(0, 400).counts == {"app": 2}, "one core needs two replicas"


@pytest.mark.parametrize("lifetime_s", [15, 45])
@pytest.mark.parametrize(("is_same_version", "count"), [(True, 2), (False, 1)])
def test_restarts_have_no_warm_up_but_new_versions_do(lifetime_s, is_same_version, count):
    swarm = MeasuredSwarm(Adoption(scale=ScalePolicy(cpu="50%", max=2)))
    for number in range(180 // lifetime_s):
        swarm.version = 0 if is_same_version else number
        swarm.use(9, lifetime_s).tasks["app"] = []
        swarm.run(2)
    assert swarm.counts == {"app": count}


def test_replicas_that_overload_has_ended_all_at_once_are_not_scaled_down():
    swarm = MeasuredSwarm().use(2, 300)
    swarm.tasks["app"] = []
    swarm.stuck.add("app")
    swarm.fields["app"]["conditions"] = causes("exiting", "replicas end: exit 137")
    assert swarm.run(30).counts == {"app": 4}


def test_the_measured_nodes_can_still_cause_a_scale_up():
    swarm = MeasuredSwarm(Adoption(scale=ScalePolicy(cpu="0.25", max=4))).use(0.5, 200)
    swarm.silent_nodes = {"node2"}
    assert swarm.use(2, 100).counts == {"app": 4}


@pytest.mark.parametrize("restarts", [False, True])
def test_it_keeps_its_count_without_measurements(restarts):
    swarm = MeasuredSwarm().use(2, 300)
    swarm.is_meter_running = False
    if restarts:
        swarm.restart_reconciler()
    assert swarm.use(0, 500).counts == {"app": 4}
    assert (swarm.status.usage or {}).get("cores") is None


def test_a_counter_that_falls_is_no_negative_load():
    swarm = MeasuredSwarm().use(2, 300)
    swarm.cpu_s.clear()
    assert swarm.use(2, 5).status.usage["cores"] is None
    assert swarm.use(2, 400).steps == [2, 4]


def test_tasks_without_a_node_neither_raise_the_count_nor_keep_it_up():
    swarm = MeasuredSwarm()
    swarm.room = 2
    assert swarm.use(9, 600).counts == {"app": 4}
    assert swarm.use(0, 360).counts == {"app": 1}


@pytest.mark.parametrize(("cores", "count"), [(0.04, 0), (0.06, 1)])
def test_it_sleeps_unless_it_works_in_the_background(cores, count):
    swarm = MeasuredSwarm(dataclasses.replace(WEB, scale=SLEEPS))
    assert swarm.use(cores, 150).counts == {"app": count}
    assert ("Kept awake by using more than 0.05 cores" in swarm.conditions) == bool(count)
    swarm.load["app"] = {"queued": 1}
    assert swarm.use(cores, 5).counts == {"app": 1}


@pytest.mark.parametrize(("cores", "count"), [(0, 3), (2.5, 5)])
@pytest.mark.parametrize("adoption", [WEB, WORKER], ids=["requests", "query"])
def test_the_highest_count_wins(adoption, cores, count):
    swarm = MeasuredSwarm(dataclasses.replace(adoption, scale=SLEEPS))
    swarm.query_value = 30
    swarm.load["app"] = {"inflight": 250} if adoption.web else {}
    assert swarm.use(cores, 200).counts == {"app": count}


def test_a_hold_keeps_it_awake_and_cpu_use_adds_to_that():
    swarm = MeasuredSwarm(dataclasses.replace(WEB, scale=SLEEPS))
    swarm.planner.awake.holds = {"app": 1e9}
    assert swarm.use(0, 200).steps == []
    assert swarm.use(1, 60).steps == [2]


def test_a_companion_with_a_target_does_not_wake_with_its_maximum():
    web = dataclasses.replace(WEB, scale=ScalePolicy(), companions=("app",))
    assert (
        MeasuredSwarm(dataclasses.replace(COMPANION, scale=SLEEPS), web=web).use(0, 150).steps == []
    )


def test_a_service_without_a_target_is_only_measured():
    swarm = MeasuredSwarm(dataclasses.replace(WEB, scale=ScalePolicy())).use(1, 200)
    assert (swarm.steps, swarm.status.usage["cores"]) == ([], 1)
    assert swarm.conditions[0].startswith("Saturated: each replica keeps a core busy")
    swarm.silent_nodes = {"node1"}
    assert swarm.use(1, 30).conditions == []


def test_a_target_that_is_removed_leaves_no_floor():
    swarm = MeasuredSwarm().use(2, 300)
    swarm.adoptions["app"] = Adoption(scale=ScalePolicy())
    assert swarm.use(2, 80).counts == {"app": 1}


def test_the_cpu_time_of_a_health_check_does_not_keep_a_small_service_awake():
    policy = ScalePolicy(min=0, idle=30, cpu="0.07")
    assert MeasuredSwarm(dataclasses.replace(WEB, scale=policy)).use(0.015, 150).steps == [0]


def test_replicas_that_requests_have_added_do_not_stay_for_five_minutes():
    swarm = MeasuredSwarm(dataclasses.replace(WEB, scale=SLEEPS))
    swarm.load["app"] = {"inflight": 1}
    swarm.use(0, 20).load["app"] = {"inflight": 450}
    swarm.use(0, 90).load["app"] = {}
    assert swarm.use(0, 45).steps == [5, 0]
