"""A function's backlog of jobs, and when a job comes before other calls."""

from __future__ import annotations

import pytest

from funker.router.core.state.job_load import BACKLOG_TTL_S, JOB_TURN_AFTER_S, LOOKAHEAD_S, JobLoad


def test_a_job_has_its_turn_after_it_has_waited_for_a_second():
    assert [JobLoad().has_turn(10, now) for now in (10.99, 11)] == [False, True]


def test_the_next_turn_comes_after_as_much_time_as_the_last_job_has_taken():
    jobs = JobLoad()
    jobs.take_turn(10)
    assert [jobs.has_turn(0, now) for now in (10, 10 + JOB_TURN_AFTER_S)] == [False, True]
    jobs.record_run(3, 13)
    assert [jobs.has_turn(0, now) for now in (15.99, 16)] == [False, True]


def test_a_backlog_is_as_old_as_its_next_job_but_no_older_than_its_first_report():
    jobs = JobLoad()
    jobs.record_backlog(5, 3600, 10)
    jobs.record_backlog(4, 3601, 11)
    assert (jobs.backlog, jobs.backlog_since) == (4, 10)
    jobs.record_backlog(3, 1, 14)
    assert (jobs.backlog, jobs.backlog_since) == (3, 13)


@pytest.mark.parametrize(("after_s", "backlog"), [(BACKLOG_TTL_S, 5), (BACKLOG_TTL_S + 0.01, 0)])
def test_a_backlog_that_is_not_reported_again_expires(after_s, backlog):
    jobs = JobLoad()
    jobs.record_backlog(5, 0, 10)
    jobs.expire_backlog(10 + after_s)
    assert jobs.backlog == backlog


@pytest.mark.parametrize(("run_s", "jobs_ahead"), [(0.05, 4), (LOOKAHEAD_S, 1), (0.21, 0)])
def test_only_quick_jobs_are_fetched_ahead(run_s, jobs_ahead):
    jobs = JobLoad()
    assert jobs.lookahead_per_slot == 0
    jobs.record_run(run_s, 10)
    assert jobs.lookahead_per_slot == pytest.approx(jobs_ahead)
