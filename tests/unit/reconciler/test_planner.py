"""The commands and reports that the reconciler's planner produces."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.backends.models import DeployedFunction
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
from tests.deployed import deployed

STEP = 0.5


def add(running: int = 3, wanted: int = 3, **fields) -> DeployedFunction:
    return deployed(wanted=wanted, running=running, **fields)


def texts(commands: list[Command]) -> list[str]:
    return [command.text for command in commands if isinstance(command, LogMessage)]


class Watched:
    """A planner that sees a function in steps of half a second."""

    def __init__(self) -> None:
        self.plan = Planner()
        self.now = 100.0
        self.revivals: list[float] = []

    def sees(
        self,
        *observed: DeployedFunction,
        seconds: float = STEP,
        status: dict[str, Any] | None = None,
    ) -> list[str]:
        said = []
        for _ in range(round(seconds / STEP)):
            self.now += STEP
            commands = [
                *self.plan.observe(observed, self.now),
                *self.plan.on_status(status, self.now),
            ]
            self.revivals += [self.now for each in commands if isinstance(each, RepairReplicas)]
            said += texts(commands)
        return said


@pytest.fixture
def watched() -> Watched:
    return Watched()


def test_the_first_look_is_reported_in_a_single_line(watched: Watched) -> None:
    assert watched.sees(add(), add(name="mul")) == ["found 2 functions: add, mul"]
    assert watched.sees(add(), add(name="mul"), seconds=60) == []
    many = Watched().sees(*(add(name=f"f{n:02}") for n in range(20)))
    assert many == ["found 20 functions: f00, f01, f02, f03, f04, f05, f06, f07, ..."]
    assert Watched().sees() == ["found no functions"]


def test_each_change_is_said_once(watched: Watched) -> None:
    watched.sees()
    assert watched.sees(add(wanted=1), seconds=5) == ["add is new: 1 replica wanted"]
    assert watched.sees(add(wanted=5, running=5)) == ["add: 5 replicas wanted (were 1)"]
    image = add(wanted=5, running=5, image="add:2")
    assert watched.sees(image, seconds=5) == ["add: its image is add:2"]
    assert watched.sees(seconds=5) == ["add is gone"]
    assert watched.sees(add()) == ["add is new: 3 replicas wanted"]


def test_replicas_that_are_missing_for_a_moment_are_left_to_the_swarm(watched: Watched) -> None:
    for _ in range(20):
        watched.sees(add(running=2), seconds=REPAIR_GRACE_S)
        watched.sees(add(running=3))
    assert watched.revivals == []


def test_a_function_of_which_replicas_stay_away_is_revived_ever_more_rarely(
    watched: Watched,
) -> None:
    watched.sees(add(running=1), seconds=300)
    pauses = [b - a for a, b in zip(watched.revivals, watched.revivals[1:], strict=False)]
    assert watched.revivals[0] == 100.0 + STEP + REPAIR_GRACE_S
    assert pauses[:6] == [REPAIR_DELAY_S, 4, 8, 16, 32, MAX_REPAIR_DELAY_S]
    assert set(pauses[6:]) <= {MAX_REPAIR_DELAY_S}


def test_a_try_that_helped_is_followed_by_the_next_at_once(watched: Watched) -> None:
    watched.sees(add(running=1), seconds=100)
    before = watched.now
    watched.revivals.clear()
    watched.sees(add(running=2), seconds=20)
    assert watched.revivals[0] <= before + REPAIR_DELAY_S
    pauses = [b - a for a, b in zip(watched.revivals, watched.revivals[1:], strict=False)]
    assert pauses[:2] == [REPAIR_DELAY_S, 4]


def test_a_function_that_was_complete_again_is_revived_without_delay(watched: Watched) -> None:
    watched.sees(add(running=1), seconds=100)
    watched.sees(add())
    watched.revivals.clear()
    watched.sees(add(running=1), seconds=REPAIR_GRACE_S + STEP)
    assert len(watched.revivals) == 1


def test_a_function_scaled_to_zero_is_not_revived(watched: Watched) -> None:
    watched.sees(add(running=0, wanted=0), seconds=30)
    assert watched.revivals == []


def test_a_function_of_which_too_many_stay_is_revived_ever_more_rarely(watched: Watched) -> None:
    watched.sees(add(running=2, wanted=0), seconds=30)
    pauses = [b - a for a, b in zip(watched.revivals, watched.revivals[1:], strict=False)]
    assert pauses[:3] == [REPAIR_DELAY_S, 4, 8]


def test_an_update_may_run_more_than_are_wanted(watched: Watched) -> None:
    watched.sees(add(running=5, updating=True), seconds=30)
    assert watched.revivals == []


def test_a_problem_that_comes_and_goes_is_reported_once(watched: Watched) -> None:
    watched.sees(add())
    bad = add(problem="no suitable node")
    said = []
    for _ in range(20):
        said += watched.sees(bad, seconds=2) + watched.sees(add(), seconds=RESOLVED_AFTER_S - 1)
    assert said == ["add: no suitable node"]
    assert watched.sees(add(), seconds=RESOLVED_AFTER_S) == ["add: all problems are resolved"]
    assert watched.sees(bad, seconds=5) == ["add: no suitable node"]


def test_two_troubles_by_turns_are_said_once_each(watched: Watched) -> None:
    watched.sees(add())
    said = []
    for _ in range(10):
        said += watched.sees(add(problem="one")) + watched.sees(add(problem="other"))
    assert said == ["add: one", "add: other"]


def test_problems_known_to_the_router_are_reported_too(watched: Watched) -> None:
    watched.sees(add())
    status = {"epoch": "1", "functions": {"add": {"failing": "No module named 'numpy'"}}}
    assert watched.sees(add(), status=status, seconds=5) == [
        "add: its handler can't be loaded: No module named 'numpy'"
    ]
    healed = {"epoch": "1", "functions": {"add": {"failing": None}}}
    assert watched.sees(add(), status=healed, seconds=RESOLVED_AFTER_S) == [
        "add: all problems are resolved"
    ]


def test_a_router_that_restarted_is_noticed_by_its_epoch(watched: Watched) -> None:
    watched.sees(add(), status={"epoch": "1", "functions": {}})
    assert watched.sees(add(), status=None, seconds=5) == []
    second = {"epoch": "2", "functions": {}}
    assert watched.sees(add(), status=second) == ["the router has restarted (epoch 2)"]
    assert watched.sees(add(), status=second, seconds=5) == []


def test_a_function_that_cant_join_the_router_is_named_once(watched: Watched) -> None:
    watched.sees()
    said = watched.sees(add(routed=False), seconds=5)
    assert said[0] == "add is new: 3 replicas wanted"
    assert len(said) == 2
    assert "can't join the router" in said[1]
    assert watched.sees(add())[0] == "add: its replicas can join the router now"


def test_each_result_of_a_revival_is_reported_once(watched: Watched) -> None:
    watched.sees(add(running=0), seconds=10)
    assert "restart policy" in texts(watched.plan.on_repaired("add"))[0]
    assert watched.plan.on_repaired("add") == []
    assert texts(watched.plan.on_repair_failed("add", "no")) == [
        "add: its replicas can't be started: no"
    ]
    assert watched.plan.on_repair_failed("add", "no") == []


def test_a_snapshot_has_functions_and_keys(watched: Watched) -> None:
    calls = CallPolicy(idempotent=True, retries=2, backoff=0.5, max_inflight=7)
    fields = {"names": ("add",), "running": 2, "image": "add:1", "problem": "slow"}
    fields["labels"] = {"funker.http.host": "shop.example.com", "io.funker.version": "3"}
    fields["triggers"] = Triggers(subscribe="orders.*")
    fields["max_body"] = 2**26
    watched.sees(add(name="shop_add", calls=calls, **fields))
    watched.plan.record_lost_nodes(["node3"], watched.now - 40)
    watched.plan.record_lost_nodes(["node3"], watched.now)
    assert json.loads(watched.plan.snapshot(watched.now, 1700000000.0)) == {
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
                "problem": "slow",
                "http": {"host": "shop.example.com"},
                "triggers": {"subscribe": ["orders.*"]},
                "warned": False,
                "sleeps": False,
                "timeout_s": 60.0,
                "hint": "",
                "calls": {
                    "idempotent": True,
                    "retries": 2,
                    "backoff": 0.5,
                    "max_inflight": 7,
                    "max_body": 2**26,
                },
                "scaling": None,
            }
        },
        "keys": [],
        "environments": [],
        "jobs_problem": None,
        "facts": [{"kind": "node", "function": "", "why": "node3", "age_s": 40.0}],
    }


def test_the_gateway_hears_of_each_address_only_once(watched: Watched) -> None:
    labels = {"funker.http.host": "shop.example.com"}
    late = add(name="late", created=2.0, labels=labels)
    said = watched.sees(late, add(name="shop", created=1.0, labels=labels))
    assert said[-1] == "late: shop.example.com belongs to shop, which is older"
    functions = json.loads(watched.plan.snapshot(watched.now, 1700000000.0))["functions"]
    assert functions["shop"]["http"] == {"host": "shop.example.com"}
    assert functions["late"]["http"] == {}
    watched.sees(late)
    functions = json.loads(watched.plan.snapshot(watched.now, 1700000000.0))["functions"]
    assert functions["late"]["http"] == {"host": "shop.example.com"}


def test_a_function_being_deployed_is_in_the_snapshot_before_the_first_look_shows_it(
    watched: Watched,
) -> None:
    """So its calls wait for the first replica."""
    watched.sees(add())
    coming = [add(running=0, wanted=1), add(name="mul", running=0, wanted=2)]
    told = json.loads(watched.plan.snapshot(watched.now, 1700000000.0, coming))["functions"]
    assert {name: (each["wanted"], each["running"]) for name, each in told.items()} == {
        "add": (3, 3),
        "mul": (2, 0),
    }


def test_keys_are_in_the_snapshot_until_they_expire(watched: Watched) -> None:
    watched.plan.keys = [Key("shop", "p" * 40, call=("add",), expires=9.0), Key("mail", "q" * 40)]
    told = [json.loads(watched.plan.snapshot(watched.now, unix))["keys"] for unix in (8.9, 9.0)]
    assert [[Key.from_json(key).name for key in keys] for keys in told] == [
        ["shop", "mail"],
        ["mail"],
    ]


def test_edited_policies_are_said_once(watched: Watched) -> None:
    watched.sees(add())
    scaled = add(scale=ScalePolicy(min=0, max=9, idle=60))
    assert watched.sees(scaled, seconds=5) == [
        "add: it is scaled automatically, from 0 to 9, to zero after 60 s, with a headroom of 1"
    ]
    pinned = add(scale=scaled.spec.scale, pinned=True)
    assert watched.sees(pinned, seconds=5) == ["add: it is pinned at 3"]
    assert watched.sees(add(), seconds=5) == ["add: it has a fixed number of replicas"]
    assert watched.sees(add(calls=CallPolicy(retries=2)), seconds=5) == [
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
def test_whatever_happens_nothing_is_done_or_said_without_end(
    looks: list[tuple[int, int, str, bool]],
) -> None:
    watched = Watched()
    wanted_before = None
    for running, wanted, problem, there in looks:
        tried = len(watched.revivals)
        function = add(running=running, wanted=wanted, problem=problem)
        watched.sees(*([function] if there else []))
        if not there or running == wanted:
            assert len(watched.revivals) == tried
        wanted_before = wanted if there else None
    pauses = [b - a for a, b in zip(watched.revivals, watched.revivals[1:], strict=False)]
    assert all(pause >= REPAIR_DELAY_S for pause in pauses)
    if wanted_before is not None:
        # Without changes there are no more messages.
        last = add(running=3, wanted=wanted_before)
        watched.sees(last, seconds=2 * RESOLVED_AFTER_S)
        assert watched.sees(last, seconds=60) == []


@given(st.integers(0, 2), st.integers(1, 200))
def test_a_function_with_missing_replicas_is_revived_again_and_again(
    running: int, steps: int
) -> None:
    watched = Watched()
    watched.sees(add(running=running), seconds=steps * STEP)
    tried = len(watched.revivals)
    watched.sees(add(running=running), seconds=REPAIR_GRACE_S + MAX_REPAIR_DELAY_S)
    assert len(watched.revivals) > tried


def test_a_function_without_replicas_keeps_the_reason_of_its_last_failed_start(
    watched: Watched,
) -> None:
    def told() -> dict[str, Any]:
        return json.loads(watched.plan.snapshot(0.0, 0.0))["functions"]["add"]

    def problem() -> str:
        assert not told()["warned"]
        return told()["problem"]

    settings = {"warnings": ("its grace is short",), "problem": "its grace is short"}
    watched.sees(add(wanted=1, running=0, problem="No such image: add@sha256:1"))
    watched.sees(add(wanted=0, running=0))
    assert problem() == "its last replica couldn't start: No such image: add@sha256:1"
    watched.sees(add(wanted=1, running=1))
    watched.sees(add(wanted=0, running=0))
    assert problem() == ""
    watched.sees(add(wanted=1, running=0, **settings))
    watched.sees(add(wanted=0, running=0, **settings))
    assert (told()["problem"], told()["warned"]) == ("its grace is short", True)


def test_errors_from_a_lost_node_lead_to_no_advice_to_roll_back(
    watched: Watched,
) -> None:
    def hint(image: str, calls: int, errors: int, faults: int) -> str:
        counts = {"calls": calls, "errors": errors, "faults": faults}
        watched.sees(add(image=image), status={"epoch": "1", "functions": {"add": counts}})
        return str(json.loads(watched.plan.snapshot(0.0, 0.0))["functions"]["add"]["hint"])

    assert hint("add:1", 0, 0, 0) == ""
    assert hint("add:1", 100, 0, 0) == ""
    assert hint("add:2", 100, 0, 0) == ""
    assert hint("add:2", 150, 30, 0) == ""
    assert "`funker rollback add`" in hint("add:2", 200, 60, 30)
