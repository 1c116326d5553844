"""The dispatch log: records call → replica, so that at-most-once holds across a failover. Pure.

If a router and a replica are both gone, only this log shows whether a resent call ever reached the
replica. So a router logs each dispatch before sending it, in memory that outlives the process
(`funker.router.failover.dispatch_log_file`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, Protocol


class Dispatch(NamedTuple):
    """A log entry: the routing id of a call's latest replica, and the time on this router's clock.

    `completed` means that the router forwarded the outcome to the caller at that time.
    """

    peer: bytes
    at: float
    completed: bool = False


#: No replica holds the call.
NOT_DISPATCHED = Dispatch(b"", 0.0)
#: The caller appeared to be gone, so the router made the replica discard the call.
ABANDONED = Dispatch(b"-", float("inf"))


class DispatchLog(Protocol):
    def find(self, routers: Mapping[str, int], id: str, after: float) -> Dispatch | None:
        """Return the call's latest entry in these routers' logs, or None while a log is missing.

        `routers` maps each epoch to a stamp that the router had reached before the call arrived.
        `after` is a time by which the caller had left all these routers. Copies of a log from
        before that time may be incomplete, and aren't used.
        """

    def is_completed(self, id: str) -> bool:
        """Return whether the previous router is known to have forwarded a one-shot's outcome."""


class NullDispatchLog:
    def find(self, routers: Mapping[str, int], id: str, after: float) -> Dispatch | None:  # noqa: ARG002
        return None if routers else NOT_DISPATCHED

    def is_completed(self, id: str) -> bool:  # noqa: ARG002
        return False
