"""Each field of a job's new state after a call. `test_retries` has the same rules with a store."""

from __future__ import annotations

import json

import pytest

from funker.jobs.queue.retries import Progress, after_call, call_id, last_calls
from funker.jobs.queue.store import Job, State, Transition
from funker.protocol.messages import BYTES, JSON, Error, Result
from funker.protocol.retry_policy import backoff_delay

NOW = 1000.0
ID = "1d" * 16
HTTP = {"status": 404, "headers": []}
CREATED = {"status": 201, "headers": []}
EMPTY = dict.fromkeys(Job._fields)
JOB = Job(
    **EMPTY | {"id": "job", "state": State.RUNNING, "attempt": 5, "failures": 1, "started_at": NOW}
)
WORKFLOW = {"is_workflow": True}
OPEN_STEP = {"is_workflow": True, "open_step": "charge"}


def failed(code, *, safe=False, job=JOB, **options):
    return after_call(job, Error(code=code, message="no", retry_safe=safe), NOW, **options)


def test_the_id_of_a_call_stays_the_same_across_releases():
    assert call_id(JOB) == "d040d16cc96c86ef1864b5f7fefe05f0"


@pytest.mark.parametrize(
    ("fields", "attempts"),
    [
        ({}, range(1, 6)),
        ({"state": State.WAITING}, range(1, 5)),
        ({"state": State.DEAD, "started_at": None}, range(1, 5)),
        ({"attempt": 30}, range(11, 31)),
    ],
)
def test_the_last_calls_of_a_job_are_those_that_have_started(fields, attempts):
    expected = [{"attempt": n, "id": call_id(JOB._replace(attempt=n))} for n in attempts]
    assert last_calls(JOB._replace(**fields)) == expected


@pytest.mark.parametrize(
    ("fields", "stored"),
    [
        ({"body": b"3", "http": CREATED}, (b"3", JSON, json.dumps(CREATED))),
        ({"content_type": "a\0"}, (b"", BYTES, "")),
    ],
)
def test_a_result_is_stored_with_its_type_and_its_status(fields, stored):
    assert after_call(JOB, Result(id=ID, **fields), NOW) == Transition(State.DONE, 0, 1, *stored)


@pytest.mark.parametrize(
    ("code", "safe", "job", "progress", "state", "failures"),
    [
        ("cancelled", False, {"retries": 9}, OPEN_STEP, State.CANCELLED, 1),
        ("function_error", False, {"retries": 1}, {}, State.DEAD, 2),
        ("function_error", False, {"retries": 2}, {}, State.WAITING, 2),
        ("function_error", False, {"retries": 1}, {"has_advanced": True}, State.WAITING, 1),
        ("function_error", False, {"idempotent": True}, {"has_advanced": True}, State.DEAD, 1),
        ("function_error", False, {"retries": 9}, OPEN_STEP, State.LOST, 2),
        ("function_error", False, {"idempotent": True}, OPEN_STEP, State.DEAD, 2),
        ("function_timeout", False, {"idempotent": True}, OPEN_STEP, State.WAITING, 2),
        ("function_timeout", False, {"idempotent": True}, WORKFLOW, State.DEAD, 2),
        ("function_crashed", False, {}, WORKFLOW, State.WAITING, 2),
        ("function_crashed", False, {"failures": 2}, WORKFLOW, State.DEAD, 3),
        ("function_crashed", False, {}, {}, State.DEAD, 2),
        ("replica_lost", False, {"failures": 2}, WORKFLOW, State.LOST, 3),
        ("replica_lost", True, {"failures": 2}, {}, State.DEAD, 3),
        ("replica_lost", False, {"idempotent": True}, {}, State.WAITING, 2),
        ("router_unavailable", False, {}, {}, State.DEAD, 2),
        ("unauthorized", True, {}, {}, State.DEAD, 2),
    ],
)
def test_a_failure_is_counted_and_retried_with_a_backoff_by_the_count(
    code, safe, job, progress, state, failures
):
    ended = failed(code, safe=safe, job=JOB._replace(**job), progress=Progress(**progress))
    assert (ended.state, ended.failures, ended.error["code"]) == (state, failures, code)
    assert ended.due_at == (
        NOW + backoff_delay("job", failures, 1) if state == State.WAITING else 0
    )
    assert ("'charge' may have run" in ended.error["message"]) == (
        state == State.LOST and progress == OPEN_STEP
    )


def test_an_idempotent_workflow_is_retried_at_once_after_its_first_lost_replica():
    job = JOB._replace(idempotent=True, failures=0)
    assert failed("replica_lost", job=job, progress=Progress(**WORKFLOW)).due_at == NOW


def test_a_call_that_has_not_started_is_no_failure_and_is_retried_until_the_job_expires():
    due_at = NOW + backoff_delay("job", JOB.attempt, 1)
    for expires_at, state in [(due_at + 0.001, State.WAITING), (due_at, State.DEAD)]:
        ended = failed("router_unavailable", safe=True, job=JOB._replace(expires_at=expires_at))
        assert (ended.state, ended.failures) == (state, 1)


def test_a_cancellation_replaces_only_a_retry():
    assert failed("queue_full", safe=True, cancel_requested=True) == Transition(
        State.CANCELLED, failures=1
    )
    assert failed("function_error", cancel_requested=True).state == State.DEAD


def test_an_error_of_the_caller_is_final_and_stored_without_fields_that_are_too_new():
    fields = {"code": "bad_request", "message": "no"}
    outcome = Error(**fields, http=HTTP, permanent=True, invalid_arguments=True)
    ended = after_call(JOB._replace(retries=9), outcome, NOW)
    assert ended == Transition(State.DEAD, failures=2, answer_http=json.dumps(HTTP), error=fields)


@pytest.mark.parametrize(
    ("expires_at", "due_at"), [(None, NOW + 60), (NOW + 90, NOW + 60), (NOW + 1, NOW + 1)]
)
def test_a_suspended_job_resumes_no_later_than_it_expires(expires_at, due_at):
    progress = Progress(paused_until=NOW + 60, awaits="paid", open_children=2)
    ended = after_call(JOB._replace(expires_at=expires_at), Result(id=ID), NOW, progress=progress)
    assert ended == Transition(
        State.WAITING, due_at, is_paused=True, awaits="paid", open_children=2
    )


def test_a_job_that_has_expired_is_not_suspended():
    ended = after_call(JOB._replace(expires_at=NOW), Result(id=ID), NOW, progress=Progress(NOW))
    assert ended.state == State.DEAD
    assert ended.error == {"code": "deadline_exceeded", "message": "the job's deadline passed"}


def test_a_job_waits_an_hour_for_a_handler_that_cannot_begin():
    first = failed("init_failed", safe=True)
    waiting = JOB._replace(error=json.dumps(first.error))
    error = Error(code="init_failed", message="no", retry_safe=True)
    later, last = (after_call(waiting, error, NOW + seconds) for seconds in (3599, 3600))
    assert (later.state, later.failures, later.error) == (State.WAITING, 1, first.error)
    assert (last.state, Error(**last.error).code) == (State.DEAD, "init_failed")
