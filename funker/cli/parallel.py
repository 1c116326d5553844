"""A parallel map over threads, for I/O-bound operations on many functions."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from funker.protocol.errors import FunkerError

T = TypeVar("T")
R = TypeVar("R")

#: Maximum number of threads. Each sends several requests to the Docker engine.
AT_ONCE = 16


def side_by_side(items: Sequence[T], do: Callable[[T], R]) -> Iterator[tuple[T, R | FunkerError]]:
    """Apply `operation` to each item in parallel, and yield (item, result or error) in order.

    Exceptions other than `FunkerError` propagate. A caller that stops iterating, on Ctrl-C for
    example, doesn't wait for the remaining items.
    """
    from concurrent.futures import Future  # slow to import

    results = [(item, Future[R]()) for item in items]
    left = iter(results)  # threads may share the iterator of a list

    def work() -> None:
        for item, result in left:
            try:
                result.set_result(do(item))
            except Exception as error:  # noqa: BLE001  # passed on to the consuming thread
                result.set_exception(error)

    for _ in range(min(AT_ONCE, len(items))):
        threading.Thread(target=work, name="side-by-side", daemon=True).start()
    for item, result in results:
        error = result.exception()
        yield item, error if isinstance(error, FunkerError) else result.result()
