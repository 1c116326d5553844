"""Batches: a sequential worker runs several waiting calls without a round trip after each.

Otherwise the main process and the worker would take turns for every call, which costs more than a
quick handler does.

    main → worker   {"batch": [the bodies' sizes], "until": time} + the headers and the bodies
    worker → main   an outcome for each call. With "more", it intends to run the next one
                    {"skipped": id}, if it was then too late for that call

Invariants:

- The worker continues only after a result without any output. So all output belongs to the last
  call that has started, provided that the log reads none during the batch.
- The worker starts no further call after `until`, and reads the clock *after* it sends an outcome.
  So if the main process finds no outcome after `until`, the remaining calls will never start. Only
  that, an outcome without "more", or the worker's exit ends a batch early.
- The main process handles nothing else during a batch, so the replica can't reject a call that the
  worker is about to start. To the replica, the calls start one by one, as without a batch.
"""

from __future__ import annotations

import fcntl
import os
import termios
import time
from collections import deque
from collections.abc import Sequence
from typing import Any

from funker.protocol.messages import Call
from funker.util import fast_json
from funker_runtime.invocation import worker_link

#: Seconds for which a batch may start calls. Their results wait until then, too.
BATCH_WINDOW_S = 0.003
#: Maximum number of calls in a batch.
MAX_BATCH_CALLS = 32
#: What FIONREAD returns for an empty pipe.
_NO_BYTES = bytes(4)


class Batch:
    """The main process's record of a batch."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self._calls = calls
        self.until = time.monotonic() + BATCH_WINDOW_S
        #: The calls after the running one.
        self.remaining = deque(calls[1:])

    def message(self) -> tuple[dict[str, Any], bytes]:
        headers = fast_json.dumps([*map(worker_link.call_header, self._calls)])
        pieces = [headers, *(call.body or b"" for call in self._calls)]
        return {"batch": [*map(len, pieces)], "until": self.until}, b"".join(pieces)

    @property
    def next_size(self) -> int:
        """A size for the next batch, so that few calls are sent in vain."""
        return min(2 * (len(self._calls) - len(self.remaining)), MAX_BATCH_CALLS)


def unpack(message: dict[str, Any], body: bytes) -> list[tuple[dict[str, Any], bytes]]:
    """Return the header and the body of each call in a batch."""
    pieces = []
    offset = 0
    for size in message["batch"]:
        pieces.append(body[offset : offset + size])
        offset += size
    return [*zip(fast_json.loads(pieces[0]), pieces[1:], strict=True)]


class OutputPipes:
    """The worker's ends of its stdout and stderr."""

    def __init__(self) -> None:
        self._fds = os.dup(1), os.dup(2)  # a handler may redirect the originals

    def are_empty(self) -> bool:
        out, err = self._fds
        try:
            return (
                fcntl.ioctl(out, termios.FIONREAD, _NO_BYTES) == _NO_BYTES
                and fcntl.ioctl(err, termios.FIONREAD, _NO_BYTES) == _NO_BYTES
            )
        except OSError:  # a handler has closed them
            return False
