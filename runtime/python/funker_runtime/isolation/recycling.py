"""Decides when to recycle the shared process of `isolation: none`. Pure.

There are two reasons:

- A stopped call keeps running. Only ending the process frees the blocked thread or event loop. In
  an HTTP server, the call counts as running until the server responds to another request.
  A call whose caller has left may run until its timeout, because a successor would load the
  handler again, and need its memory a second time.
- The process has reached `--max-calls` or `--max-memory`, for example because a library leaks.

The successor starts alongside the old process and takes over once it has loaded the handler. No
call has to wait, and a successor that fails to load replaces nothing.
"""

from __future__ import annotations

#: How long a stopped call may keep running before its process is recycled.
STUCK_TIMEOUT_S = 1.0
#: Like `STUCK_TIMEOUT_S`, but for an HTTP server, where one slow request may follow another.
SERVER_STUCK_TIMEOUT_S = 5.0
#: Delay before retrying a failed replacement. Also the minimum time between one replacement and the
#: next one for memory use.
RECYCLE_COOLDOWN_S = 10.0
#: The largest fraction by which a process's limits are randomly lowered, so that replicas that
#: started together aren't all recycled at once.
MAX_JITTER = 0.1


class RecyclingPolicy:
    """The recycling policy for one process.

    `max_calls` and `max_memory` (bytes) are its limits, with 0 for none. `jitter`, a random number
    from 0 to 1, determines how far they are lowered. `since` is when the last replacement began.
    """

    def __init__(
        self, *, max_calls: int, max_memory: int, jitter: float, since: float = -RECYCLE_COOLDOWN_S
    ) -> None:
        factor = 1 - MAX_JITTER * jitter
        #: The limit with jitter applied, or 0 for none.
        self.max_calls = max(1, round(max_calls * factor)) if max_calls else 0
        self._max_memory = max_memory * factor
        self._measured_from = since + RECYCLE_COOLDOWN_S
        self._not_before = 0.0

    @property
    def checks_memory(self) -> bool:
        return self._max_memory > 0

    def on_failure(self, now: float) -> None:
        self._not_before = now + RECYCLE_COOLDOWN_S

    def reason(
        self, *, calls: int, memory: int, stop_by: float, now: float, is_server: bool = False
    ) -> str:
        """Return the reason to recycle the process now, for the log, or "" if there is none.

        `stop_by` is the earliest time by which a running call should have ended, or infinity.
        """
        if now < self._not_before:
            return ""
        if now >= stop_by + (SERVER_STUCK_TIMEOUT_S if is_server else STUCK_TIMEOUT_S):
            return "a stopped call still runs"
        if 0 < self.max_calls <= calls:
            return f"it has handled {calls} calls"
        if 0 < self._max_memory <= memory and now >= self._measured_from:
            return f"it uses {memory >> 20} MiB"
        return ""
