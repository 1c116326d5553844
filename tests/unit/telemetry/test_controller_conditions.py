"""The conditions reported for the controller's components."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.status import RouterStatus
from funker.telemetry.controller_conditions import diagnose_controller
from tests.conditions import failure

FULL = "the jobs' store is not available: database or disk is full"


@pytest.mark.parametrize(
    ("fields", "kinds"),
    [
        ({}, []),
        # A restart takes 20 seconds.
        ({"snapshot_age_s": 26.0, "jobs_age_s": 26.0, "gateway_age_s": 26.0}, []),
        ({"snapshot_age_s": None, "jobs_age_s": None, "uptime_s": 26.0}, []),
        ({"snapshot_age_s": None, "jobs_age_s": None, "uptime_s": 31.0}, ["reconciler", "jobs"]),
        ({"snapshot_age_s": 31.0}, ["reconciler"]),
        ({"gateway_age_s": None, "uptime_s": 31.0}, []),
        ({"gateway_age_s": 31.0}, ["gateway"]),
        ({"jobs_age_s": 31.0}, ["jobs"]),
        ({"conditions": [failure("store", FULL, age_s=26.0)]}, []),
        ({"conditions": [failure("store", FULL, age_s=31.0)]}, ["store"]),
        ({"conditions": [failure("jobs", age_s=0.0)]}, ["jobs"]),
        ({"conditions": [failure("node", "node3", age_s=31.0)]}, ["node"]),
        ({"conditions": [failure("registry", "it doesn't respond", age_s=26.0)]}, []),
        ({"conditions": [failure("registry", "it doesn't respond", age_s=31.0)]}, ["registry"]),
        ({"conditions": [failure("pull", age_s=0.0)]}, ["pull"]),
        # These belong to the function's conditions.
        ({"conditions": [failure("due", subject="add")]}, []),
        ({"conditions": [failure("last_backup")._replace(level="note")]}, []),
    ],
)
def test_an_unresponsive_or_failing_component_is_a_condition_after_30_seconds(
    fields: dict[str, Any], kinds: list[str]
) -> None:
    conditions = diagnose_controller(RouterStatus(**fields))
    assert [condition.kind for condition in conditions] == kinds
    assert all(condition.message and condition.hint for condition in conditions)


def test_a_store_error_is_reported_with_its_first_line() -> None:
    (problem,) = diagnose_controller(
        RouterStatus(conditions=[failure("store", f"{FULL}\n(more)", age_s=31.0)])
    )
    assert problem.message == FULL
    assert problem.age_s == 31.0
