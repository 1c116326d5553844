"""A cache for slow functions that the threads of a deploy all call at the same time."""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable
from typing import cast


def locked_cache[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Like `functools.cache`, but other threads wait for the first call instead of repeating it."""
    cached = cast("Callable[P, T]", functools.cache(function))
    lock = threading.Lock()

    @functools.wraps(function)
    def locked(*args: P.args, **kwargs: P.kwargs) -> T:
        with lock:
            return cached(*args, **kwargs)

    return locked
