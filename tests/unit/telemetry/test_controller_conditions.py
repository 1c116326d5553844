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
        # These are in the words about the function.
        ({"facts": [HealthReport("due", "add", age_s=31.0)]}, []),
        ({"facts": [HealthReport("from a newer release", age_s=31.0)]}, []),
    ],
)
def test_what_is_silent_or_has_stopped_is_a_problem(
    fields: dict[str, Any], kinds: list[str]
) -> None:
    found = diagnose_controller(RouterStatus(**fields))
    assert [each.kind for each in found] == kinds
    assert all(each.says and each.remedy for each in found)


def test_the_error_of_a_store_is_told_in_a_line() -> None:
    (problem,) = diagnose_controller(
        RouterStatus(facts=[HealthReport("store", why=f"{FULL}\n(more)", age_s=31.0)])
    )
    assert problem.says == f"jobs aren't stored, and don't run: {FULL}"
    assert problem.age_s == 31.0
