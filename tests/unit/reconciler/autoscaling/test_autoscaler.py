"""The autoscaler's scaling commands and reports for functions with a scaling policy."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.backends.models import DeployedFunction
from funker.protocol.conditions import causes
from funker.reconciler.autoscaling.autoscaler import (
    FIRST_REPLICA_TIMEOUT_S,
    MANUAL_CHANGE_LOG_INTERVAL_S,
    MAX_RETRY_DELAY_S,
    MAX_WAKE_RETRY_DELAY_S,
    SATURATION_LOG_INTERVAL_S,
    ScaleUp,
    allocate_starts,
    start_capacity,
)
from funker.reconciler.autoscaling.recommender import (
    SATURATED_AFTER_S,
    STABILIZATION_WINDOW_S,
    Stats,
)
from funker.reconciler.commands import LogMessage, SetReplicas
from funker.reconciler.planner import Planner
from funker.spec import CallPolicy, ScalePolicy
from funker.spec.versions import NUMBER_LABEL
from tests.deployed import deployed

STEP_S = 0.5
POLICY = ScalePolicy(min=2, max=30)


def add_function(wanted: int = 2, **fields) -> DeployedFunction:
    return deployed(**{"wanted": wanted, "running": wanted, "scale": POLICY, "cores": 2, **fields})


class Swarm:
    """A planner with functions and a router's metrics. Its commands are executed at once."""

    def __init__(self, *functions: DeployedFunction) -> None:
        self.planner = Planner()
        self.now = 100.0
        self.functions = {function.name: function for function in functions}
        self.metrics: dict[str, dict[str, Any]] = {}
        self.scale_error = ""
        self.scale_attempts: list[float] = []
        self.scaled: list[tuple[str, int]] = []

    def update_function(self, name: str = "add", **changed) -> None:
        self.functions[name] = deployed(self.functions[name], **changed)

    def run(
        self, seconds: float = STEP_S, *, without_router: bool = False, epoch: str = "1"
    ) -> list[str]:
        log: list[str] = []
        for _ in range(round(seconds / STEP_S)):
            self.now += STEP_S
            log += self._execute(self.planner.observe([*self.functions.values()], self.now))
            statuses = {
                name: {"free": function.wanted, **self.metrics.get(name, {})}
                for name, function in self.functions.items()
            }
            status = None if without_router else {"epoch": epoch, "functions": statuses}
            log += self._execute(self.planner.on_status(status, self.now))
        return log

    def report_demand(self, name: str = "add", **metrics) -> list[str]:
        return self._execute(self.planner.on_demand({name: metrics}, self.now))

    def wanted(self, name: str = "add") -> int:
        return self.functions[name].wanted

    def scaling_report(self, name: str = "add"):
        return self.snapshot(name)["scaling"]

    def snapshot(self, name: str = "add"):
        entry = json.loads(self.planner.snapshot(self.now, 1700000000.0))["functions"][name]
        assert entry["wanted"] == self.wanted(name)
        return entry

    def _execute(self, commands: list[Any]) -> list[str]:
        for command in commands:
            if isinstance(command, SetReplicas):
                self.scale_attempts.append(self.now)
                if self.scale_error:
                    self.planner.on_scale_failed(command.name, self.scale_error, self.now)
                    continue
                self.scaled.append((command.name, command.replicas))
                self.update_function(
                    command.name, wanted=command.replicas, running=command.replicas
                )
                self.planner.on_scaled(command.name, command.replicas, self.now)
        return [command.text for command in commands if isinstance(command, LogMessage)]


@pytest.mark.parametrize(
    ("settings", "metrics", "expected"),
    [
        ({"isolation": "none"}, {}, 3),
        ({"isolation": "none", "limit_cpu": 0.25}, {}, 9),
        ({"isolation": "none"}, {"uncontended_s": None, "cpu_share": 0.0}, 10),  # an earlier router
        ({"isolation": "none"}, {"visits": True}, 10),
        ({"isolation": "none"}, {"uncontended_s": 0.001, "cpu_share": 0.1}, 10),
        ({"isolation": "process"}, {}, 3),
        ({"isolation": "container"}, {}, 10),
    ],
)
def test_the_cap_for_the_cores_allows_for_cpu_limits(
    settings: dict[str, Any], metrics: dict[str, Any], expected: int
) -> None:
    swarm = Swarm(add_function(**settings))
    swarm.run()
    computing = {"service_s": 0.4, "uncontended_s": 0.1, "cpu_share": 1.0}
    swarm.report_demand(**{"queued": 58, "inflight": 2, "busy": 2, **computing, **metrics})
    assert swarm.wanted() == expected  # at most 8 more start at a time


def test_waiting_calls_start_replicas_with_a_message_for_growth_and_for_shrinking() -> None:
    swarm = Swarm(add_function())
    assert swarm.run(5) == ["found 1 function: add"]
    swarm.metrics["add"] = {"queued": 58, "inflight": 2, "busy": 2, "free": 0}
    assert swarm.run(5) == ["add: 2 → 10 replicas: 2 calls run and 58 wait, as its replicas start"]
    assert swarm.scaled == [("add", 10)]
    swarm.metrics["add"] = {}
    assert swarm.run(STABILIZATION_WINDOW_S + 1) == [
        "add: 10 → 2 replicas: its minimum is 2",
    ]
    assert swarm.scaled == [("add", 10), ("add", 2)]


def test_demand_from_the_router_scales_up_without_waiting_for_a_poll() -> None:
    swarm = Swarm(add_function(0, scale=ScalePolicy(min=0)))
    swarm.run()
    swarm.report_demand(queued=1)
    assert swarm.scaled == [("add", 1)]
    swarm.report_demand(queued=1)
    assert swarm.scaled == [("add", 1)]
    assert swarm.report_demand("stranger", queued=1) == []


def test_the_snapshot_has_the_replica_count_and_the_reason() -> None:
    swarm = Swarm(add_function())
    swarm.run()
    swarm.metrics["add"] = {"arrivals": 2.0, "service_s": 0.5, "recycle_s": 1.5}
    swarm.run(10)
    assert swarm.scaling_report() == {
        "min": 2,
        "max": 30,
        "pinned": False,
        "wanted": 6,
        "reason": "λ 2/s · (S 0.5 s + R 1.5 s) = a 4, a + 1·√a → 6",
        "at": 1700000000.0 - 9.5,
        "saturated": "",
        "limit": "",
    }


def test_a_function_with_minimum_zero_can_be_scaled_to_zero() -> None:
    swarm = Swarm(add_function(scale=ScalePolicy(min=0)))
    swarm.run(5)
    swarm.update_function(wanted=0, running=0)
    swarm.run(5)
    assert swarm.wanted() == 0


def test_a_function_scaled_to_zero_stays_there_until_the_next_call() -> None:
    swarm = Swarm(add_function(1, scale=ScalePolicy(min=0)))
    swarm.metrics["add"] = {"arrivals": 2.0, "service_s": 0.5, "last_call_s": 1.0}
    swarm.run(5)
    swarm.update_function(wanted=0, running=0)
    swarm.run(5)
    assert swarm.wanted() == 0
    swarm.report_demand(queued=1, arrivals=2.0)
    assert swarm.wanted() > 0


def test_a_replica_count_set_by_hand_is_reverted_and_reported_once() -> None:
    swarm = Swarm(add_function())
    swarm.run(5)
    for manual_count in (7, 0, 5):
        swarm.update_function(wanted=manual_count, running=manual_count)
        log = swarm.run(5)
        assert swarm.wanted() == 2
        if manual_count == 7:
            assert log == [
                (
                    "add: its number of replicas was set to 7, but the autoscaler decides: back to "
                    "2. `funker scale add=7` pins a number"
                )
            ]
        else:
            assert log == []
    assert len(swarm.scaled) == 3
    swarm.run(MANUAL_CHANGE_LOG_INTERVAL_S)
    swarm.update_function(wanted=9)
    assert len(swarm.run(5)) == 1


def test_autoscaling_continues_from_the_replica_count_that_a_deploy_sets() -> None:
    swarm = Swarm(add_function(0, scale=ScalePolicy(min=0, idle=30)))
    swarm.run(100)
    swarm.update_function(wanted=1, running=1)  # to try the new handler
    assert swarm.run(29) == ["add: 1 replica wanted (were 0)"]
    assert swarm.run(5) == ["add: 1 → 0 replicas: no calls for 30 s"]
    swarm.update_function(wanted=3, running=3, image="add:2")
    swarm.run(10)
    assert swarm.wanted() == 3


def test_a_pinned_count_stays_until_it_is_unpinned() -> None:
    swarm = Swarm(add_function())
    swarm.run()
    swarm.update_function(wanted=5, running=5, pinned=True)
    swarm.metrics["add"] = {"queued": 50}
    assert swarm.run(5) == ["add: it is pinned at 5", "add: 5 replicas wanted (were 2)"]
    assert swarm.scaling_report()["reason"] == "pinned at 5"
    assert swarm.scaling_report()["pinned"]
    assert not swarm.scaled
    swarm.update_function(pinned=False)
    assert "is scaled automatically" in swarm.run(5)[0]
    assert swarm.wanted() > 5


def test_edited_bounds_apply_at_once() -> None:
    swarm = Swarm(add_function())
    swarm.run()
    swarm.update_function(scale=ScalePolicy(min=4, max=30))
    assert [line for line in swarm.run(3) if "replicas:" in line] == [
        "add: 2 → 4 replicas: its minimum is 4"
    ]
    swarm.update_function(scale=ScalePolicy(min=1, max=3))
    swarm.run(3)
    assert swarm.wanted() == 3


def test_a_failure_to_scale_is_logged_once_and_retried_with_backoff() -> None:
    swarm = Swarm(add_function())
    swarm.run()
    swarm.scale_error = "the service has no number"
    swarm.metrics["add"] = {"queued": 5, "busy": 2, "free": 0}
    log = swarm.run(300)
    assert log == ["add: its number of replicas can't be set: the service has no number"]
    delays = [b - a for a, b in zip(swarm.scale_attempts, swarm.scale_attempts[1:], strict=False)]
    assert delays[:7] == [1, 2, 4, 8, 16, 32, MAX_RETRY_DELAY_S]
    swarm.scale_error = ""
    assert any("2 → 5 replicas" in line for line in swarm.run(MAX_RETRY_DELAY_S))


def test_a_sleeping_function_wakes_soon_after_the_swarm_has_a_leader_again() -> None:
    swarm = Swarm(add_function(wanted=0, running=0, scale=ScalePolicy(min=0)))
    swarm.scale_error = "the swarm has no leader"
    swarm.metrics["add"] = {"queued": 1, "free": 0}
    swarm.run(35)
    swarm.scale_error = ""
    swarm.run(MAX_WAKE_RETRY_DELAY_S)
    assert swarm.scaled == [("add", 1)]


def test_a_service_deleted_during_scaling_is_only_logged_as_gone() -> None:
    swarm = Swarm(add_function())
    swarm.run()
    swarm.scale_error = "the service add was removed meanwhile"
    swarm.report_demand(queued=5)
    del swarm.functions["add"]
    assert swarm.run(5) == ["add is gone"]
    assert swarm.report_demand(queued=5) == []


def test_without_the_router_s_metrics_nothing_is_decided() -> None:
    swarm = Swarm(add_function(), add_function(name="mul", routed=False))
    swarm.run()
    swarm.update_function(wanted=6)
    swarm.run(5, without_router=True)
    assert swarm.wanted() == 6
    swarm.metrics["mul"] = {"queued": 5}
    swarm.run(5)
    assert swarm.wanted() == 2
    assert swarm.wanted("mul") == 2


def test_a_router_restart_resets_the_idle_time() -> None:
    swarm = Swarm(add_function(1, scale=ScalePolicy(min=0, idle=30)))
    swarm.run(20)
    swarm.run(29, epoch="2")
    assert swarm.wanted() == 1
    swarm.run(2, epoch="2")
    assert swarm.wanted() == 0


def test_a_function_with_exiting_replicas_is_reported_once_and_started_rarely() -> None:
    swarm = Swarm(add_function(3))
    swarm.run()
    log, ran = [], 0
    for _ in range(600):
        wanted = swarm.wanted()
        ran += wanted
        ends = "replicas end: exit code 127" if wanted else ""
        swarm.update_function(conditions=causes("exiting", ends))
        swarm.metrics["add"] = {"free": 0, "queued": 4}
        log += swarm.run()
    assert ran * STEP_S < 60
    assert log == [
        "add: replicas end: exit code 127",
        "add: 3 → 4 replicas: 4 calls wait",
        "add: its replicas exit before they are ready: retrying with backoff",
        "add: 4 → 0 replicas: its replicas exit before they are ready: one starts after 5 s",
    ]
    swarm.update_function(conditions=(), image="add:2", wanted=1)  # it is repaired
    swarm.metrics["add"] = {"free": 1}
    swarm.run(20)
    assert swarm.wanted() == 2


def test_quick_recycling_isnt_taken_for_failure() -> None:
    swarm = Swarm(add_function(4))
    swarm.run()
    swarm.update_function(conditions=causes("exiting", "exit code 137"))  # somebody has killed one
    for ended in range(60):
        swarm.metrics["add"] = {"free": 0, "queued": 9, "calls": ended}
        swarm.run()
        assert swarm.wanted() >= 4


def test_calls_of_a_broken_function_start_no_more_replicas() -> None:
    swarm = Swarm(add_function(1, scale=ScalePolicy()))
    swarm.run()
    for ended in range(60):
        swarm.metrics["add"] = {
            "free": 0,
            "calls": ended,
            "errors": ended,
            "failing": "ImportError",
            "arrivals": 5.0 if ended > 10 else 0.0,
        }
        swarm.run()
    assert swarm.wanted() == 1


def test_two_growing_functions_share_the_possible_starts() -> None:
    swarm = Swarm(
        add_function(1, scale=ScalePolicy()), add_function(1, name="mul", scale=ScalePolicy())
    )
    swarm.run()
    busy = {"free": 0, "busy": 1, "inflight": 1, "queued": 100}
    swarm.metrics = {"add": busy, "mul": busy}
    swarm.run()
    assert (swarm.wanted("add"), swarm.wanted("mul")) == (5, 5)


def test_a_limit_that_makes_calls_wait_is_logged_once() -> None:
    swarm = Swarm(add_function(scale=ScalePolicy(min=2, max=2)))
    swarm.run()
    swarm.metrics["add"] = {"queued": 5, "inflight": 2, "busy": 2, "free": 0}
    log = swarm.run(SATURATED_AFTER_S + 60)
    assert [line for line in log if "saturated" in line] == [
        f"add is saturated: {swarm.scaling_report()['saturated']}"
    ]
    swarm.metrics["add"] = {}
    swarm.run(SATURATION_LOG_INTERVAL_S / 2)
    assert not swarm.scaling_report()["saturated"]
    swarm.metrics["add"] = {"queued": 5, "busy": 2, "free": 0}
    assert not swarm.run(SATURATED_AFTER_S + 60)


def test_replicas_that_cannot_be_scheduled_are_reported_as_the_limit() -> None:
    swarm = Swarm(
        add_function(
            20,
            running=3,
            scale=ScalePolicy(max=20),
            conditions=causes("missing", "no suitable node"),
        )
    )
    swarm.metrics["add"] = {"queued": 5, "inflight": 3, "busy": 3, "free": 0}
    swarm.run(SATURATED_AFTER_S + 1)
    assert swarm.scaling_report()["limit"] == "machine"
    assert swarm.scaling_report()["saturated"].endswith("can't start: no suitable node")


def test_calls_beyond_max_inflight_add_no_replicas() -> None:
    swarm = Swarm(add_function(calls=CallPolicy(max_inflight=3)))
    swarm.run()
    swarm.metrics["add"] = {"queued": 50, "inflight": 2, "busy": 2, "free": 0}
    swarm.run()
    assert swarm.wanted() == 3


#: Of 2 cores, which start 8 replicas at a time: 7.5 replicas are starting on average.
NEAR_START_CAPACITY = {"arrivals": 3.0, "service_s": 0.1, "recycle_s": 2.5}


@pytest.mark.parametrize(
    ("function", "metrics", "has_hint"),
    [
        (add_function(8), NEAR_START_CAPACITY, True),
        (add_function(8, scale=None), NEAR_START_CAPACITY, True),
        (add_function(8, pinned=True), NEAR_START_CAPACITY, True),
        (add_function(8), {**NEAR_START_CAPACITY, "recycle_s": 1.0}, False),
        (add_function(8), {**NEAR_START_CAPACITY, "recycle_s": None}, False),
        (add_function(8), {}, False),
        (add_function(8, cores=4), NEAR_START_CAPACITY, False),
        (add_function(8, isolation="process"), NEAR_START_CAPACITY, False),
    ],
)
def test_a_function_that_needs_nearly_all_starts_gets_a_hint_about_processes(
    function: DeployedFunction, metrics: dict[str, Any], has_hint: bool
) -> None:
    swarm = Swarm(function)
    swarm.metrics["add"] = metrics
    swarm.run()
    hint = swarm.snapshot()["hint"]
    assert hint.startswith("3 calls a second need ") == has_hint
    assert ("`funker update NAME --isolation process`" in hint) == has_hint


def test_a_saturated_function_gets_no_second_hint() -> None:
    swarm = Swarm(add_function(20))
    swarm.metrics["add"] = {**NEAR_START_CAPACITY, "queued": 50, "free": 0, "busy": 1}
    swarm.run(SATURATED_AFTER_S + 1)
    assert "--isolation process" in swarm.scaling_report()["saturated"]
    assert not swarm.snapshot()["hint"]


# The engine's starts are shared


def test_starting_replicas_count_towards_the_limit() -> None:
    functions = {
        "a": Stats(wanted=5, ready=2, cores=2),
        "b": Stats(wanted=1, ready=1, cores=1),
        "broken": Stats(wanted=9, ready=0, cores=2, failing=True),
    }
    assert start_capacity(functions) == {"a": 5, "b": 4, "broken": 0}
    assert start_capacity({}) == {}


def test_starts_go_to_the_function_with_the_fewest_starting_replicas() -> None:
    greedy, modest = ScaleUp(additional=100, starting=0), ScaleUp(additional=2, starting=0)
    assert allocate_starts({"greedy": greedy, "modest": modest}, 8) == {"greedy": 6, "modest": 2}
    late = ScaleUp(additional=100, starting=0)
    assert allocate_starts({"early": ScaleUp(100, 6), "late": late}, 2) == {"early": 0, "late": 2}
    assert allocate_starts({"a": ScaleUp(3, 0), "b": ScaleUp(3, 0)}, 0) == {"a": 0, "b": 0}
    first = ScaleUp(3, 0, is_first=True)
    assert allocate_starts({"a": ScaleUp(3, 0), "first": first}, 0) == {"a": 0, "first": 1}


@given(
    st.dictionaries(
        st.text("abc", min_size=1, max_size=3),
        st.builds(ScaleUp, st.integers(0, 50), st.integers(0, 10), st.booleans()),
        max_size=8,
    ),
    st.integers(0, 64),
)
def test_all_possible_starts_are_used_and_none_twice(
    scale_ups: dict[str, ScaleUp], capacity: int
) -> None:
    allocated = allocate_starts(scale_ups, capacity)
    firsts = sum(1 for scale_up in scale_ups.values() if scale_up.is_first and scale_up.additional)
    assert all(0 <= allocated[name] <= scale_ups[name].additional for name in scale_ups)
    requested = sum(scale_up.additional for scale_up in scale_ups.values())
    assert min(capacity, requested) <= sum(allocated.values()) <= max(capacity, firsts)
    for one in scale_ups:
        for other in scale_ups:
            level = scale_ups[one].starting + allocated[one]
            is_fair = allocated[one] == scale_ups[one].additional or (
                scale_ups[other].starting + allocated[other] - level <= 1
                or allocated[other] <= scale_ups[other].is_first
            )
            assert is_fair


@pytest.mark.parametrize("is_new", [True, False])
def test_a_deploy_s_first_replica_may_load_for_longer_than_the_idle_time(is_new: bool) -> None:
    swarm = Swarm(add_function(int(is_new), scale=ScalePolicy(min=0, idle=5)))
    if not is_new:
        swarm.run(FIRST_REPLICA_TIMEOUT_S + 10)
        swarm.update_function(wanted=1, labels={NUMBER_LABEL: "2"})
    swarm.metrics["add"] = {"free": 0}
    swarm.run(60)
    assert swarm.wanted() == 1

    swarm.metrics.clear()
    swarm.run(6)
    assert swarm.wanted() == 0


@pytest.mark.parametrize("new_replica_works", [False, True])
def test_a_replica_that_is_stopping_does_not_end_the_wait_for_a_new_version(
    new_replica_works: bool,
) -> None:
    swarm = Swarm(add_function(1, scale=ScalePolicy(min=0, idle=2)))
    swarm.metrics["add"] = {"free": 1}  # also after the scale to zero, while the replica stops
    swarm.run(4)
    assert swarm.wanted() == 0
    swarm.update_function(wanted=1, labels={NUMBER_LABEL: "2"})
    swarm.run(1)

    swarm.metrics["add"] = {"free": int(new_replica_works)}
    swarm.run(60)

    assert swarm.wanted() == (0 if new_replica_works else 1)


def test_the_old_replica_does_not_end_the_wait_if_its_stop_was_too_brief_to_observe() -> None:
    swarm = Swarm(add_function(1, scale=ScalePolicy(min=0, idle=3), update_order="stop-first"))
    swarm.metrics["add"] = {"free": 1}
    swarm.run(1)
    swarm.update_function(labels={NUMBER_LABEL: "2"})
    swarm.run(1)

    swarm.metrics["add"] = {"free": 0}
    swarm.run(60)

    assert swarm.wanted() == 1


def test_a_function_scales_to_zero_if_its_first_replica_never_joins() -> None:
    swarm = Swarm(add_function(1, scale=ScalePolicy(min=0, idle=5)))
    swarm.metrics["add"] = {"free": 0}
    swarm.run(FIRST_REPLICA_TIMEOUT_S + 10)
    assert swarm.wanted() == 0


SCALES_TO_ZERO = ScalePolicy(min=0, max=30, idle=600)


def stack_with(replicas):
    """Return a swarm with a stack's function that has settled at this count."""
    swarm = Swarm(add_function(replicas, scale=SCALES_TO_ZERO, stack="shop", template="a"))
    swarm.metrics["add"] = {"inflight": replicas, "busy": replicas, "free": 0}
    swarm.run(20)
    swarm.metrics["add"] = {}
    return swarm


@pytest.mark.parametrize("replicas", [0, 4])
@pytest.mark.parametrize("written", [0, 1, 2])
@pytest.mark.parametrize("change", [{}, {"updating": True}, {"scale": ScalePolicy(min=0, max=29)}])
def test_a_stack_deploy_with_the_same_template_keeps_the_count(replicas, written, change):
    swarm = stack_with(replicas)
    before = swarm.wanted()
    assert before >= replicas
    swarm.update_function(wanted=written, **change)
    swarm.run()
    assert swarm.wanted() == before


@pytest.mark.parametrize("written", [1, 3])
def test_a_stack_s_new_template_is_verified_however_long_it_loads(written):
    swarm = Swarm(add_function(0, scale=ScalePolicy(min=0, idle=5), stack="shop", template="a"))
    swarm.run(20)
    swarm.update_function(wanted=written, template="b")
    swarm.metrics["add"] = {"free": 0}
    swarm.run(30)
    assert swarm.wanted() == written
    swarm.metrics["add"] = {}
    swarm.run(10)
    assert swarm.wanted() == 0


@pytest.mark.parametrize(("replicas", "scaled"), [(0, 1), (4, 0)])
def test_a_stack_s_function_keeps_the_count_of_a_pin_that_was_never_observed(replicas, scaled):
    swarm = stack_with(replicas)
    swarm.update_function(wanted=scaled, was_pinned=True)
    swarm.run(5)
    assert swarm.wanted() == scaled
