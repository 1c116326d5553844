"""The limits of a replica's admission checks and of its memory of finished calls."""

from __future__ import annotations

import pytest

from funker.protocol.call_ledger import CallLedger, Identity, Verdict
from funker.protocol.messages import Call, Error

IDENTITY = Identity("add", ("add",), "add.1", "5e55" * 8, image="add:1", credential="token")
CALL = Call(id="1d" * 16, function="add", session=IDENTITY.session, body=b"{}")
HTTP = {"method": "GET", "path": "/", "query": "", "headers": []}


@pytest.fixture
def ledger():
    return CallLedger(IDENTITY, max_body=10, history_size=2)


def admission(ledger, **fields):
    verdict = ledger.check_admission(CALL.replace(**fields), link=1, is_free=True, is_closed=False)
    return verdict if isinstance(verdict, Verdict) else (verdict.code, verdict.retry_safe)


def test_a_call_starts_only_if_its_deadline_has_not_passed(ledger):
    assert admission(ledger, deadline_ms=0) == ("deadline_exceeded", True)
    assert admission(ledger, deadline_ms=1) is Verdict.ACCEPT


def test_the_latest_finished_calls_start_again_only_as_later_attempts(ledger):
    ids = [f"{number:032x}" for number in range(3)]
    for id in ids:
        ledger.mark_finished(CALL.replace(id=id))
    assert [admission(ledger, id=id) for id in ids] == [
        Verdict.ACCEPT,
        *[("replica_lost", False)] * 2,
    ]
    assert admission(ledger, id=ids[2], attempt=2) is Verdict.ACCEPT


@pytest.mark.parametrize(
    ("fields", "limit", "hint"),
    [
        ({"max_answer": 5}, 5, "funker.stream"),
        ({"max_answer": 50, "http": HTTP}, 10, "yield chunks"),
    ],
)
def test_a_result_has_the_lower_of_the_caller_s_and_the_replica_s_limits(
    ledger, fields, limit, hint
):
    call = CALL.replace(**fields)
    assert ledger.check_result_size(call, limit) is None
    error = ledger.check_result_size(call, limit + 1)
    assert (error.id, error.code, hint in error.hint) == (call.id, "payload_too_large", True)


def test_an_error_of_a_nested_call_keeps_the_name_of_its_function(ledger):
    error = ledger.with_identity(Error(code="function_error", message="no", function="mail"))
    assert (error.function, error.replica) == ("mail", "add.1")


def test_ready_has_the_image_and_the_token_of_the_replica():
    assert (IDENTITY.ready().image, IDENTITY.ready().credential) == ("add:1", "token")
