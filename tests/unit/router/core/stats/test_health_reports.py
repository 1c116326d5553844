"""The job service's health reports, as the router keeps them."""

import json

import pytest

from funker.router.core.stats.health_reports import JobServiceHealth
from tests.conditions import failure


def encoded(*conditions):
    return json.dumps([condition.to_json() for condition in conditions])


def test_a_pause_ends_with_the_first_report_of_the_next_process():
    health = JobServiceHealth()
    health.update(b"old", encoded(failure("paused"), failure("store")), 0.0)
    assert [report.kind for report in health.conditions()] == ["paused", "store"]
    health.update(b"new", "[]", 1.0)
    assert [report.kind for report in health.conditions()] == ["store"]


@pytest.mark.parametrize("kind", ["due", "schedule", "blocked", "store"])
def test_a_short_problem_of_a_killed_process_never_becomes_a_long_one(kind):
    health = JobServiceHealth()
    health.update(b"killed", encoded(failure(kind, age_s=8)), 0.0)
    health.update(b"new", "[]", 29.0)
    assert [report.age_s for report in health.conditions()] == [8]


def test_a_report_of_the_previous_release_still_counts_as_a_heartbeat():
    health = JobServiceHealth()
    health.update(b"old", '[{"kind": "due", "function": "add", "why": "", "age_s": 8}]', 0.0)
    assert (health.conditions(), health.age_s(1.0)) == ([], 1.0)
