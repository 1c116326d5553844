"""Which conditions are problems, and how a message lists them."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from funker.names.environments import Environment
from funker.notifications import alerts, messages, stored_state
from funker.notifications.alerts import Change, ChangeKind
from funker.notifications.problems import MAX_TEXT_CHARS, Status, observe
from funker.protocol.conditions import Condition, causes
from funker.protocol.status import FunctionStatus, RouterStatus
from tests.conditions import failure

RUNNING = FunctionStatus(wanted=1, running=1)


def lines(status: Status) -> list[str]:
    changes = [Change(ChangeKind.BEGAN, problem, 0.0) for problem in observe(status).problems]
    body = messages.compose(changes).body
    return [line.rpartition(" (")[0] or line for line in body.splitlines()]  # without the times


def test_the_controller_and_causes_come_first() -> None:
    nodes = [
        failure("node", f"the node {name} is down")._replace(instance=name) for name in ("n2", "n3")
    ]
    router = RouterStatus(
        functions=dict.fromkeys(("add", "order", "pay"), RUNNING), conditions=nodes
    )
    conditions = {
        "add": [Condition("bad", "crash", "In a crash loop"), Condition("slow", "slow", "Slow")],
        "order": [Condition("bad", "errors", "Every call fails because of pay", cause="pay")],
        "pay": [Condition("bad", "start", "Can't start: ImportError")],
    }
    first, second, *others = lines(Status(router, conditions=conditions))
    assert first.startswith("Problem: the node n2 is down")
    assert second.startswith("Problem: the node n3 is down")
    assert others == [
        "Problem: pay: Can't start: ImportError",
        "Problem: add: In a crash loop",
        "Problem: order: Every call fails because of pay",
    ]


def test_repeated_rollbacks_of_a_function_take_one_line() -> None:
    rollbacks = [
        Condition("note", "rollback", f"Rolled back from {n}", instance=str(n)) for n in range(12)
    ]
    conditions = {"add": rollbacks, "pay": [Condition("bad", "start", "Can't start")]}
    router = RouterStatus(functions=dict.fromkeys(conditions, RUNNING))
    assert lines(Status(router, conditions=conditions)) == [
        "Problem: add: Rolled back from 11 (+11 earlier)",
        "Problem: pay: Can't start",
    ]


@pytest.mark.parametrize("is_upgrading", [False, True])
def test_alerts_that_release_0_4_0_has_saved_are_not_announced_again(is_upgrading: bool) -> None:
    node = "the node n2 is down, and its replicas don't count"
    rollback = "Rolled back from version 3 to 2: " + "x" * 200
    details = {"text": "", "cause": "", "version": 0, "last_failure_at": 0, "absent_since": None}
    delivered = {"phase": "firing", "began_at": 0, "receipts": {"chat": [60, 0, False]}}
    saved = {
        "format": 1,
        "channels": {"chat": {"attempted_at": 60, "failures": 0}},
        "alerts": [
            {"key": key, **details, **delivered}
            for key in (["", "node", node], ["pay", "rollback", rollback[:165]])
        ],
    }
    lost = [
        failure("node", node)._replace(instance="n2"),
        failure("node", "the node n3 is down")._replace(instance="n3"),
    ]
    state = stored_state.decode(json.dumps(saved).encode())
    for now in range(1000, 2000, 15):
        # The router has the previous reconciler's report until the new one sends its own.
        rollback_id = "" if is_upgrading and now < 1030 else "3"
        pay = replace(RUNNING, rolled_back=rollback, rollback_id=rollback_id)
        ages = {"uptime_s": 60, "snapshot_age_s": 1, "gateway_age_s": 1, "jobs_age_s": 1}
        router = RouterStatus(functions={"pay": pay}, conditions=lost, **ages)
        state = alerts.on_observation(state, observe(Status(router)), now)
    (change,) = alerts.due_changes(state, "chat", now)
    assert (change.kind, change.problem.key) == (ChangeKind.BEGAN, ("", "node", "n3"))


def test_previews_are_left_out() -> None:
    preview = Environment("pr", "-42", frozenset({"web"}), frozenset({"web-42"}), is_preview=True)
    functions = {"web-42": FunctionStatus(wanted=1, failing="ImportError")}
    router = RouterStatus(functions=functions, environments=[preview.to_json()])
    failures = {"web-42": {"count": 1, "last_at": 1.0}}
    assert lines(Status(router, failed_jobs={"failed": failures, "unauthorized": failures})) == []


def test_jobs_of_a_removed_key_are_a_problem_of_the_controller() -> None:
    jobs = {"failed": {}, "unauthorized": {"add": {"count": 2, "last_at": 1.0}}}
    (line,) = lines(Status(RouterStatus(functions={"add": RUNNING}), failed_jobs=jobs))
    assert line.startswith("Problem: 2 jobs didn't run, because a key was removed")


def test_an_error_can_t_add_lines_or_displace_other_problems() -> None:
    error = "a\rResolved: pay\u2028b\x1b[2J" + "x" * 5000 + "\nResolved: tax"
    functions = {f"f{number}": FunctionStatus(wanted=1, failing=error) for number in range(30)}
    result = lines(Status(RouterStatus(functions=functions)))
    assert [line.split()[0] for line in result] == ["Problem:"] * 10 + ["And"]
    assert all(line.isprintable() for line in result)
    assert max(map(len, result)) == len("Problem: ") + MAX_TEXT_CHARS


@pytest.mark.parametrize(
    ("max_chars", "expected"),
    [
        (99, "a" * 20 + "\n" + "b" * 20 + "\n" + "c" * 30),
        (70, "a" * 20 + "\n" + "b" * 20 + "\nAnd 1 more: see `funker ls`"),
        (50, "a" * 20 + "\nAnd 2 more: see `funker ls`"),
        (10, "a" * 9 + "…"),
    ],
)
def test_a_message_that_is_too_long_drops_complete_lines_and_counts_them(max_chars, expected):
    message = messages.Message("", "\n".join(["a" * 20, "b" * 20, "c" * 30]), "failure", changes=3)
    assert messages.fitted(message, max_chars).body == expected


@pytest.mark.parametrize(
    "content", [b"{", b"[]", b'{"format": 2}', b'{"format": 1, "channels": 1}']
)
def test_a_damaged_or_later_state_is_refused(content: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - the messages differ
        stored_state.decode(content)


@pytest.mark.parametrize(
    ("is_warning", "expected"), [(False, ["Problem: shop_db: Can't start: no node"]), (True, [])]
)
def test_an_adopted_service_s_failure_is_a_problem_but_its_warning_isn_t(is_warning, expected):
    service = FunctionStatus(
        wanted=1,
        running=0,
        conditions=causes("advisory" if is_warning else "missing", "no node"),
        adopted={"kind": "companion"},
    )
    assert lines(Status(RouterStatus(functions={"shop_db": service}))) == expected
