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
    """A running job, for which the second image has found `fraud` true before a rollback."""
    for at, image in enumerate(["first", "second", "third", "first", "hotfix"], 1):
        images.record(store, "order", image, at)
    (job,) = store.begin(store.add([NewJob("order")], NOW), NOW, {})
    patches.record(store, job.id, {"fraud": True, "vat": False}, NOW, "second")
    return job


def must_ask(store, order):
    known = ("first", "second", "third", "hotfix", "unknown")
    return [image for image in known if patches.required(store, order.id, image)]


def test_an_image_must_ask_for_a_true_patch_unless_it_descends_from_one_that_has(store, order):
    assert [*patches.required(store, order.id, "first")] == ["fraud"]
    assert must_ask(store, order) == ["first", "hotfix", "unknown"]
    patches.record(store, order.id, {"fraud": True}, NOW, "hotfix")
    assert must_ask(store, order) == ["first"]


def test_the_images_of_another_function_are_no_ancestors(store, order):
    for at, image in enumerate(["second", "unknown"], 10):
        images.record(store, "staging", image, at)
    assert "unknown" in must_ask(store, order)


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
