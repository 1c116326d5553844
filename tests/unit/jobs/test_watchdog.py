"""The job service's self-monitoring: store errors and stalled jobs."""

from __future__ import annotations

from funker.jobs.queue.store import DueJob
from funker.jobs.watchdog import DueJobs, StoreErrors
from funker.protocol.conditions import Condition
from funker.protocol.errors import QueueFull

FULL = QueueFull("the disk is full")

FAILURE = Condition(
    "bad",
    "store",
    "jobs aren't stored, and don't run: the disk is full",
    "check the disk or the database that stores the jobs",
)


def test_errors_count_from_the_first_one_until_the_store_works() -> None:
    now = 0.0
    errors = StoreErrors(lambda: now)
    assert errors.condition() is None
    errors.add(FULL)
    now += 20.0
    errors.add(FULL)
    errors.record_success()  # only at other work
    now += 10.0
    assert errors.condition() == FAILURE._replace(age_s=30.0)
    now += 1.0
    errors.record_success()
    assert errors.condition() is None
    errors.add(FULL)
    assert errors.condition() == FAILURE._replace(age_s=0.0)


def test_a_job_s_stall_is_measured_while_it_stays_first_in_the_queue() -> None:
    jobs = DueJobs()

    def ages(now: float, *due: tuple[str, str]) -> dict[str, float]:
        reports = jobs.observe([DueJob(id, function, 1) for id, function in due], 0, now)
        return {report.subject: report.age_s for report in reports}

    assert ages(0, ("1", "add"), ("2", "add"), ("3", "echo")) == {"add": 0, "echo": 0}
    assert ages(10, ("2", "add"), ("3", "echo")) == {"add": 0, "echo": 10}
    assert ages(20, ("2", "add")) == {"add": 10}
    assert ages(30, ("2", "add"), ("3", "echo")) == {"add": 20, "echo": 0}
    (report,) = jobs.observe([DueJob("2", "add", 1)], 512, 40)
    assert report == Condition(
        "bad", "due", "Due jobs don't start, because 512 others run or wait", "", "add", 30
    )
