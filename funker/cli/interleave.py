"""Merges blocking iterators, such as the logs of several functions."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence

#: Items that are read ahead of a slow consumer.
_MAX_BUFFERED_ITEMS = 1000


def interleave[T](streams: Sequence[Iterator[T]]) -> Iterator[T]:
    """Yield the items of blocking iterators as they arrive, until all end or one raises."""
    import queue

    # A 1-tuple is an item, and None the end of a stream.
    arrivals: queue.Queue[tuple[T] | Exception | None] = queue.Queue(_MAX_BUFFERED_ITEMS)

    def read(stream: Iterator[T]) -> None:
        try:
            for item in stream:
                arrivals.put((item,))
        except Exception as error:  # noqa: BLE001  # passed on to the consuming thread
            arrivals.put(error)
        else:
            arrivals.put(None)

    for stream in streams:
        threading.Thread(target=read, args=(stream,), name="interleave", daemon=True).start()
    for _ in streams:
        while (arrival := arrivals.get()) is not None:
            if isinstance(arrival, Exception):
                raise arrival
            yield arrival[0]
