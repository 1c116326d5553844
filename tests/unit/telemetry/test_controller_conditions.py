"""The conditions reported for the controller's components."""

from __future__ import annotations

from typing import Any

import pytest

from funker.protocol.status import HealthReport, RouterStatus
from funker.telemetry.controller_conditions import diagnose_controller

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
        ({"facts": [HealthReport("store", why=FULL, age_s=26.0)]}, []),
        ({"facts": [HealthReport("store", why=FULL, age_s=31.0)]}, ["store"]),
        ({"facts": [HealthReport("start", why="jobs.db is damaged")]}, ["jobs"]),
        ({"facts": [HealthReport("node", why="node3", age_s=31.0)]}, ["node"]),
        ({"facts": [HealthReport("registry", why="it doesn't respond", age_s=26.0)]}, []),
        ({"facts": [HealthReport("registry", why="it doesn't respond", age_s=31.0)]}, ["registry"]),
        ({"facts": [HealthReport("pull", why="node2, node3")]}, ["pull"]),
        # These belong to the function's conditions.
        ({"facts": [HealthReport("due", "add", age_s=31.0)]}, []),
        ({"facts": [HealthReport("from a newer release", age_s=31.0)]}, []),
    ],
)
def test_an_unresponsive_or_failing_component_is_a_condition_after_30_seconds(
    fields: dict[str, Any], kinds: list[str]
) -> None:
    conditions = diagnose_controller(RouterStatus(**fields))
    assert [condition.kind for condition in conditions] == kinds
    assert all(condition.says and condition.remedy for condition in conditions)


def test_a_store_error_is_reported_with_its_first_line() -> None:
    (problem,) = diagnose_controller(
        RouterStatus(facts=[HealthReport("store", why=f"{FULL}\n(more)", age_s=31.0)])
    )
    assert problem.says == f"jobs aren't stored, and don't run: {FULL}"
    assert problem.age_s == 31.0
