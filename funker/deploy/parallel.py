"""A parallel map over threads, for I/O-bound operations on many functions."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextvars import copy_context

from funker.protocol.errors import FunkerError

#: Maximum number of threads. Each sends several requests to the Docker engine.
MAX_THREADS = 16


def parallel_map[T, R](
    items: Sequence[T], operation: Callable[[T], R]
) -> Iterator[tuple[T, R | FunkerError]]:
    """Apply `operation` to each item in parallel, and yield (item, result or error) in order.

    Exceptions other than `FunkerError` propagate. A caller that stops iterating, on Ctrl-C for
    example, doesn't wait for the remaining items.
    """
    from concurrent.futures import Future  # slow to import

    futures = [(item, Future[R]()) for item in items]
    pending = iter(futures)  # a list iterator is thread-safe

    def work() -> None:
        for item, future in pending:
            try:
                future.set_result(operation(item))
            except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001  # for the consumer
                future.set_exception(error)

    if len(items) == 1:  # in the main thread, a signal also stops a running build
        work()
    else:
        for _ in range(min(MAX_THREADS, len(items))):
            threading.Thread(
                target=copy_context().run, args=(work,), name="side-by-side", daemon=True
            ).start()
    for item, future in futures:
        error = future.exception()
        yield item, error if isinstance(error, FunkerError) else future.result()
