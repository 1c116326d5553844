"""The commands and reports that the reconciler's planner produces."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.backends.models import DeployedFunction
from funker.protocol.conditions import causes
from funker.protocol.key_permissions import Key
from funker.reconciler.commands import Command, LogMessage, RepairReplicas
from funker.reconciler.planner import (
    MAX_REPAIR_DELAY_S,
    REPAIR_DELAY_S,
    REPAIR_GRACE_S,
    RESOLVED_AFTER_S,
    Planner,
)
from funker.spec import CallPolicy, ScalePolicy, Triggers
from funker.spec.environments import EnvironmentLabel
from tests.conditions import failure, problem_of, reported
from tests.deployed import deployed

STEP_S = 0.5


def add_function(running: int = 3, wanted: int = 3, **fields) -> DeployedFunction:
    return deployed(wanted=wanted, running=running, **fields)


def texts(commands: list[Command]) -> list[str]:
    return [command.text for command in commands if isinstance(command, LogMessage)]


class PlannerHarness:
    """A planner that sees a function in steps of half a second."""

    def __init__(self) -> None:
        self.planner = Planner()
        self.now = 100.0
        self.repair_times: list[float] = []

    def observe(
        self,
        *observed: DeployedFunction,
        seconds: float = STEP_S,
        status: dict[str, Any] | None = None,
    ) -> list[str]:
        log = []
        for _ in range(round(seconds / STEP_S)):
            self.now += STEP_S
            commands = [
                *self.planner.observe(observed, self.now),
                *self.planner.on_status(status, self.now),
            ]
            self.repair_times += [
                self.now for command in commands if isinstance(command, RepairReplicas)
            ]
            log += texts(commands)
        return log


@pytest.fixture
def harness() -> PlannerHarness:
    return PlannerHarness()


def test_the_first_observation_is_reported_in_a_single_line(harness: PlannerHarness) -> None:
    assert harness.observe(add_function(), add_function(name="mul")) == [
        "found 2 functions: add, mul"
    ]
    assert harness.observe(add_function(), add_function(name="mul"), seconds=60) == []
    many = PlannerHarness().observe(*(add_function(name=f"f{n:02}") for n in range(20)))
    assert many == ["found 20 functions: f00, f01, f02, f03, f04, f05, f06, f07, ..."]
    assert PlannerHarness().observe() == ["found no functions"]


def test_each_change_is_logged_once(harness: PlannerHarness) -> None:
    harness.observe()
    assert harness.observe(add_function(wanted=1), seconds=5) == ["add is new: 1 replica wanted"]
    assert harness.observe(add_function(wanted=5, running=5)) == ["add: 5 replicas wanted (were 1)"]
    image = add_function(wanted=5, running=5, image="add:2")
    assert harness.observe(image, seconds=5) == ["add: its image is add:2"]
    assert harness.observe(seconds=5) == ["add is gone"]
    assert harness.observe(add_function()) == ["add is new: 3 replicas wanted"]


def test_replicas_that_are_missing_for_a_moment_are_left_to_the_swarm(
    harness: PlannerHarness,
) -> None:
    for _ in range(20):
        harness.observe(add_function(running=2), seconds=REPAIR_GRACE_S)
        harness.observe(add_function(running=3))
    assert harness.repair_times == []


def test_missing_replicas_are_repaired_with_increasing_backoff(
    harness: PlannerHarness,
) -> None:
    harness.observe(add_function(running=1), seconds=300)
    delays = [b - a for a, b in zip(harness.repair_times, harness.repair_times[1:], strict=False)]
    assert harness.repair_times[0] == 100.0 + STEP_S + REPAIR_GRACE_S
    assert delays[:6] == [REPAIR_DELAY_S, 4, 8, 16, 32, MAX_REPAIR_DELAY_S]
    assert set(delays[6:]) <= {MAX_REPAIR_DELAY_S}


def test_a_repair_that_helped_resets_the_backoff(harness: PlannerHarness) -> None:
    harness.observe(add_function(running=1), seconds=100)
    before = harness.now
    harness.repair_times.clear()
    harness.observe(add_function(running=2), seconds=20)
    assert harness.repair_times[0] <= before + REPAIR_DELAY_S
    delays = [b - a for a, b in zip(harness.repair_times, harness.repair_times[1:], strict=False)]
    assert delays[:2] == [REPAIR_DELAY_S, 4]


def test_a_full_recovery_resets_the_repair_backoff(
    harness: PlannerHarness,
) -> None:
    harness.observe(add_function(running=1), seconds=100)
    harness.observe(add_function())
    harness.repair_times.clear()
    harness.observe(add_function(running=1), seconds=REPAIR_GRACE_S + STEP_S)
    assert len(harness.repair_times) == 1


def test_a_function_scaled_to_zero_is_not_repaired(harness: PlannerHarness) -> None:
    harness.observe(add_function(running=0, wanted=0), seconds=30)
    assert harness.repair_times == []


def test_surplus_replicas_are_repaired_with_increasing_backoff(
    harness: PlannerHarness,
) -> None:
    harness.observe(add_function(running=2, wanted=0), seconds=30)
    delays = [b - a for a, b in zip(harness.repair_times, harness.repair_times[1:], strict=False)]
    assert delays[:3] == [REPAIR_DELAY_S, 4, 8]


def test_an_update_may_run_more_than_are_wanted(harness: PlannerHarness) -> None:
    harness.observe(add_function(running=5, updating=True), seconds=30)
    assert harness.repair_times == []


def test_a_problem_that_comes_and_goes_is_reported_once(harness: PlannerHarness) -> None:
    harness.observe(add_function())
    bad = add_function(conditions=causes("missing", "no suitable node"))
    log = []
    for _ in range(20):
        log += harness.observe(bad, seconds=2) + harness.observe(
            add_function(), seconds=RESOLVED_AFTER_S - 1
        )
    assert log == ["add: no suitable node"]
    assert harness.observe(add_function(), seconds=RESOLVED_AFTER_S) == [
        "add: all problems are resolved"
    ]
    assert harness.observe(bad, seconds=5) == ["add: no suitable node"]


def test_two_alternating_problems_are_logged_once_each(harness: PlannerHarness) -> None:
    harness.observe(add_function())
    log = []
    for _ in range(10):
        log += harness.observe(add_function(conditions=causes("missing", "one"))) + harness.observe(
            add_function(conditions=causes("missing", "other"))
        )
    assert log == ["add: one", "add: other"]


def test_problems_known_to_the_router_are_reported_too(harness: PlannerHarness) -> None:
    harness.observe(add_function())
    status = {"epoch": "1", "functions": {"add": {"failing": "No module named 'numpy'"}}}
    assert harness.observe(add_function(), status=status, seconds=5) == [
        "add: its handler can't be loaded: No module named 'numpy'"
    ]
    healed = {"epoch": "1", "functions": {"add": {"failing": None}}}
    assert harness.observe(add_function(), status=healed, seconds=RESOLVED_AFTER_S) == [
        "add: all problems are resolved"
    ]


def test_a_router_that_restarted_is_noticed_by_its_epoch(harness: PlannerHarness) -> None:
    harness.observe(add_function(), status={"epoch": "1", "functions": {}})
    assert harness.observe(add_function(), status=None, seconds=5) == []
    second = {"epoch": "2", "functions": {}}
    assert harness.observe(add_function(), status=second) == ["the router has restarted (epoch 2)"]
    assert harness.observe(add_function(), status=second, seconds=5) == []


def test_a_function_that_cant_join_the_router_is_named_once(harness: PlannerHarness) -> None:
    harness.observe()
    log = harness.observe(add_function(routed=False), seconds=5)
    assert log[0] == "add is new: 3 replicas wanted"
    assert len(log) == 2
    assert "can't join the router" in log[1]
    assert harness.observe(add_function())[0] == "add: its replicas can join the router now"


def test_each_result_of_a_repair_is_reported_once(harness: PlannerHarness) -> None:
    harness.observe(add_function(running=0), seconds=10)
    assert "restart policy" in texts(harness.planner.on_repaired("add"))[0]
    assert harness.planner.on_repaired("add") == []
    assert texts(harness.planner.on_repair_failed("add", "no")) == [
        "add: its replicas can't be started: no"
    ]
    assert harness.planner.on_repair_failed("add", "no") == []


def test_a_snapshot_has_functions_and_keys(harness: PlannerHarness) -> None:
    calls = CallPolicy(idempotent=True, retries=2, backoff=0.5, max_inflight=7)
    fields = {"names": ("add",), "running": 2, "image": "add:1"}
    fields["conditions"] = causes("missing", "slow")
    fields["labels"] = {"funker.http.host": "shop.example.com", "io.funker.version": "3"}
    fields["triggers"] = Triggers(subscribe="orders.*")
    fields["max_body"] = 2**26
    harness.observe(add_function(name="shop_add", calls=calls, **fields))
    harness.planner.conditions = [failure("node")]
    assert json.loads(harness.planner.snapshot(harness.now, 1700000000.0)) == {
        "functions": {
            "shop_add": {
                "names": ["add"],
                "wanted": 3,
                "running": 2,
                "image": "add:1",
                "digest": "",
                "created": 0.0,
                "version": 3,
                "updating": False,
                "rolled_back": "",
                "routed": True,
                **reported(missing="slow"),
                "http": {"host": "shop.example.com", "hide_errors": True},
                "triggers": {"subscribe": ["orders.*"]},
                "sleeps": False,
                "timeout_s": 60.0,
                "hint": "",
                "calls": {
                    "idempotent": True,
                    "retries": 2,
                    "backoff": 0.5,
                    "max_inflight": 7,
                    "max_body": 2**26,
                    "workflow": False,
                    "job_rate": "",
                },
                "scaling": None,
            }
        },
        "keys": [],
        "environments": [],
        "nat_networks": [],
        "conditions": [failure("node").to_json()],
    }


def test_a_host_that_two_functions_claim_goes_to_the_older_one(harness: PlannerHarness) -> None:
    labels = {"funker.http.host": "shop.example.com"}
    late = add_function(name="late", created=2.0, labels=labels)
    log = harness.observe(late, add_function(name="shop", created=1.0, labels=labels))
    assert log[-1] == "late: shop.example.com belongs to shop, which is older"
    functions = json.loads(harness.planner.snapshot(harness.now, 1700000000.0))["functions"]
    assert functions["shop"]["http"] == {"host": "shop.example.com", "hide_errors": True}
    assert functions["late"]["http"] == {"hide_errors": True}
    harness.observe(late)
    functions = json.loads(harness.planner.snapshot(harness.now, 1700000000.0))["functions"]
    assert functions["late"]["http"] == {"host": "shop.example.com", "hide_errors": True}


def test_a_function_being_deployed_is_in_the_snapshot_before_it_is_observed(
    harness: PlannerHarness,
) -> None:
    """So its calls wait for the first replica."""
    harness.observe(add_function())
    coming = [add_function(running=0, wanted=1), add_function(name="mul", running=0, wanted=2)]
    reported = json.loads(harness.planner.snapshot(harness.now, 1700000000.0, coming))["functions"]
    assert {name: (entry["wanted"], entry["running"]) for name, entry in reported.items()} == {
        "add": (3, 3),
        "mul": (2, 0),
    }


def test_keys_are_in_the_snapshot_until_they_expire(harness: PlannerHarness) -> None:
    harness.planner.keys = [
        Key("shop", "p" * 40, call=("add",), expires=9.0),
        Key("mail", "q" * 40),
    ]
    reported = [
        json.loads(harness.planner.snapshot(harness.now, unix))["keys"] for unix in (8.9, 9.0)
    ]
    assert [[Key.from_json(key).name for key in keys] for keys in reported] == [
        ["shop", "mail"],
        ["mail"],
    ]


def test_edited_policies_are_logged_once(harness: PlannerHarness) -> None:
    harness.observe(add_function())
    scaled = add_function(scale=ScalePolicy(min=0, max=9, idle=60))
    assert harness.observe(scaled, seconds=5) == [
        "add: it is scaled automatically, from 0 to 9, to zero after 60 s, with a headroom of 1"
    ]
    pinned = add_function(scale=scaled.spec.scale, pinned=True)
    assert harness.observe(pinned, seconds=5) == ["add: it is pinned at 3"]
    assert harness.observe(add_function(), seconds=5) == ["add: it has a fixed number of replicas"]
    assert harness.observe(add_function(calls=CallPolicy(retries=2)), seconds=5) == [
        "add: its calls are not idempotent, retries 2 after 0.2 s"
    ]


@given(
    st.lists(
        st.tuples(
            st.integers(0, 3), st.integers(0, 3), st.sampled_from(["", "a", "b"]), st.booleans()
        ),
        max_size=200,
    )
)
def test_repairs_are_rate_limited_and_log_messages_stop_for_any_observations(
    observations: list[tuple[int, int, str, bool]],
) -> None:
    harness = PlannerHarness()
    wanted_before = None
    for running, wanted, problem, exists in observations:
        repairs = len(harness.repair_times)
        function = add_function(
            running=running, wanted=wanted, conditions=causes("missing", problem)
        )
        harness.observe(*([function] if exists else []))
        if not exists or running == wanted:
            assert len(harness.repair_times) == repairs
        wanted_before = wanted if exists else None
    delays = [b - a for a, b in zip(harness.repair_times, harness.repair_times[1:], strict=False)]
    assert all(delay >= REPAIR_DELAY_S for delay in delays)
    if wanted_before is not None:
        # Without changes there are no more messages.
        last = add_function(running=3, wanted=wanted_before)
        harness.observe(last, seconds=2 * RESOLVED_AFTER_S)
        assert harness.observe(last, seconds=60) == []


@given(st.integers(0, 2), st.integers(1, 200))
def test_a_function_with_missing_replicas_is_repaired_indefinitely(
    running: int, steps: int
) -> None:
    harness = PlannerHarness()
    harness.observe(add_function(running=running), seconds=steps * STEP_S)
    repairs = len(harness.repair_times)
    harness.observe(add_function(running=running), seconds=REPAIR_GRACE_S + MAX_REPAIR_DELAY_S)
    assert len(harness.repair_times) > repairs


def test_a_function_without_replicas_keeps_the_reason_of_its_last_failed_start(
    harness: PlannerHarness,
) -> None:
    def entry() -> dict[str, Any]:
        return json.loads(harness.planner.snapshot(0.0, 0.0))["functions"]["add"]

    def problem() -> str:
        return problem_of(entry())

    settings = {"conditions": causes("advisory", "its grace is short")}
    harness.observe(
        add_function(
            wanted=1, running=0, conditions=causes("missing", "No such image: add@sha256:1")
        )
    )
    harness.observe(add_function(wanted=0, running=0))
    assert problem() == "its last replica couldn't start: No such image: add@sha256:1"
    harness.observe(add_function(wanted=1, running=1))
    harness.observe(add_function(wanted=0, running=0))
    assert problem() == ""
    harness.observe(add_function(wanted=1, running=0, **settings))
    harness.observe(add_function(wanted=0, running=0, **settings))
    assert entry()["conditions"] == reported(advisory="its grace is short")["conditions"]


def test_errors_from_a_lost_node_lead_to_no_advice_to_roll_back(
    harness: PlannerHarness,
) -> None:
    def hint(image: str, calls: int, errors: int, faults: int) -> str:
        counts = {"calls": calls, "errors": errors, "faults": faults}
        harness.observe(
            add_function(image=image), status={"epoch": "1", "functions": {"add": counts}}
        )
        return str(json.loads(harness.planner.snapshot(0.0, 0.0))["functions"]["add"]["hint"])

    assert hint("add:1", 0, 0, 0) == ""
    assert hint("add:1", 100, 0, 0) == ""
    assert hint("add:2", 100, 0, 0) == ""
    assert hint("add:2", 150, 30, 0) == ""
    assert "`funker rollback add`" in hint("add:2", 200, 60, 30)


def test_a_function_belongs_to_its_environment_while_its_first_deploy_is_pending():
    labels = EnvironmentLabel("shop", "preview/1", "-1", ("web",), branch="1").label()
    snapshot = json.loads(Planner().snapshot(0.0, 0.0, [deployed(name="web-1", labels=labels)]))
    assert [each["functions"] for each in snapshot["environments"]] == [["web-1"]]
