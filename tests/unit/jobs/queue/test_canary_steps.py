"""A canary may store the steps of its function's jobs. A function with a canary's name may not."""

import pytest

from funker.jobs.api.step_requests import is_handler
from funker.jobs.queue import retries
from funker.jobs.queue.store import Job, State
from funker.protocol.messages import Call

JOB = Job._make([None] * len(Job._fields))._replace(
    id="a" * 32, function="shop", state=State.RUNNING, attempt=2, started_at=1.0
)


@pytest.mark.parametrize(
    ("parent", "expected"),
    [
        (retries.call_id(JOB), True),
        (retries.call_id(JOB._replace(attempt=1)), True),  # a late result still counts
        (retries.call_id(JOB._replace(id="b" * 32)), False),
        ("", False),
    ],
)
def test_the_canary_s_name_counts_only_within_a_call_of_the_job(parent, expected):
    call = Call(id="c" * 32, function="funker.jobs", caller="shop--next", parent=parent)
    assert is_handler(JOB, call) is expected
