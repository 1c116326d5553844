"""Defaults and bounds that callers, routers and replicas share."""

from __future__ import annotations

#: Seconds from a call to its deadline, including the search for a replica, unless the caller sets
#: another deadline.
DEADLINE_S = 120.0
#: Seconds that a handler may run: the default of `timeout`.
TIMEOUT_S = 60.0
#: Seconds to load a handler. Longer means that an import hangs, waiting for a server, say.
LOAD_S = 120.0
#: Seconds that a replica without a working handler tells callers the reason, before a fresh one
#: tries again. Without the wait, a broken function would restart all the time.
FAILED_S = 5.0
#: Seconds without an answer after which a web server with a single thread may be waiting for the
#: next request on another connection.
HELD_UP_S = 0.2
#: Seconds for which a streamed answer may pause, the default of `max_stream`; and for a whole
#: stream. Only routers and callers end a stream after this time.
MAX_STREAM_S, LONGEST_STREAM_S = 900.0, 7 * 86400.0
#: Bytes of a line in a function's log. Docker's log drivers split longer ones.
LOG_LINE = 16 * 1024
#: The upper bound of `slots`, the calls that a replica runs at once.
MAX_SLOTS = 1024
#: The default of `slots` with `isolation: none`, for handlers that are made for concurrent calls.
SHARED_SLOTS = 100
