"""The job service's health reports, as the router keeps them."""

import pytest

from funker.router.core.stats.health_reports import JobServiceHealth


def test_a_pause_ends_with_the_first_report_of_the_next_process():
    health = JobServiceHealth()
    health.update(b"old", '[{"kind": "paused"}, {"kind": "store"}]', 0.0)
    assert [report.kind for report in health.health_reports()] == ["paused", "store"]
    health.update(b"new", "[]", 1.0)
    assert [report.kind for report in health.health_reports()] == ["store"]


@pytest.mark.parametrize("kind", ["due", "schedule", "blocked", "store"])
def test_a_short_problem_of_a_killed_process_never_becomes_a_long_one(kind):
    health = JobServiceHealth()
    health.update(b"killed", f'[{{"kind": "{kind}", "age_s": 8}}]', 0.0)
    health.update(b"new", "[]", 29.0)
    assert [report.age_s for report in health.health_reports()] == [8]
