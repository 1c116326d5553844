"""The autoscaler's scaling commands and reports for functions with a scaling policy."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.backends.models import DeployedFunction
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

STEP = 0.5
POLICY = ScalePolicy(min=2, max=30)


def add(wanted: int = 2, **fields) -> DeployedFunction:
    return deployed(**{"wanted": wanted, "running": wanted, "scale": POLICY, "cores": 2, **fields})


class Swarm:
    """A planner between functions and a router's figures. Its commands are carried out at once."""

    def __init__(self, *functions: DeployedFunction) -> None:
        self.plan = Planner()
        self.now = 100.0
        self.functions = {function.name: function for function in functions}
        self.figures: dict[str, dict[str, Any]] = {}
        self.refusal = ""
        self.tried: list[float] = []
        self.scaled: list[tuple[str, int]] = []

    def put(self, name: str = "add", **changed) -> None:
        self.functions[name] = deployed(self.functions[name], **changed)

    def passes(self, seconds: float = STEP, *, blind: bool = False, epoch: str = "1") -> list[str]:
        said: list[str] = []
        for _ in range(round(seconds / STEP)):
            self.now += STEP
            said += self._obey(self.plan.observe([*self.functions.values()], self.now))
            about = {
                name: {"free": function.wanted, **self.figures.get(name, {})}
                for name, function in self.functions.items()
            }
            status = None if blind else {"epoch": epoch, "functions": about}
            said += self._obey(self.plan.on_status(status, self.now))
        return said

    def demands(self, name: str = "add", **figures) -> list[str]:
        return self._obey(self.plan.on_demand({name: figures}, self.now))

    def wanted(self, name: str = "add") -> int:
        return self.functions[name].wanted

    def told(self, name: str = "add"):
        return self.snapshot(name)["scaling"]

    def snapshot(self, name: str = "add"):
        told = json.loads(self.plan.snapshot(self.now, 1700000000.0))["functions"][name]
        assert told["wanted"] == self.wanted(name)
        return told

    def _obey(self, commands: list[Any]) -> list[str]:
        for command in commands:
            if isinstance(command, SetReplicas):
                self.tried.append(self.now)
                if self.refusal:
                    self.plan.on_scale_failed(command.name, self.refusal, self.now)
                    continue
                self.scaled.append((command.name, command.replicas))
                self.put(command.name, wanted=command.replicas, running=command.replicas)
                self.plan.on_scaled(command.name, command.replicas, self.now)
        return [command.text for command in commands if isinstance(command, LogMessage)]


@pytest.mark.parametrize(
    ("settings", "figures", "expected"),
    [
        ({"isolation": "none"}, {}, 3),
        ({"isolation": "none", "limit_cpu": 0.25}, {}, 9),
        ({"isolation": "none"}, {"uncontended_s": None, "cpu_share": 0.0}, 10),  # an earlier router
        ({"isolation": "none"}, {"visits": True}, 10),
        ({"isolation": "none"}, {"uncontended_s": 0.001, "cpu_share": 0.1}, 10),
        ({"isolation": "process"}, {"uncontended_s": 0.001, "cpu_share": 0.1}, 4),
        ({"isolation": "container"}, {}, 10),
    ],
)
def test_the_cap_for_the_cores_allows_for_cpu_limits_and_forks(
    settings: dict[str, Any], figures: dict[str, Any], expected: int
) -> None:
    swarm = Swarm(add(**settings))
    swarm.passes()
    computing = {"service_s": 0.4, "uncontended_s": 0.1, "cpu_share": 1.0}
    swarm.demands(**{"queued": 58, "inflight": 2, "busy": 2, **computing, **figures})
    assert swarm.wanted() == expected  # at most 8 more start at a time


def test_waiting_calls_start_replicas_with_a_message_for_growth_and_for_shrinking() -> None:
    swarm = Swarm(add())
    assert swarm.passes(5) == ["found 1 function: add"]
    swarm.figures["add"] = {"queued": 58, "inflight": 2, "busy": 2, "free": 0}
    assert swarm.passes(5) == [
        "add: 2 → 10 replicas: 2 calls run and 58 wait, as its replicas start"
    ]
    assert swarm.scaled == [("add", 10)]
    swarm.figures["add"] = {}
    assert swarm.passes(STABILIZATION_WINDOW_S + 1) == [
        "add: 10 → 2 replicas: its minimum is 2",
    ]
    assert swarm.scaled == [("add", 10), ("add", 2)]


def test_a_demand_is_answered_without_a_look() -> None:
    swarm = Swarm(add(0, scale=ScalePolicy(min=0)))
    swarm.passes()
    swarm.demands(queued=1)
    assert swarm.scaled == [("add", 1)]
    swarm.demands(queued=1)
    assert swarm.scaled == [("add", 1)]
    assert swarm.demands("stranger", queued=1) == []


def test_the_snapshot_has_the_number_and_the_reason() -> None:
    swarm = Swarm(add())
    swarm.passes()
    swarm.figures["add"] = {"arrivals": 2.0, "service_s": 0.5, "recycle_s": 1.5}
    swarm.passes(10)
    assert swarm.told() == {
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
    swarm = Swarm(add(scale=ScalePolicy(min=0)))
    swarm.passes(5)
    swarm.put(wanted=0, running=0)
    swarm.passes(5)
    assert swarm.wanted() == 0


def test_a_function_scaled_to_zero_stays_there_until_the_next_call() -> None:
    swarm = Swarm(add(1, scale=ScalePolicy(min=0)))
    swarm.figures["add"] = {"arrivals": 2.0, "service_s": 0.5, "last_call_s": 1.0}
    swarm.passes(5)
    swarm.put(wanted=0, running=0)
    swarm.passes(5)
    assert swarm.wanted() == 0
    swarm.demands(queued=1, arrivals=2.0)
    assert swarm.wanted() > 0


def test_a_number_set_by_hand_is_reverted_and_reported_once() -> None:
    swarm = Swarm(add())
    swarm.passes(5)
    for theirs in (7, 0, 5):
        swarm.put(wanted=theirs, running=theirs)
        said = swarm.passes(5)
        assert swarm.wanted() == 2
        if theirs == 7:
            assert said == [
                (
                    "add: its number of replicas was set to 7, but the autoscaler decides: back to "
                    "2. `funker scale add=7` pins a number"
                )
            ]
        else:
            assert said == []
    assert len(swarm.scaled) == 3
    swarm.passes(MANUAL_CHANGE_LOG_INTERVAL_S)
    swarm.put(wanted=9)
    assert len(swarm.passes(5)) == 1


def test_the_number_that_a_deploy_leaves_is_gone_on_from() -> None:
    swarm = Swarm(add(0, scale=ScalePolicy(min=0, idle=30)))
    swarm.passes(100)
    swarm.put(wanted=1, running=1)  # to try the new handler
    assert swarm.passes(29) == ["add: 1 replica wanted (were 0)"]
    assert swarm.passes(5) == ["add: 1 → 0 replicas: no calls for 30 s"]
    swarm.put(wanted=3, running=3, image="add:2")
    swarm.passes(10)
    assert swarm.wanted() == 3


def test_a_pinned_number_stays_until_it_is_unpinned() -> None:
    swarm = Swarm(add())
    swarm.passes()
    swarm.put(wanted=5, running=5, pinned=True)
    swarm.figures["add"] = {"queued": 50}
    assert swarm.passes(5) == ["add: it is pinned at 5", "add: 5 replicas wanted (were 2)"]
    assert swarm.told()["reason"] == "pinned at 5"
    assert swarm.told()["pinned"]
    assert not swarm.scaled
    swarm.put(pinned=False)
    assert "is scaled automatically" in swarm.passes(5)[0]
    assert swarm.wanted() > 5


def test_edited_bounds_are_kept_to_at_once() -> None:
    swarm = Swarm(add())
    swarm.passes()
    swarm.put(scale=ScalePolicy(min=4, max=30))
    assert [line for line in swarm.passes(3) if "replicas:" in line] == [
        "add: 2 → 4 replicas: its minimum is 4"
    ]
    swarm.put(scale=ScalePolicy(min=1, max=3))
    swarm.passes(3)
    assert swarm.wanted() == 3


def test_a_number_that_cant_be_set_is_said_once_and_tried_ever_more_rarely() -> None:
    swarm = Swarm(add())
    swarm.passes()
    swarm.refusal = "the service has no number"
    swarm.figures["add"] = {"queued": 5, "busy": 2, "free": 0}
    said = swarm.passes(300)
    assert said == ["add: its number of replicas can't be set: the service has no number"]
    pauses = [b - a for a, b in zip(swarm.tried, swarm.tried[1:], strict=False)]
    assert pauses[:7] == [1, 2, 4, 8, 16, 32, MAX_RETRY_DELAY_S]
    swarm.refusal = ""
    assert any("2 → 5 replicas" in line for line in swarm.passes(MAX_RETRY_DELAY_S))


def test_a_sleeping_function_wakes_soon_after_the_swarm_has_a_leader_again() -> None:
    swarm = Swarm(add(wanted=0, running=0, scale=ScalePolicy(min=0)))
    swarm.refusal = "the swarm has no leader"
    swarm.figures["add"] = {"queued": 1, "free": 0}
    swarm.passes(35)
    swarm.refusal = ""
    swarm.passes(MAX_WAKE_RETRY_DELAY_S)
    assert swarm.scaled == [("add", 1)]


def test_a_service_deleted_during_scaling_is_no_problem() -> None:
    swarm = Swarm(add())
    swarm.passes()
    swarm.refusal = "the service add was removed meanwhile"
    swarm.demands(queued=5)
    del swarm.functions["add"]
    assert swarm.passes(5) == ["add is gone"]
    assert swarm.demands(queued=5) == []


def test_without_the_routers_figures_nothing_is_decided() -> None:
    swarm = Swarm(add(), add(name="mul", routed=False))
    swarm.passes()
    swarm.put(wanted=6)
    swarm.passes(5, blind=True)
    assert swarm.wanted() == 6
    swarm.figures["mul"] = {"queued": 5}
    swarm.passes(5)
    assert swarm.wanted() == 2
    assert swarm.wanted("mul") == 2


def test_a_new_router_has_heard_no_calls_so_idle_begins_anew() -> None:
    swarm = Swarm(add(1, scale=ScalePolicy(min=0, idle=30)))
    swarm.passes(20)
    swarm.passes(29, epoch="2")
    assert swarm.wanted() == 1
    swarm.passes(2, epoch="2")
    assert swarm.wanted() == 0


def test_a_function_with_exiting_replicas_is_reported_once_and_started_rarely() -> None:
    swarm = Swarm(add(3))
    swarm.passes()
    said, ran = [], 0
    for _ in range(600):
        there = swarm.wanted()
        ran += there
        ends = "replicas end: exit code 127" if there else ""
        swarm.put(failing=ends, problem=ends)
        swarm.figures["add"] = {"free": 0, "queued": 4}
        said += swarm.passes()
    assert ran * STEP < 60
    assert said == [
        "add: replicas end: exit code 127",
        "add: 3 → 4 replicas: 4 calls wait",
        "add: its replicas exit before they are ready: retrying with backoff",
        "add: 4 → 0 replicas: its replicas exit before they are ready: one starts after 5 s",
    ]
    swarm.put(failing="", problem="", image="add:2", wanted=1)  # it is repaired
    swarm.figures["add"] = {"free": 1}
    swarm.passes(20)
    assert swarm.wanted() == 2


def test_quick_recycling_isnt_taken_for_failure() -> None:
    swarm = Swarm(add(4))
    swarm.passes()
    swarm.put(failing="replicas end: exit code 137")  # a person has killed a replica
    for ended in range(60):
        swarm.figures["add"] = {"free": 0, "queued": 9, "calls": ended}
        swarm.passes()
        assert swarm.wanted() >= 4


def test_calls_of_a_broken_function_start_no_more_replicas() -> None:
    swarm = Swarm(add(1, scale=ScalePolicy()))
    swarm.passes()
    for ended in range(60):
        swarm.figures["add"] = {
            "free": 0,
            "calls": ended,
            "errors": ended,
            "failing": "ImportError",
            "arrivals": 5.0 if ended > 10 else 0.0,
        }
        swarm.passes()
    assert swarm.wanted() == 1


def test_two_growing_functions_share_the_possible_starts() -> None:
    swarm = Swarm(add(1, scale=ScalePolicy()), add(1, name="mul", scale=ScalePolicy()))
    swarm.passes()
    busy = {"free": 0, "busy": 1, "inflight": 1, "queued": 100}
    swarm.figures = {"add": busy, "mul": busy}
    swarm.passes()
    assert (swarm.wanted("add"), swarm.wanted("mul")) == (5, 5)


def test_a_limit_that_makes_calls_wait_is_said_once() -> None:
    swarm = Swarm(add(scale=ScalePolicy(min=2, max=2)))
    swarm.passes()
    swarm.figures["add"] = {"queued": 5, "inflight": 2, "busy": 2, "free": 0}
    said = swarm.passes(SATURATED_AFTER_S + 60)
    assert [line for line in said if "saturated" in line] == [
        f"add is saturated: {swarm.told()['saturated']}"
    ]
    swarm.figures["add"] = {}
    swarm.passes(SATURATION_LOG_INTERVAL_S / 2)
    assert not swarm.told()["saturated"]
    swarm.figures["add"] = {"queued": 5, "busy": 2, "free": 0}
    assert not swarm.passes(SATURATED_AFTER_S + 60)


def test_replicas_that_the_swarm_has_no_room_for_are_the_limit_and_not_the_maximum() -> None:
    swarm = Swarm(add(20, running=3, scale=ScalePolicy(max=20), problem="no suitable node"))
    swarm.figures["add"] = {"queued": 5, "inflight": 3, "busy": 3, "free": 0}
    swarm.passes(SATURATED_AFTER_S + 1)
    assert swarm.told()["limit"] == "machine"
    assert swarm.told()["saturated"].endswith("can't start: no suitable node")


def test_calls_that_may_not_run_at_once_need_no_more_replicas() -> None:
    swarm = Swarm(add(calls=CallPolicy(max_inflight=3)))
    swarm.passes()
    swarm.figures["add"] = {"queued": 50, "inflight": 2, "busy": 2, "free": 0}
    swarm.passes()
    assert swarm.wanted() == 3


#: Of 2 cores, which start 8 replicas at a time: 7.5 replicas are starting on average.
NEARLY_ALL = {"arrivals": 3.0, "service_s": 0.1, "recycle_s": 2.5}


@pytest.mark.parametrize(
    ("function", "figures", "is_told"),
    [
        (add(8), NEARLY_ALL, True),
        (add(8, scale=None), NEARLY_ALL, True),
        (add(8, pinned=True), NEARLY_ALL, True),
        (add(8), {**NEARLY_ALL, "recycle_s": 1.0}, False),
        (add(8), {**NEARLY_ALL, "recycle_s": None}, False),
        (add(8), {}, False),
        (add(8, cores=4), NEARLY_ALL, False),
        (add(8, isolation="process"), NEARLY_ALL, False),
    ],
)
def test_a_function_that_needs_nearly_all_starts_gets_a_hint_about_processes(
    function: DeployedFunction, figures: dict[str, Any], is_told: bool
) -> None:
    swarm = Swarm(function)
    swarm.figures["add"] = figures
    swarm.passes()
    hint = swarm.snapshot()["hint"]
    assert hint.startswith("3 calls a second need ") == is_told
    assert ("`funker deploy --isolation process`" in hint) == is_told


def test_a_saturated_function_gets_no_second_hint() -> None:
    swarm = Swarm(add(20))
    swarm.figures["add"] = {**NEARLY_ALL, "queued": 50, "free": 0, "busy": 1}
    swarm.passes(SATURATED_AFTER_S + 1)
    assert "--isolation process" in swarm.told()["saturated"]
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
    growths: dict[str, ScaleUp], room: int
) -> None:
    given = allocate_starts(growths, room)
    firsts = sum(1 for each in growths.values() if each.is_first and each.additional)
    assert all(0 <= given[name] <= growths[name].additional for name in growths)
    wishes = sum(each.additional for each in growths.values())
    assert min(room, wishes) <= sum(given.values()) <= max(room, firsts)
    for one in growths:
        for other in growths:
            level = growths[one].starting + given[one]
            is_fair = given[one] == growths[one].additional or (
                growths[other].starting + given[other] - level <= 1
                or given[other] <= growths[other].is_first
            )
            assert is_fair


@pytest.mark.parametrize("is_new", [True, False])
def test_a_deploy_s_first_replica_may_load_for_longer_than_the_idle_time(is_new: bool) -> None:
    swarm = Swarm(add(int(is_new), scale=ScalePolicy(min=0, idle=5)))
    if not is_new:
        swarm.passes(FIRST_REPLICA_TIMEOUT_S + 10)
        swarm.put(wanted=1, labels={NUMBER_LABEL: "2"})
    swarm.figures["add"] = {"free": 0}
    swarm.passes(60)
    assert swarm.wanted() == 1

    swarm.figures.clear()
    swarm.passes(6)
    assert swarm.wanted() == 0


@pytest.mark.parametrize("new_replica_works", [False, True])
def test_a_replica_that_is_stopping_does_not_end_the_wait_for_a_new_version(
    new_replica_works: bool,
) -> None:
    swarm = Swarm(add(1, scale=ScalePolicy(min=0, idle=2)))
    swarm.figures["add"] = {"free": 1}  # also after the scale to zero, while the replica stops
    swarm.passes(4)
    assert swarm.wanted() == 0
    swarm.put(wanted=1, labels={NUMBER_LABEL: "2"})
    swarm.passes(1)

    swarm.figures["add"] = {"free": int(new_replica_works)}
    swarm.passes(60)

    assert swarm.wanted() == (0 if new_replica_works else 1)


def test_a_replica_that_never_comes_is_given_up() -> None:
    swarm = Swarm(add(1, scale=ScalePolicy(min=0, idle=5)))
    swarm.figures["add"] = {"free": 0}
    swarm.passes(FIRST_REPLICA_TIMEOUT_S + 10)
    assert swarm.wanted() == 0


SLEEPS = ScalePolicy(min=0, max=30, idle=600)


def stack_with(replicas):
    """Return a swarm with a stack's function that has settled at this count."""
    swarm = Swarm(add(replicas, scale=SLEEPS, stack="shop", template="a"))
    swarm.figures["add"] = {"inflight": replicas, "busy": replicas, "free": 0}
    swarm.passes(20)
    swarm.figures["add"] = {}
    return swarm


@pytest.mark.parametrize("replicas", [0, 4])
@pytest.mark.parametrize("written", [0, 1, 2])
@pytest.mark.parametrize("change", [{}, {"updating": True}, {"scale": ScalePolicy(min=0, max=29)}])
def test_a_stack_deploy_with_the_same_template_keeps_the_count(replicas, written, change):
    swarm = stack_with(replicas)
    before = swarm.wanted()
    assert before >= replicas
    swarm.put(wanted=written, **change)
    swarm.passes()
    assert swarm.wanted() == before


@pytest.mark.parametrize("written", [1, 3])
def test_a_stack_s_new_template_is_verified_however_long_it_loads(written):
    swarm = Swarm(add(0, scale=ScalePolicy(min=0, idle=5), stack="shop", template="a"))
    swarm.passes(20)
    swarm.put(wanted=written, template="b")
    swarm.figures["add"] = {"free": 0}
    swarm.passes(30)
    assert swarm.wanted() == written
    swarm.figures["add"] = {}
    swarm.passes(10)
    assert swarm.wanted() == 0


@pytest.mark.parametrize(("replicas", "scaled"), [(0, 1), (4, 0)])
def test_a_stack_s_function_keeps_the_count_of_a_pin_that_was_never_observed(replicas, scaled):
    swarm = stack_with(replicas)
    swarm.put(wanted=scaled, was_pinned=True)
    swarm.passes(5)
    assert swarm.wanted() == scaled
