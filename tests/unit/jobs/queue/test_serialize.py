"""Serializing jobs to JSON."""

from __future__ import annotations

import pytest

from funker.jobs.queue import serialize
from funker.jobs.queue.store import NewJob, Store


@pytest.mark.parametrize(
    ("due_at", "shown"),
    [
        (1.5, "1970-01-01T00:00:01.500Z"),
        (1.798e12, "9999-12-30T00:00:00.000Z"),
        (1e300, "9999-12-30T00:00:00.000Z"),
        (-1e300, "0001-01-02T00:00:00.000Z"),
    ],
)
def test_a_job_is_shown_whatever_its_time(store: Store, due_at: float, shown: str) -> None:
    store.add([NewJob("add", due_at=due_at)], 0.0)
    assert [serialize.describe(job)["due_at"] for job in store.ls()] == [shown]
