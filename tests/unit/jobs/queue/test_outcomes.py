"""What counts as a failed run, and which jobs a person's retry repeats."""

import json

import pytest

from funker.jobs.db.schema import jobs
from funker.jobs.queue import callbacks, serialize, steps
from funker.jobs.queue.store import NewJob, State, Transition
from funker.protocol.messages import Error, Result
from funker.protocol.retry_policy import CallPolicy

NOW = 1_000_000.0


@pytest.mark.parametrize(
    ("status", "retries", "policy", "state", "runs"),
    [
        (399, 2, None, "done", 1),
        (499, 2, CallPolicy(idempotent=True, retries=2), "dead", 1),
        (408, 2, None, "dead", 3),
        (429, None, CallPolicy(idempotent=True, retries=2), "dead", 3),
        (500, None, CallPolicy(retries=2), "dead", 1),
        (503, 2, None, "dead", 3),
        (503, 1, CallPolicy(idempotent=True, retries=2), "dead", 6),
    ],
)
def test_a_status_of_400_or_more_fails_the_job_and_keeps_its_response(
    store, status, retries, policy, state, runs
):
    (id,) = store.add([NewJob("pay", retries=retries)], NOW)
    response = Result(id=id, http={"status": status, "headers": []}, body=b'"down"')
    while started := store.begin([id], NOW, {}):
        ended = steps.after_call(store, started[0], response, NOW, policy)
        store.end(started[0], ended, NOW)
    job = store.get(id)
    assert (job.state, job.attempt) == (state, runs)
    assert store.failed_by_function()["pay"] == (state == "dead")
    assert serialize.outcome(job, job) == response
    (call,) = callbacks.create(job._replace(callback="note"), ended, NOW)
    fields = json.loads(call.body)
    assert (fields["state"], fields["value"]) == (state, "down")
    assert ("failure" in fields) == (state == "dead")
    (webhook,) = callbacks.create(job._replace(callback="https://example.com"), ended, NOW)
    assert webhook.body == response.body
    assert ["X-Function-Status", str(status)] in json.loads(webhook.http)["headers"]


@pytest.mark.parametrize(("status", "runs"), [(404, 1), (408, 3), (429, 3)])
def test_a_caller_error_is_retried_only_for_408_and_429(store, status, runs):
    (id,) = store.add([NewJob("pay", retries=2)], NOW)
    refusal = Error(code="bad_request", message="no", http={"status": status, "headers": []})
    while started := store.begin([id], NOW, {}):
        store.end(started[0], steps.after_call(store, started[0], refusal, NOW), NOW)
    job = store.get(id)
    assert (job.state, job.attempt, serialize.failure(job, job).status) == ("dead", runs, status)


@pytest.mark.parametrize("retry_safe", [True, False])
def test_a_call_that_meets_a_load_failure_uses_no_retry(store, retry_safe):
    (job,) = store.begin(store.add([NewJob("pay")], NOW), NOW, {})
    error = Error(code="init_failed", message="down", retry_safe=retry_safe)
    ended = steps.after_call(store, job, error, NOW)
    assert (ended.state, ended.failures) == (State.WAITING, 0)
    store.cancel(job.id, NOW)
    assert steps.after_call(store, job, error, NOW).state == State.CANCELLED


@pytest.mark.parametrize("history", ["successor removed", "mark cleared"])
def test_a_retry_skips_a_superseded_job(store, history):
    ids = []
    for now in (NOW, NOW + 1):
        (job,) = store.begin(store.add([NewJob("sync", debounce="19")], now), now, {})
        store.end(job, Transition(State.DEAD), now)
        ids.append(job.id)
    with store.transaction() as connection:
        if history == "successor removed":
            store.remove(ids[1:])
        else:
            connection.execute(jobs.update().values(is_superseded=False))
    for are_named in (True, False):
        assert store.unsafe_to_restart(ids, are_named=are_named) == {ids[0]: "superseded"}


def test_a_retry_keeps_a_start_time_in_the_future_also_across_a_restart(store):
    (id,) = store.add([NewJob("mail", due_at=NOW + 86400)], NOW)
    store.cancel(id, NOW)
    assert store.restart([id], NOW) == 1
    store.limit_retry_delays(NOW)
    assert (store.heads(NOW, lambda _: 1), store.next_due()) == ({}, NOW + 86400)
