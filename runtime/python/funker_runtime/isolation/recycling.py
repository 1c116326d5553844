"""Decides when another process takes over the calls of `isolation: none`. Pure.

- A stopped call continues. Only the end of the process frees the blocked thread or event loop. In
  an HTTP server the call counts as running until the server answers another request.
- The process has reached `--max-calls` or `--max-memory`, for example because a library leaks.

The next process starts beside the old one, and takes over with the handler loaded. So no call
waits, and a process without a working handler replaces nothing.
"""

from __future__ import annotations

#: Seconds for which a stopped call may continue.
STUCK_S = 1.0
#: The same for a server, where one long request may follow another.
SERVER_STUCK_S = 5.0
#: Seconds until the next try after a failed replacement; and seconds before the memory of a new
#: process counts.
AGAIN_S = 10.0
#: The largest share by which to lower the limits of a process, so that replicas started together
#: aren't replaced together.
JITTER = 0.1


class Replacement:
    """`max_calls` and `max_memory` (bytes) limit one process; 0: no limit.

    `chance` from 0 to 1 decides how far to lower the limits. `since` is when the process took over.
    """

    def __init__(
        self, *, max_calls: int, max_memory: int, chance: float, since: float = -AGAIN_S
    ) -> None:
        share = 1 - JITTER * chance
        #: After the lowering; 0: no limit.
        self.max_calls = max(1, round(max_calls * share)) if max_calls else 0
        self._max_memory = max_memory * share
        self._measured_from = since + AGAIN_S
        self._not_before = 0.0

    @property
    def looks_at_memory(self) -> bool:
        return self._max_memory > 0

    def failed(self, now: float) -> None:
        self._not_before = now + AGAIN_S

    def why(
        self, *, calls: int, memory: int, stopped_at: float, now: float, is_server: bool = False
    ) -> str:
        """Return why another process should start now, for the log, or an empty string.

        `stopped_at` is when the front stopped the first call still running (infinity: none).
        """
        if now < self._not_before:
            return ""
        if now >= stopped_at + (SERVER_STUCK_S if is_server else STUCK_S):
            return "a stopped call still runs"
        if 0 < self.max_calls <= calls:
            return f"this one has had {calls} calls"
        if 0 < self._max_memory <= memory and now >= self._measured_from:
            return f"this one uses {memory >> 20} MiB"
        return ""
