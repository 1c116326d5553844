"""When the router retries a failed call."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.protocol.messages import Error
from funker.protocol.retry_policy import BACKOFF_MAX_S, CallPolicy, backoff_delay


@given(
    st.text("0123456789abcdef", min_size=32, max_size=32),
    st.integers(1, 2000),
    st.floats(0.001, 60),
)
def test_a_delay_is_below_its_bound(id: str, attempt: int, backoff: float) -> None:
    assert 0 <= backoff_delay(id, attempt, backoff) < BACKOFF_MAX_S
    assert backoff_delay(id, attempt, backoff) <= backoff * 2.0 ** min(attempt - 1, 100)


@pytest.mark.parametrize("hash_seed", ["1", "2"])
def test_a_delay_is_the_same_in_every_process(hash_seed: str) -> None:
    cases = [(f"{0x1D5E * attempt:032x}", attempt, 0.2) for attempt in range(1, 10)]
    code = (
        f"from funker.protocol.retry_policy import backoff_delay; "
        f"print([backoff_delay(*case) for case in {cases}])"
    )
    printed = subprocess.check_output(
        [sys.executable, "-c", code], env={**os.environ, "PYTHONHASHSEED": hash_seed}
    )
    assert json.loads(printed) == [backoff_delay(*case) for case in cases]


def test_delays_are_spread_uniformly_up_to_their_bound() -> None:
    shares = sorted(backoff_delay(f"{n:032x}", 3, 1.0) / 4 for n in range(1000))
    assert all(abs(share - n / 1000) < 0.06 for n, share in enumerate(shares))


@pytest.mark.parametrize(
    ("policy", "code", "attempt", "is_tried_again"),
    [
        (CallPolicy(retries=2), "function_crashed", 1, False),
        (CallPolicy(retries=2, idempotent=True), "function_crashed", 1, True),
        (CallPolicy(retries=2, idempotent=True), "function_crashed", 2, True),
        (CallPolicy(retries=2, idempotent=True), "function_crashed", 3, False),
        (CallPolicy(retries=2, idempotent=True), "cancelled", 1, False),
        (CallPolicy(idempotent=True), "replica_lost", 2, True),
        (CallPolicy(idempotent=True), "replica_lost", 3, False),
    ],
)
def test_a_call_is_retried_as_often_as_its_policy_says(
    policy: CallPolicy, code: str, attempt: int, is_tried_again: bool
) -> None:
    wait = policy.retry_delay(Error(code=code, message=""), id="1d" * 16, attempt=attempt)
    assert (wait is not None) == is_tried_again


def test_a_permanent_error_is_never_retried() -> None:
    error = Error(code="function_error", message="", permanent=True)
    policy = CallPolicy(retries=2, idempotent=True)
    assert policy.retry_delay(error, id="1d" * 16, attempt=1) is None
    assert policy.retry_delay(error.replace(retry_safe=True), id="1d" * 16, attempt=1) is None


def test_a_call_whose_replica_was_lost_is_retried_at_once() -> None:
    lost = Error(code="replica_lost", message="")
    assert CallPolicy().retry_delay(lost, id="1d" * 16, attempt=1, idempotent=True) == 0


@pytest.mark.parametrize(
    "fields",
    [
        *({name: 1} for name in ("idempotent", "record", "workflow")),
        *({name: True} for name in ("retries", "backoff", "max_inflight", "max_body", "share")),
        *({name: -1} for name in ("retries", "backoff", "share")),
        *({"max_inflight": 0}, {"max_body": 0}, {"share": 1.5}, ["retries"], []),
    ],
    ids=str,
)
def test_a_field_of_another_type_or_out_of_its_range_is_refused(fields):
    with pytest.raises((TypeError, ValueError), match="calls: "):
        CallPolicy.from_json(fields)


def test_the_ends_of_each_range_are_valid_and_survive_json():
    policy = CallPolicy(backoff=0, max_inflight=1, max_body=1, share=1, record=True, workflow=True)
    assert CallPolicy.from_json(policy.to_json()) == policy
    assert not CallPolicy().to_json().keys() & {"share", "record", "workflow"}
