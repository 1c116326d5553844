"""Where a call of an earlier router may be. Pure.

This module only answers; `call_state` acts on the answers.

- A resent call names the routers that may have had it. Their notes (`handouts`) tell which replica
  got the call. Without such a note the call has not run. A replica that is here is asked. Otherwise
  the call waits for the replica.
- How long the call waits depends on whether it may run twice, and on whether its replica has been
  replaced. After that, a call that may not run twice ends with an error.
- Time at earlier routers counts, since the replica could have found those routers. Each router
  still gives replicas enough time to connect.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

from funker.protocol.call_ledger import HOLD_S
from funker.protocol.messages import Call, Error
from funker.router.core.functions.function_lookup import FunctionLookup
from funker.router.core.state.dispatch_log import GIVEN_UP, NOT_HANDED_OUT, Handout, Handouts
from funker.router.core.state.liveness import KEEP_MAX_S, LOST_S
from funker.router.core.state.open_calls import OpenCall, Phase
from funker.router.core.state.replicas import Replica, Replicas

#: Seconds of waiting for a call's replica before the call may run again, and at least at each
#: router.
RECOVERY_S = 3.0
#: Seconds left at least if the router has just started.
LEAST_S = 1.5
#: Seconds after which a missing replica counts as gone if the function has all its replicas.
REPLACED_S = 5.0
#: Seconds between two checks for the replica, and for notes on their way.
LOOK_S = 0.25
#: Seconds after which a replica may have dropped an unclaimed outcome, so that BUSY proves nothing.
KEPT_S = HOLD_S - 5
#: Seconds for a caller to ask again for an outcome that an earlier router passed on. Most callers
#: have the outcome and have exited, while a one-shot replica waits for them.
ANSWERED_S = 5.0
#: How many replicas may be awaited beyond one for each open call.
STALE = 64


class Lost(NamedTuple):
    """A replica may have had the call, and is gone. `message` tells what is known."""

    message: str


class NextStep(Enum):
    """The next step for a call without a known replica."""

    SAFE_TO_QUEUE = "no replica has the call, or the call may run twice"
    WAIT = "a replica with the call may still join"


#: Where a call is. The router asks a replica for the outcome.
Place = Replica | Lost | NextStep


class Recovery:
    """What earlier routers noted, and which replicas are awaited."""

    def __init__(
        self,
        *,
        calls: Mapping[str, OpenCall],
        lookup: FunctionLookup,
        replicas: Replicas,
        handouts: Handouts,
        epoch: str,
        now: float,
    ) -> None:
        self._calls = calls
        self._lookup = lookup
        self._replicas = replicas
        self._handouts = handouts
        self._epoch = epoch
        self._started_at = now
        # Ids of recovering calls, by the routing id of the replica that another router chose.
        self._awaited: dict[bytes, set[str]] = {}

    def note_of(self, id: str, again: Call, after: float) -> Handout | None:
        """Return the replica chosen by earlier routers; None if not known yet.

        `again` is the caller's latest message. For its own open calls this router needs no notes.
        """
        call = self._calls.get(id)
        knows = call is not None and call.phase is not Phase.RECOVERING
        routers = {e: at for e, at in again.routers.items() if not (knows and e == self._epoch)}
        return self._handouts.find(routers, id, after)

    def begin(self, call: OpenCall, now: float) -> None:
        call.awaited_since, call.missing_s = now, call.message.missing_ms / 1000
        if now < self._started_at + RECOVERY_S:  # replicas have been connecting since the start
            call.awaited_since = max(self._started_at, now + LEAST_S - RECOVERY_S)

    def place(self, call: OpenCall, note: Handout | None, now: float) -> Place:
        """Decide by the note of an earlier router."""
        call.handout = note
        if note is None or (note == NOT_HANDED_OUT and call.message.accepted_by):
            return NextStep.WAIT
        if note == NOT_HANDED_OUT:
            is_question = call.message.body is None
            return Lost("no replica knows the call") if is_question else NextStep.SAFE_TO_QUEUE
        if note == GIVEN_UP and not self._may_run_twice(call, now):
            return Lost("the caller was silent for too long, so a router gave up the call")
        if (replica := self._replicas.get(note.peer)) is not None:
            return replica
        if _would_have_it(note, now) and self._replicas.has_left_without(note.peer, call.id):
            return NextStep.SAFE_TO_QUEUE  # the call never arrived
        self.wait_for(note.peer, call.id)
        return NextStep.WAIT

    def look(self, call: OpenCall, now: float) -> Place:
        """Decide again while the call's replica is missing.

        A replica may hold the only answer, and not find this router at once, for example while the
        engine's DNS hangs. So the call waits as long as for a silent replica, unless its replica
        has been replaced.
        """
        if call.handout is None:  # fetching notes from another node takes a moment
            found = self.place(call, self.note_of(call.id, call.message, call.resent_at), now)
            if found is not NextStep.WAIT:
                return found
        function = self._lookup.function_of(call, now)
        if isinstance(function, Error) or self._replicas.may_run_twice(call.message, function):
            is_over = now >= call.awaited_since + RECOVERY_S
            return NextStep.SAFE_TO_QUEUE if is_over else NextStep.WAIT
        patience = REPLACED_S if self._replicas.is_whole(function) else LOST_S
        if now < call.awaited_since + max(RECOVERY_S, patience - call.missing_s):
            return NextStep.WAIT
        if accepted_by := call.message.accepted_by:
            return Lost(f"{accepted_by} had accepted the call and is gone; the call may have run")
        if call.handout is None:
            return Lost("the call's router is gone with its notes; the call may have run")
        return Lost("the call went to a replica that is gone; the call may have run")

    def _may_run_twice(self, call: OpenCall, now: float) -> bool:
        function = self._lookup.function_of(call, now)
        if isinstance(function, Error):
            function = call.message.function
        return self._replicas.may_run_twice(call.message, function)

    def is_proof(self, call: OpenCall, now: float) -> bool:
        """Return whether a BUSY of the noted replica proves that the call has not run."""
        assert call.handout is not None
        return not call.message.accepted_by and _would_have_it(call.handout, now)

    def patience_s(self, id: str, replica: Replica) -> float:
        """Return for how many seconds a replica may keep an unclaimed call."""
        ready = replica.ready
        if ready.once and not ready.keep_ms and self._handouts.is_answered(id):
            return ANSWERED_S
        return max(KEPT_S, min(ready.keep_ms / 1000, KEEP_MAX_S))

    def wait_for(self, peer: bytes, id: str) -> None:
        """Expect this replica to join with the call."""
        self._awaited.setdefault(peer, set()).add(id)
        if len(self._awaited) > len(self._calls) + STALE:
            awaited = {peer: ids & self._calls.keys() for peer, ids in self._awaited.items()}
            self._awaited = {peer: ids for peer, ids in awaited.items() if ids}

    def awaited_with(self, peer: bytes) -> set[str]:
        return self._awaited.pop(peer, set())


def _would_have_it(note: Handout, now: float) -> bool:
    """Return whether the replica would still have the call if the call had arrived."""
    return not note.answered and now <= note.at + KEPT_S
