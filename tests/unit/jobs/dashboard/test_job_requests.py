"""The failed jobs that notifications and metrics report."""

import contextlib

from funker.jobs.dashboard.job_requests import count_failed_jobs
from funker.jobs.queue.store import NewJob, State, Transition
from tests.job_stores import new_store
from tests.unit.jobs.queue.test_store import NOW, begin_due


def test_the_latest_failed_job_of_each_function_comes_with_its_own_error(tmp_path):
    with contextlib.closing(new_store(tmp_path / "jobs.db")) as store:

        def fail(function, at, code, message):
            store.add([NewJob(function)], at)
            (job,) = begin_due(store, at)
            store.end(job, Transition(State.DEAD, error={"code": code, "message": message}), at)
            return job.id

        fail("pay", NOW - 9, "function_error", "before the function was removed and deployed again")
        fail("pay", NOW, "function_error", "OSError: earlier")
        pay = fail("pay", NOW + 1, "function_error", "OSError: no login\nTraceback")
        refused = fail("pay", NOW + 1, "unauthorized", "no key")
        tax = fail("tax", NOW + 1, "timeout", "took 60 s")
        fail("hidden", NOW + 2, "timeout", "")
        counts = count_failed_jobs(store, {"pay", "tax"}, with_latest=True)
        without_jobs = count_failed_jobs(store, {"pay", "tax"}, with_latest=False)

    def entry(count, id, error):
        return {"count": count, "last_at": NOW + 1, "latest": {"id": id, "error": error}}

    assert counts == {
        "failed": {
            "pay": entry(3, pay, "OSError: no login"),
            "tax": entry(1, tax, "timeout: took 60 s"),
        },
        "unauthorized": {"pay": entry(1, refused, "unauthorized: no key")},
    }
    assert without_jobs["failed"]["pay"] == {"count": 3, "last_at": NOW + 1}
