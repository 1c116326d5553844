"""Which images must ask for the patches that a job has recorded."""

from __future__ import annotations

import pytest

from funker.jobs.api.step_requests import recorded_patches
from funker.jobs.db import images
from funker.jobs.queue import patches
from funker.jobs.queue.steps import StepRefused
from funker.jobs.queue.store import NewJob, State, Transition

NOW = 1_000_000.0


@pytest.fixture
def order(store):
    """A running job, for which the second of three images has found `fraud` true."""
    for at, image in enumerate(["first", "second", "third", "first"]):
        images.record(store, [image], at)
    (job,) = store.begin(store.add([NewJob("order")], NOW), NOW, {})
    patches.record(store, job.id, {"fraud": True, "vat": False}, NOW, "second")
    return job


def test_only_an_older_image_must_ask_for_a_true_patch(store, order):
    patches.record(store, order.id, {"fraud": True}, NOW, "third")
    required = {
        image: [*patches.required(store, order.id, image)]
        for image in ("first", "second", "third", "unknown")
    }
    assert required == {"first": ["fraud"], "second": [], "third": [], "unknown": []}


def test_an_earlier_runtime_is_refused_only_a_job_that_a_later_one_has_patched(store, order):
    with pytest.raises(StepRefused, match=f"the job {order.id} has taken the new path"):
        recorded_patches(store, order.id, None)
    (id,) = store.add([NewJob("order")], NOW)
    patches.record(store, id, {"fraud": True}, NOW)
    assert recorded_patches(store, id, None) == {"patches": {"fraud": True}}


@pytest.mark.parametrize("cause", ["its patch", "a child's patch", "another error"])
def test_a_retry_lifts_the_requirement_only_if_that_has_stopped_the_job(store, order, cause):
    (own,) = patches.required(store, order.id, "first").values()
    errors = {"its patch": own, "a child's patch": own.replace(order.id, "c" * 32)}
    error = {"code": "function_error", "message": errors.get(cause, "KeyError")}
    store.end(order, Transition(State.DEAD, error=error), NOW)
    store.restart([order.id], NOW)
    assert bool(patches.required(store, order.id, "first")) == (cause != "its patch")
    patches.record(store, order.id, {"fraud": True}, NOW, "third")
    assert patches.required(store, order.id, "first")
