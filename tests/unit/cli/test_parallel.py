"""Running an action on many functions in parallel."""

from __future__ import annotations

import threading

import pytest

from funker.cli.parallel import MAX_THREADS, parallel_map
from funker.protocol.errors import FunctionNotFound
from tests.waiting import WAIT_TIMEOUT_S


def test_many_wait_together_and_one_s_error_is_its_own():
    together = threading.Barrier(MAX_THREADS, timeout=WAIT_TIMEOUT_S)

    def do(name):
        together.wait()
        if name == "3":
            raise FunctionNotFound("gone")

    names = [str(number) for number in range(2 * MAX_THREADS)]
    found = dict(parallel_map(names, do))
    assert list(found) == names
    assert {name: str(error) for name, error in found.items() if error} == {"3": "gone"}


def test_a_mistake_of_ours_is_raised():
    with pytest.raises(ZeroDivisionError):
        list(parallel_map(["a"], lambda _: 1 / 0))
