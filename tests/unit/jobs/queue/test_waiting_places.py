"""Which jobs the replay check samples, and how much of a journal it shows."""

from __future__ import annotations

import pytest

from funker.jobs.queue import journal, patches, step_rows, steps, waiting_places
from funker.jobs.queue.store import NewJob, State, Transition
from funker.jobs.queue.waiting_places import Workflow

NOW = 1_000_000.0


def suspended(id, done, wait="approved", due_at=0.0):
    return Workflow(id, due_at, [*((name, "done") for name in done), (wait, "waiting")])


@pytest.mark.parametrize(
    ("first", "second", "count"),
    [
        (["charge 17"], ["charge 4711"], 1),
        (["mail 0a1f-77"], ["mail 9bce-d1"], 1),
        (["mail 1"], ["mail 1", "mail 2"], 1),
        (["charge"], ["charge", "check"], 2),
        (["add", "face"], ["face", "add"], 2),
    ],
)
def test_step_names_that_differ_only_in_numbers_are_one_waiting_place(first, second, count):
    assert len(waiting_places.places([suspended("a", first), suspended("b", second)])) == count


def test_each_awaited_signal_is_sampled_before_a_second_waiting_place_of_another():
    jobs = [suspended(id, ["x"], due_at=at) for id, at in (("a", 1), ("b", 3), ("c", 2))]
    jobs += [suspended("d", ["y"]), suspended("e", ["y"]), suspended("f", [], "paid")]
    expected = [("b", 3, "approved"), ("f", 1, "paid"), ("d", 2, "approved")]
    assert [place[:3] for place in waiting_places.places(jobs)] == expected


@pytest.fixture
def order(store):
    """A suspended job, which has seen its step `charge`."""
    (job,) = store.begin(store.add([NewJob("order")], NOW), NOW, {})
    journal.update(store, job, NOW, "a", [], [journal.Reached("charge", "step", 0)])
    steps.complete(store, job, NOW, name="charge", content_type="application/json", body=b"1")
    wait = journal.Reached("approved", "wait", 1, until=60)
    journal.update(store, job, NOW, "a", [journal.Seen("charge", 1)], [wait])
    store.end(job, Transition(State.WAITING, due_at=NOW + 60, is_paused=True), NOW)
    return job


def test_only_the_functions_jobs_with_steps_are_listed(store, order):
    _, *started = store.add([NewJob("order")] * 3, NOW)
    _, failed = store.begin(started, NOW, {})
    store.end(failed, Transition(State.WAITING, due_at=NOW + 1), NOW)
    assert waiting_places.count(store, "order") == 1
    (job,) = waiting_places.workflows(store, "order")
    outlined = waiting_places.with_outline(store, job)
    assert waiting_places.places([outlined]) == [(order.id, 1, "approved", False)]
    assert waiting_places.workflows(store, "other") == []


def test_jobs_with_the_same_names_differ_in_patches_kinds_and_the_functions_of_children(store):
    def start(kind="step", function="a", *, is_patched=True):
        (job,) = store.begin(store.add([NewJob("order")], NOW), NOW, {})
        reached = journal.Reached("x", kind, 0, 60, options={"starts": {"function": function}})
        journal.update(store, job, NOW, "a", [], [reached])
        patches.record(store, job, {"vat": is_patched}, NOW, "")

    for fields in ({}, {}, {"function": "b"}, {"is_patched": False}, {"kind": "wait"}):
        start(**fields)
    start("sleep")
    jobs = waiting_places.workflows(store, "order")
    places = waiting_places.places(waiting_places.with_outline(store, job) for job in jobs)
    assert sorted(place.jobs for place in places) == [1, 1, 1, 1, 2]


def test_a_canarys_job_never_represents_one_of_the_current_version(store):
    ids = set()
    for names in (["check 2"], ["check 2", "check 3"]):
        (job,) = store.begin(store.add([NewJob("order")], NOW), NOW, {})
        reached = [journal.Reached(name, "step", number) for number, name in enumerate(names)]
        journal.update(store, job, NOW, "a", [], reached)
        store.record_version(job.id, is_canary="check 3" in names)
        ids.add(job.id)
    jobs = waiting_places.workflows(store, "order")
    places = waiting_places.places(waiting_places.with_outline(store, job) for job in jobs)
    assert {place.id for place in places} == ids


def test_a_frozen_journal_hides_a_signal_that_the_handler_has_not_seen(store, order):
    steps.complete(store, order, NOW, name="approved", content_type="application/json", body=b"2")
    before = step_rows.of_job(store, order.id)
    charge, wait = waiting_places.frozen_journal(store, order.id, NOW + 3600)
    assert charge["value"] == 1
    assert (wait["state"], wait["is_awaited"], "value" in wait) == ("waiting", True, False)
    assert step_rows.of_job(store, order.id) == before


def test_the_first_recorded_value_of_a_patch_wins(store, order):
    patches.record(store, order, {"a": False}, NOW, "")
    patches.record(store, order, {"a": True, "b": True}, NOW, "")
    assert patches.answers(store, order.id) == {"a": False, "b": True}


def test_a_frozen_journal_keeps_early_signals_and_results_without_an_order(store, order):
    steps.begin(store, order, NOW, name="in a branch", run="a")
    steps.begin(store, order, NOW, name="nap", run="a", kind="sleep", until=1)
    for name in ("in a branch", "early"):
        steps.complete(store, order, NOW, name=name, content_type="application/json", body=b"2")
    frozen = {entry["name"]: entry for entry in waiting_places.frozen_journal(store, order.id, NOW)}
    awaited = {name: entry["due_in"] for name, entry in frozen.items() if entry.get("is_awaited")}
    assert (len(frozen), awaited) == (5, {"approved": 86400, "nap": 86400})
    outline = waiting_places.with_outline(store, Workflow(order.id, 0)).outline
    assert "early" not in dict(outline)


def test_a_job_that_is_about_to_resume_waits_for_nothing():
    assert waiting_places.places([Workflow("a", 0, [("charge", "done")])]) == [("a", 1, "", False)]
