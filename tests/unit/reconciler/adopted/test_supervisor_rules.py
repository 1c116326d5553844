"""Each floor, problem and delay of the supervisor by itself, without an autoscaler."""

from __future__ import annotations

from dataclasses import replace

import pytest

from funker.adoption.labels import Metric
from funker.adoption.settings import Adoption, WebSettings
from funker.backends.models import AdoptedService, AdoptedTask, DeployedFunction, RoutingTraefik
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.protocol.upstreams import (
    CLEARED,
    DISABLED,
    OBJECTED,
    PROVIDER_TIMEOUT_S,
    UNOBSERVED,
    Verdict,
)
from funker.reconciler.adopted.drain import tasks_to_stop
from funker.reconciler.adopted.prometheus import Reading
from funker.reconciler.adopted.supervisor import Supervisor
from funker.reconciler.commands import LogMessage, SetReplicas
from funker.spec import ScalePolicy
from funker.spec.function import FunctionSettings

SLEEPS = ScalePolicy(min=0, max=5)
COPIED = WebSettings(port=80, networks=("proxy",), routes={"routers": {}})
WEB = Adoption(kind="web", scale=SLEEPS, web=COPIED)
BY_HOST = replace(WEB, web=replace(COPIED, routes=None))
MEASURED = replace(WEB, metric=Metric("jobs", 10))
COMPANION = Adoption(kind="companion", scale=SLEEPS)
NEEDS_DB = replace(WEB, companions=("db",))
TASKS = tuple(AdoptedTask(id=f"t{n}", name="", slot=n, node="node1") for n in (1, 2, 3))
SERVING = FunctionStatus(free=1)


def service(settings, *, running=0, created=0.0, pinned=False, **state):
    spec = FunctionSettings(name="any", scale=settings.scale)
    adopted = AdoptedService(settings=settings, **state)
    return DeployedFunction(
        spec=spec, wanted=0, running=running, created=created, pinned=pinned, adopted=adopted
    )


class Reconciler:
    """Drives a supervisor, and gives it the replica counts that an autoscaler would."""

    def __init__(self, replicas=0, **services):
        self.counts = {"web": replicas}
        self.supervisor = Supervisor(self)
        self.observe(**services)

    def desired_replicas(self, name):
        return self.counts.get(name, 0)

    expected_replicas = wants_replicas = desired_replicas

    def observe(self, **services):
        named = {
            name: replace(each, spec=each.spec.changed(name=name))
            for name, each in services.items()
        }
        self.supervisor.observe(named)

    def report(self, status=SERVING, now=100, **router):
        router = {"uptime_s": 600, "provided": {"web": 0}, "verdicts": {"web": [CLEARED]}} | router
        status = RouterStatus(functions={"web": status}, **router)
        return self.supervisor.on_status(status, now, now)

    def floor(self, name="web"):
        return dict(self.supervisor.floors(100))[name].replicas

    def allows(self, replicas, now=100, *, is_fresh=True):
        command = SetReplicas("web", replicas)
        return command in self.supervisor.filter([command], now, is_fresh=is_fresh)

    def announce(self):
        """Send a snapshot. Return the service's report in it."""
        return self.supervisor.snapshot_fields("web")["upstream"]

    def draining(self):
        return [task["id"] for task in self.announce()["tasks"] if task["is_leaving"]]

    def problem_after(self, seconds, status=SERVING, **router):
        for now in (100, 100 + seconds):
            self.report(status, now, **router)
        return self.supervisor.problem("web")


def with_tasks(settings=WEB, tasks=TASKS):
    """Return a service whose containers need no inspection."""
    tasks = tuple(replace(task, address="10.0.1.9", container_id=task.id) for task in tasks)
    return service(replace(settings, disposable_paths=("/",)), tasks=tasks)


# Floors


@pytest.mark.parametrize(
    ("settings", "replicas", "status", "router", "floor"),
    [
        (WEB, 3, SERVING, {}, 0),
        (WEB, 3, FunctionStatus(busy=1), {}, 0),
        (WEB, 3, FunctionStatus(), {}, 3),
        (WEB, 3, SERVING, {"provided": {}}, 3),
        (WEB, 0, SERVING, {"provided": {}, "uptime_s": PROVIDER_TIMEOUT_S}, 1),
        (WEB, 0, SERVING, {"provided": {}, "uptime_s": PROVIDER_TIMEOUT_S - 1}, 0),
        (WEB, 3, SERVING, {"provided": {"web": 4}}, 0),
        (WEB, 3, SERVING, {"provided": {"web": 4.1}}, 3),
        (BY_HOST, 3, SERVING, {"provided": {}}, 0),
        (MEASURED, 3, SERVING, {"provided": {}}, 1),
    ],
)
def test_a_service_keeps_its_replicas_while_requests_may_bypass_the_gateway(
    settings, replicas, status, router, floor
):
    reconciler = Reconciler(replicas, web=service(settings))
    reconciler.supervisor.readings = {"jobs": Reading(0, at=100)}
    reconciler.report(status, **router)
    assert reconciler.floor() == floor


@pytest.mark.parametrize(
    ("has_slept", "replicas", "verdict", "floor"),
    [
        (False, 3, Verdict(CLEARED), 0),
        (False, 3, None, 1),
        (True, 3, None, 1),
        (True, 0, None, 0),
        (True, 0, Verdict(OBJECTED, "a login"), 1),
        (True, 0, Verdict(UNOBSERVED, "no API"), 1),
        (True, 0, Verdict(DISABLED, "an error"), 1),
        (True, 3, Verdict(DISABLED, "an error"), 3),
    ],
)
def test_a_service_falls_asleep_only_while_traefik_clears_it_and_wakes_on_a_refusal(
    has_slept, replicas, verdict, floor
):
    reconciler = Reconciler(replicas, web=service(WEB, has_slept=has_slept))
    problem = reconciler.problem_after(15, verdicts={"web": verdict} if verdict else {})
    assert reconciler.floor() == floor
    assert problem == (f"it stays awake: {verdict.problem}" if verdict and floor else "")


@pytest.mark.parametrize(("setup", "floor"), [("", 0), ("Add --providers.http.endpoint", 1)])
def test_a_silent_traefik_wakes_a_service_at_once_only_if_its_options_lack_the_gateway(
    setup, floor
):
    reconciler = Reconciler(web=service(WEB, has_slept=True, traefik_setup=setup))
    reconciler.report(uptime_s=10)
    assert reconciler.floor() == 0
    problem = reconciler.problem_after(15, provided={"web": 5}, uptime_s=10)
    assert (reconciler.floor(), bool(problem)) == (floor, bool(floor))
    assert problem.endswith(setup)


@pytest.mark.parametrize(("setup", "timeout_s"), [("", 60), ("Add the provider", 10)])
@pytest.mark.parametrize(("replicas", "floors"), [(0, [0, 0, 1, 1]), (3, [1, 1, 3, 3])])
def test_each_traefik_of_a_service_needs_a_verdict(setup, timeout_s, replicas, floors):
    traefiks = (RoutingTraefik("edge", ["a"]), RoutingTraefik("lan", ["b"], setup))
    reconciler = Reconciler(replicas, web=service(WEB, has_slept=True, traefiks=traefiks))
    for now, floor in zip((0, timeout_s - 1, timeout_s, 90), floors, strict=True):
        reconciler.report(now=now, judged_by={"web": ["a"]})
        assert reconciler.floor() == floor
    assert (setup or "funker up --traefik lan") in reconciler.supervisor.problem("web")
    reconciler.report(judged_by={"web": ["a", "b"]})
    assert reconciler.floor() == 0


@pytest.mark.parametrize("has_health_path", [False, True])
def test_a_health_path_takes_the_place_of_docker_s_check(has_health_path):
    settings = replace(WEB, web=replace(COPIED, has_health_path=has_health_path))
    reconciler = Reconciler(web=service(settings, may_have_docker_check=True))
    assert reconciler.announce()["settings"]["awaits_docker_check"] != has_health_path


@pytest.mark.parametrize(("value", "floor"), [(0, 3), (50, 5)])
def test_a_partial_value_of_a_query_scales_up_but_never_down(value, floor):
    reconciler = Reconciler(3, web=service(MEASURED))
    reconciler.supervisor.readings = {"jobs": Reading(value, "the reply is partial", at=100)}
    reconciler.report()
    assert reconciler.floor() == floor


def test_a_new_reconciler_wakes_no_service_before_it_has_heard_from_the_router():
    reconciler = Reconciler(web=service(WEB, has_slept=True))
    assert (reconciler.floor(), reconciler.announce()["is_stale"]) == (0, False)


@pytest.mark.parametrize(
    ("needed", "floor"), [(COMPANION, 5), (replace(COMPANION, kind="worker"), 1)]
)
@pytest.mark.parametrize(
    ("replicas", "state"), [(1, {}), (0, {"tasks": TASKS}), (0, {"count_to_restore": 1})]
)
def test_a_service_that_is_awake_or_waking_keeps_those_awake_that_it_needs(
    needed, floor, replicas, state
):
    assert Reconciler(web=service(NEEDS_DB), db=service(needed)).floor("db") == 0
    assert (
        Reconciler(replicas, web=service(NEEDS_DB, **state), db=service(needed)).floor("db")
        == floor
    )


def test_traefik_gets_the_routes_of_a_service_once_it_has_worked_and_until_it_is_created_anew():
    reconciler = Reconciler(web=service(WEB))

    def has_routes(**state):
        reconciler.observe(web=service(WEB, **state))
        return bool(reconciler.announce()["settings"]["routes"])

    assert not has_routes()
    reconciler.report(SERVING)
    reconciler.report(FunctionStatus())
    assert [has_routes(), has_routes(is_withdrawn=True)] == [True, False]
    assert [has_routes(created=1), has_routes(created=2, has_slept=True)] == [False, True]


# Problems


def test_a_problem_is_reported_after_fifteen_seconds_even_if_its_details_change():
    reconciler = Reconciler(web=service(WEB))
    reconciler.report(now=99)
    reports = [
        (100, "connect: refused"),
        (114.5, "status: 500"),
        (115, "status: 503"),
        (116, "status: 503"),
    ]
    changed = [reconciler.report(FunctionStatus(unready=why), now) for now, why in reports]
    assert changed == [[], [], ["web"], []]
    assert reconciler.supervisor.problem("web").endswith("isn't ready: status: 503")
    assert reconciler.report(SERVING, 117, provided={}) == ["web"], "another problem begins"
    assert reconciler.supervisor.problem("web") == reconciler.supervisor.problem("other") == ""


@pytest.mark.parametrize(
    ("web", "status", "is_reported"),
    [
        (service(WEB), SERVING, True),
        (service(MEASURED), SERVING, True),
        (service(WEB), FunctionStatus(), False),
        (service(WEB, is_withdrawn=True), SERVING, False),
        (service(BY_HOST), SERVING, False),
        (service(replace(MEASURED, scale=ScalePolicy(min=1))), SERVING, False),
    ],
)
def test_missing_routes_are_a_problem_only_if_they_keep_a_service_awake(web, status, is_reported):
    reconciler = Reconciler(web=web)
    reconciler.supervisor.readings = {"jobs": Reading(0, at=115)}
    problem = reconciler.problem_after(15, status, provided={})
    assert problem[:21] == ("Traefik hasn't loaded" if is_reported else "")


@pytest.mark.parametrize(("scale", "problem"), [(SLEEPS, "Prometheus is slow"), (None, "")])
def test_a_query_without_a_value_is_a_problem_only_if_it_scales_the_service(scale, problem):
    reconciler = Reconciler(web=service(replace(MEASURED, scale=scale)))
    assert reconciler.problem_after(15).partition(": ")[2] == problem


# Waking


@pytest.mark.parametrize(("running", "desired"), [(0, 1), (1, 0), (1, 1)])
def test_a_service_waits_five_minutes_for_a_companion_that_runs_and_stays(running, desired):
    reconciler = Reconciler(web=service(NEEDS_DB), db=service(COMPANION, running=running))
    reconciler.counts["db"] = desired
    assert (reconciler.problem_after(15), reconciler.supervisor.is_urgent) == ("", False)
    is_ready = bool(running and desired)
    assert [reconciler.allows(1, now) for now in (100, 399, 400)] == [is_ready, is_ready, True]
    assert (reconciler.floor(), reconciler.supervisor.is_urgent) == (1, True)


def test_a_service_that_is_awake_scales_up_without_its_companion():
    assert Reconciler(1, web=service(NEEDS_DB), db=service(COMPANION)).allows(2)


def test_pinning_a_service_ends_its_wake_up():
    reconciler = Reconciler(web=service(NEEDS_DB), db=service(COMPANION))
    reconciler.allows(1)
    reconciler.observe(web=service(NEEDS_DB, pinned=True), db=service(COMPANION))
    reconciler.supervisor.filter([], 100, is_fresh=True)
    assert not reconciler.supervisor.is_urgent


def test_a_service_without_data_wakes_while_its_last_task_is_stopping():
    assert Reconciler(web=with_tasks()).allows(1)


@pytest.mark.parametrize(("replicas", "commands"), [(0, [SetReplicas("web", 3)]), (3, [])])
def test_a_service_that_is_not_scaled_gets_its_owner_s_count_and_other_commands_pass(
    replicas, commands
):
    others = [SetReplicas("add", 0), LogMessage("hello")]
    supervisor = Reconciler(replicas, web=service(WEB, count_to_restore=3)).supervisor
    assert supervisor.filter(others, 100, is_fresh=True) == others + commands
    assert ("web" in supervisor, "add" in supervisor) == (True, False)


# Draining


def test_a_scale_down_needs_a_fresh_report_that_the_announced_tasks_are_empty():
    reconciler = Reconciler(3, web=with_tasks())
    assert (reconciler.allows(3), reconciler.allows(2), reconciler.supervisor.is_urgent) == (
        False,
        False,
        True,
    )
    assert (reconciler.draining(), reconciler.allows(2, is_fresh=False)) == (["t3"], False)
    assert not reconciler.allows(1), "the router doesn't know yet that `t2` is to stop, too"
    assert (reconciler.draining(), reconciler.allows(1)) == (["t2", "t3"], True)


@pytest.mark.parametrize(("timeout_s", "drain_s"), [(None, 300), (20, 20)])
def test_a_drain_ends_at_its_first_deadline_even_if_more_tasks_join_it(timeout_s, drain_s):
    settings = replace(WEB, web=replace(COPIED, timeout_s=timeout_s))
    reconciler = Reconciler(3, web=with_tasks(settings))
    reconciler.allows(2)
    assert [reconciler.allows(1, 100 + after_s) for after_s in (drain_s - 1, drain_s)] == [
        False,
        True,
    ]


def test_a_scale_down_from_many_replicas_stops_at_twelve_first_so_that_some_keep_serving():
    tasks = [AdoptedTask(id=f"t{n}", name="", slot=n, node=f"node{n % 3}") for n in range(15)]
    reconciler = Reconciler(15, web=with_tasks(tasks=tasks))
    reconciler.allows(1)
    assert reconciler.draining() == ["t12", "t13", "t14"]
    commands = reconciler.supervisor.filter([SetReplicas("web", 1)], 100, is_fresh=True)
    assert commands == [SetReplicas("web", 12)]
    reconciler.counts["web"] = 12
    assert not reconciler.allows(1), "it has yet to see which tasks the swarm has stopped"
    assert len(reconciler.draining()) == 3


def test_a_task_without_a_container_needs_no_drain():
    tasks = (*TASKS[:2], replace(TASKS[2], state="pending"))
    assert Reconciler(3, web=with_tasks(tasks=tasks)).allows(2)


@pytest.mark.parametrize(
    ("tasks", "after_s", "is_kept"), [(3, 4.5, True), (3, 5, False), (2, 1, False)]
)
def test_drained_tasks_stay_out_of_service_until_the_swarm_has_marked_them(tasks, after_s, is_kept):
    reconciler = Reconciler(3, web=with_tasks())
    reconciler.allows(2)
    reconciler.announce()
    assert reconciler.allows(2)
    reconciler.counts["web"] = 2
    reconciler.observe(web=with_tasks(tasks=TASKS[:tasks]))
    reconciler.supervisor.filter([], 100 + after_s, is_fresh=True)
    assert reconciler.supervisor.is_urgent == is_kept


@pytest.mark.parametrize(
    ("tasks", "stopped"),
    [
        ([replace(TASKS[0], node=""), *TASKS[1:]], {"t1"}),
        ([*TASKS, replace(TASKS[0], id="successor")], {"t1", "successor"}),
    ],
)
def test_a_slot_without_a_node_or_with_two_tasks_is_stopped_first(tasks, stopped):
    assert tasks_to_stop(tasks, 2) == stopped


@pytest.mark.parametrize(
    ("settings", "scale", "is_named"),
    [(WEB, None, True), (WEB, SLEEPS, False), (COMPANION, None, False)],
)
def test_a_service_that_needs_an_app_and_never_sleeps_is_named(settings, scale, is_named):
    sidecar = service(Adoption(scale=scale, companions=("web",)), tasks=TASKS)
    reconciler = Reconciler(1, web=service(settings), cron=sidecar)
    assert ("cron needs it, and never sleeps" in reconciler.problem_after(15)) == is_named
