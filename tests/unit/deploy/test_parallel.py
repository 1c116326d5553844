"""Running an action on many functions in parallel."""

from __future__ import annotations

import threading

import pytest

from funker.deploy.parallel import MAX_THREADS, parallel_map
from funker.protocol.errors import FunctionNotFound
from tests.waiting import WAIT_TIMEOUT_S


def test_actions_run_in_parallel_and_errors_are_returned_per_function():
    barrier = threading.Barrier(MAX_THREADS, timeout=WAIT_TIMEOUT_S)

    def action(name):
        barrier.wait()
        if name == "3":
            raise FunctionNotFound("gone")

    names = [str(number) for number in range(2 * MAX_THREADS)]
    errors = dict(parallel_map(names, action))
    assert list(errors) == names
    assert {name: str(error) for name, error in errors.items() if error} == {"3": "gone"}


def test_an_unexpected_exception_is_raised():
    with pytest.raises(ZeroDivisionError):
        list(parallel_map(["a"], lambda _: 1 / 0))
