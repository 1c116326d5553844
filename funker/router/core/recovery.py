"""Locates calls that a previous router may have dispatched. Pure.

This module only decides. `call_state` acts on its decisions.

- A resent call lists the routers that may have received it. Their dispatch logs show which replica
  got the call. If no log has an entry, the call has not run. If the replica is connected, the
  router queries it. Otherwise the call waits for the replica.
- The length of that wait depends on whether the call may run twice, and on whether the replica has
  been replaced. Afterwards, a call that may not run twice fails.
- Time spent waiting at previous routers counts, because the replica could have joined those. Each
  router still gives replicas enough time to connect.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.errors import NEVER_DISPATCHED
from funker.protocol.messages import Call, Error
from funker.router.core.functions.access import UNDECIDED
from funker.router.core.functions.function_lookup import FunctionLookup
from funker.router.core.state.dispatch_log import ABANDONED, NOT_DISPATCHED, Dispatch, DispatchLog
from funker.router.core.state.liveness import LOST_AFTER_S, MAX_DETACHED_S
from funker.router.core.state.open_calls import OpenCall, Phase
from funker.router.core.state.replicas import Replica, Replicas

#: How long an idempotent call waits for its replica before it runs again. Also the minimum wait at
#: each router for other calls.
RECOVERY_WAIT_S = 3.0
#: A router that has just started counts the wait from its start, but still waits at least this
#: long.
MIN_RECOVERY_WAIT_S = 1.5
#: How long to wait for a missing replica if the function is already at its desired replica count.
REPLACED_REPLICA_WAIT_S = 5.0
#: Interval between checks for a missing replica, a dispatch log being fetched, or pending keys.
RECHECK_INTERVAL_S = 0.25
#: After this long, a replica may have discarded an unclaimed outcome, so its BUSY proves nothing.
GUARANTEED_RETENTION_S = OUTCOME_RETENTION_S - 5
#: How long a caller has to reclaim an outcome that a previous router already forwarded. Short,
#: because most callers have received it and exited, and a one-shot replica stays blocked meanwhile.
FORWARDED_OUTCOME_RETENTION_S = 5.0
#: Stale entries are pruned when awaited replicas outnumber open calls by more than this.
MAX_STALE_AWAITED = 64


class Lost(NamedTuple):
    """The call may have reached a replica that is now gone. `message` explains what is known."""

    message: str


class NextStep(Enum):
    """The next step for a call without a known replica."""

    SAFE_TO_QUEUE = "no replica has the call, or the call may run twice"
    WAIT = "a replica with the call may still join"


#: The result of locating a call. If it is a replica, the router queries it for the outcome.
Location = Replica | Lost | NextStep


class Recovery:
    """Consults the dispatch logs of previous routers, and tracks which replicas are awaited."""

    def __init__(
        self,
        *,
        calls: Mapping[str, OpenCall],
        lookup: FunctionLookup,
        replicas: Replicas,
        dispatch_log: DispatchLog,
        epoch: str,
        now: float,
    ) -> None:
        self._calls = calls
        self._lookup = lookup
        self._replicas = replicas
        self._dispatch_log = dispatch_log
        self._epoch = epoch
        self._started_at = now
        # Ids of recovering calls, by the routing id of the replica that they were dispatched to.
        self._awaited: dict[bytes, set[str]] = {}

    def find_dispatch(self, id: str, resend: Call, after: float) -> Dispatch | None:
        """Return the call's entry in previous routers' dispatch logs, or None if not known yet.

        `resend` is the caller's latest message. This router's own log is skipped for calls that it
        is still tracking.
        """
        call = self._calls.get(id)
        is_tracked = call is not None and call.phase is not Phase.RECOVERING
        routers = {
            epoch: stamp
            for epoch, stamp in resend.routers.items()
            if not (is_tracked and epoch == self._epoch)
        }
        return self._dispatch_log.find(routers, id, after)

    def begin(self, call: OpenCall, now: float) -> None:
        call.awaited_since = now
        call.missing_s = call.message.missing_ms / 1000
        if (
            now < self._started_at + RECOVERY_WAIT_S
        ):  # replicas have been able to join since the start
            call.awaited_since = max(self._started_at, now + MIN_RECOVERY_WAIT_S - RECOVERY_WAIT_S)

    def locate(self, call: OpenCall, dispatch: Dispatch | None, now: float) -> Location:
        """Locate a call from its entry in a previous router's dispatch log."""
        call.logged_dispatch = dispatch
        if dispatch is None or (dispatch == NOT_DISPATCHED and call.message.accepted_by):
            return NextStep.WAIT
        if dispatch == NOT_DISPATCHED:
            is_query = call.message.body is None
            return Lost(NEVER_DISPATCHED) if is_query else NextStep.SAFE_TO_QUEUE
        if dispatch == ABANDONED and not self._may_run_twice(call, now):
            return Lost("the caller was unreachable for too long, so a router abandoned the call")
        if (replica := self._replicas.get(dispatch.peer)) is not None:
            return replica
        if _would_still_hold(dispatch, now) and self._replicas.has_left_without(
            dispatch.peer, call.id
        ):
            return NextStep.SAFE_TO_QUEUE  # the call never arrived
        self.wait_for(dispatch.peer, call.id)
        return NextStep.WAIT

    def recheck(self, call: OpenCall, now: float) -> Location:
        """Try again to locate a call whose replica is missing.

        The replica may hold the only copy of the outcome but be slow to find this router, for
        example while Docker's DNS hangs. So the call waits as long as it would for a silent
        replica, unless the replica has been replaced.
        """
        if call.logged_dispatch is None:  # fetching a dispatch log from another node takes a moment
            location = self.locate(
                call, self.find_dispatch(call.id, call.message, call.resent_at), now
            )
            if location is not NextStep.WAIT:
                return location
        function = self._lookup.function_of(call, now)
        if function is UNDECIDED:  # unlike other errors, this one wouldn't end a queued call
            function = self._lookup.full_name(call)
        if isinstance(function, Error) or self._replicas.may_run_twice(call.message, function):
            has_timed_out = now >= call.awaited_since + RECOVERY_WAIT_S
            return NextStep.SAFE_TO_QUEUE if has_timed_out else NextStep.WAIT
        timeout_s = (
            REPLACED_REPLICA_WAIT_S
            if self._replicas.is_at_desired_count(function)
            else LOST_AFTER_S
        )
        if now < call.awaited_since + max(RECOVERY_WAIT_S, timeout_s - call.missing_s):
            return NextStep.WAIT
        if accepted_by := call.message.accepted_by:
            return Lost(
                f"the replica {accepted_by} had accepted the call and is gone; "
                "the call may have run"
            )
        if call.logged_dispatch is None:
            return Lost("the router failed and its dispatch log was lost; the call may have run")
        return Lost("the call went to a replica that is gone; the call may have run")

    def _may_run_twice(self, call: OpenCall, now: float) -> bool:
        function = self._lookup.function_of(call, now)
        if isinstance(function, Error):
            function = call.message.function
        return self._replicas.may_run_twice(call.message, function)

    def is_busy_conclusive(self, call: OpenCall, now: float) -> bool:
        """Return whether a BUSY from the logged replica proves that the call has not run."""
        assert call.logged_dispatch is not None
        return not call.message.accepted_by and _would_still_hold(call.logged_dispatch, now)

    def orphan_timeout_s(self, id: str, replica: Replica) -> float:
        """Return how many seconds a replica may hold a call that no caller has claimed."""
        ready = replica.ready
        if ready.once and not ready.keep_ms and self._dispatch_log.is_completed(id):
            return FORWARDED_OUTCOME_RETENTION_S
        return max(GUARANTEED_RETENTION_S, min(ready.keep_ms / 1000, MAX_DETACHED_S))

    def wait_for(self, peer: bytes, id: str) -> None:
        """Expect this replica to join with the call."""
        self._awaited.setdefault(peer, set()).add(id)
        if len(self._awaited) > len(self._calls) + MAX_STALE_AWAITED:
            awaited = {peer: ids & self._calls.keys() for peer, ids in self._awaited.items()}
            self._awaited = {peer: ids for peer, ids in awaited.items() if ids}

    def pop_awaited(self, peer: bytes) -> set[str]:
        return self._awaited.pop(peer, set())


def _would_still_hold(dispatch: Dispatch, now: float) -> bool:
    """Return whether the replica would still hold the call, had the call reached it."""
    return not dispatch.completed and now <= dispatch.at + GUARANTEED_RETENTION_S
