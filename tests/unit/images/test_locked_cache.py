"""Threads that need the same result at the same time share one call."""

import time
from concurrent.futures import ThreadPoolExecutor

from funker.images.locked_cache import locked_cache


def test_concurrent_calls_run_once_for_each_argument():
    calls = []

    @locked_cache
    def double(number):
        calls.append(number)
        time.sleep(0.05)
        return 2 * number

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(double, [1, 2] * 4)) == [2, 4] * 4
    assert sorted(calls) == [1, 2]
