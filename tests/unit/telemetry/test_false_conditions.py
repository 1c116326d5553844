"""Each condition is shown while its fact is true, and not in a similar state where it is false."""

from __future__ import annotations

import pytest

from funker.protocol.status import RouterStatus
from funker.telemetry.controller_conditions import diagnose_controller
from funker.telemetry.function_conditions import diagnose_functions
from tests.conditions import failure, reported
from tests.unit.telemetry.test_function_conditions import ASLEEP, state

AWAKE = {"sleeps": True, "scaling": {"held_until": 60.0}}
SILENT, FREE = {"state": "suspect"}, {"state": "free"}
WORKER = {"adopted": {"kind": "worker"}}


@pytest.mark.parametrize(
    ("kind", "if_true", "if_false"),
    [
        ("crash", {"crash_loop": {"how": "exited"}}, {"crashes": 2}),
        ("unhealthy", {"free": 1, "unhealthy": 1}, {"free": 1, "health_problem": "once"}),
        (
            "refused",
            {"recent": {"calls": 9, "client_errors": 9}},
            {"recent": {"calls": 9, "client_errors": 8}},
        ),
        (
            "denied",
            {"recent": {"calls": 20, "refused": 21}},
            {"recent": {"calls": 20, "refused": 20}},
        ),
        (
            "abandoned",
            {"recent": {"calls": 40, "abandoned": 21}},
            {"recent": {"calls": 40, "abandoned": 20}},
        ),
        (
            "steps",
            {"recent": {"calls": 900, "step_failures": 90}},
            {"recent": {"calls": 900, "step_failures": 2}},
        ),
        ("circle", {"circle": ["shop"]}, {"queued": 9, "waiting_s": 9.0}),
        ("rollback", {"rolled_back": "Rolled back"}, {"rollout": {"outcome": "failed"}}),
        (
            "warning",
            WORKER | reported(advisory="no value"),
            WORKER | {"running": 0} | reported(missing="no node"),
        ),
        ("awake", AWAKE, AWAKE | {"wanted": 0, "running": 0}),
        ("stopped", {"wanted": 0, "running": 0}, ASLEEP),
        ("asleep", ASLEEP, ASLEEP | {"scaling": {"pinned": True}}),
        ("asleep", ASLEEP, ASLEEP | reported(wake="no node")),
        ("starting", {"running": 0}, {"running": 0, "failing": "no module x"}),
        ("starting", {"replicas": [SILENT]}, {"replicas": [SILENT, FREE]}),
        ("starting", {"without_replica_s": 8.0}, {"without_replica_s": 1.0}),
        ("starting", {"without_replica_s": 8.0}, {"without_replica_s": 8.0, "routed": False}),
    ],
)
def test_a_condition_follows_the_router_s_status(kind, if_true, if_false):
    conditions = diagnose_functions({"true": state(**if_true), "false": state(**if_false)})
    assert kind in [condition.kind for condition in conditions["true"]]
    assert kind not in [condition.kind for condition in conditions["false"]]


@pytest.mark.parametrize(
    ("kind", "facts"),
    [
        ("jobs", {"dead_jobs": {"shop": 1, "other": 0}}),
        ("answers", {"awaiting": {"shop": 1, "other": 0}}),
        ("unpushed", {"reports": [failure("unpushed", subject="shop")]}),
        ("schedule", {"reports": [failure("schedule", subject="shop", age_s=31.0)]}),
    ],
)
def test_a_condition_belongs_only_to_its_function(kind, facts):
    conditions = diagnose_functions({"shop": state(), "other": state()}, **facts)
    assert ([condition.kind for condition in conditions["shop"]], conditions["other"]) == (
        [kind],
        [],
    )


@pytest.mark.parametrize(
    ("kind", "similar"),
    [
        ("node", failure("node", age_s=5.0)),
        ("address", failure("address", age_s=5.0)),
        ("certificates", failure("certificates", age_s=5.0)),
        ("backup", failure("last_backup")._replace(level="note")),
        ("pull", failure("image", subject="shop", age_s=31.0)),
        ("paused", failure("due", subject="shop", age_s=31.0)),
    ],
)
def test_a_condition_of_the_controller_needs_its_own_report(kind, similar):
    (condition,) = diagnose_controller(RouterStatus(conditions=[failure(kind, age_s=31.0)]))
    assert condition.kind == kind
    assert diagnose_controller(RouterStatus(conditions=[similar])) == []
