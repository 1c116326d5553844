"""The job service's health reports, as the router keeps them."""

from funker.router.core.stats.health_reports import JobServiceHealth


def test_a_pause_ends_with_the_first_report_of_the_next_process():
    health = JobServiceHealth()
    health.update(b"old", '[{"kind": "paused"}, {"kind": "store"}]', 0.0)
    assert [report.kind for report in health.health_reports(1.0)] == ["paused", "store"]
    health.update(b"new", "[]", 1.0)
    assert [report.kind for report in health.health_reports(1.0)] == ["store"]
