"""A replica's admission checks and duplicate detection, so that no call starts twice. Pure.

Every replica and built-in function has a ledger. At-most-once execution depends on it: the router
treats BUSY as proof that the call did not run here.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from enum import Enum
from typing import Any

from funker.protocol.messages import (
    PROTOCOL,
    Accept,
    Busy,
    Bye,
    Call,
    Error,
    Failed,
    Message,
    Pong,
    Ready,
)
from funker.util.frozen_record import Record

#: How long a replica retains an unacknowledged outcome. Covers a 30 s outage, plus the time for the
#: router and callers to reconnect.
OUTCOME_RETENTION_S = 40.0


class Identity(Record):
    """A replica's identity. `names` are its function's names. `session` changes on every start."""

    function: str
    names: tuple[str, ...]
    replica: str
    session: str
    node: str = ""
    version: str = ""
    image: str = ""
    #: The SHA-256 of the HTTP token derived from the replica's key. Empty if there is no token.
    credential: str = ""

    def accept(self, id: str) -> Accept:
        return Accept(id=id, replica=self.replica)

    def ready(self, **state: Any) -> Ready:
        """Build a READY. `state` supplies the fields that aren't part of the identity."""
        return Ready(
            function=self.function,
            replica=self.replica,
            node=self.node,
            version=self.version,
            image=self.image,
            session=self.session,
            credential=self.credential,
            many_acks=True,
            protocol=PROTOCOL,
            **state,
        )

    def failed(self, **fields: Any) -> Failed:
        return Failed(
            function=self.function,
            replica=self.replica,
            version=self.version,
            session=self.session,
            **fields,
        )

    def pong(self, number: int, state: str, **fields: Any) -> Pong:
        return Pong(
            number=number,
            function=self.function,
            names=self.names,
            replica=self.replica,
            session=self.session,
            state=state,
            protocol=PROTOCOL,
            **fields,
        )

    def bye(self, held: Iterable[str]) -> Bye:
        """Build a BYE: the replica accepts no calls other than those in `held`."""
        return Bye(replica=self.replica, session=self.session, held=tuple(held))


class Verdict(Enum):
    """What to do with a CALL that needs no immediate response."""

    ACCEPT = "take it"
    #: A READY with the current state is in flight. The router resends the call on receiving it.
    IGNORE = "say nothing"


class CallLedger:
    """`max_body` is in bytes. `history_size` is the number of finished calls to remember."""

    def __init__(self, identity: Identity, *, max_body: int, history_size: int) -> None:
        self.identity = identity
        self._max_body = max_body
        self._history_size = history_size
        # Last attempt number of each call whose outcome has been discarded, oldest first.
        self._finished: OrderedDict[str, int] = OrderedDict()

    def check_admission(
        self,
        call: Call,
        *,
        link: int,
        is_free: bool,
        is_closed: bool,
        failure: Error | None = None,
    ) -> Message | Verdict:
        """Return the message that rejects a new CALL, or a `Verdict`.

        `link` is the number of the current connection. `is_closed` means that the replica is
        draining. `failure` is the error if the handler failed to load.
        """
        identity = self.identity
        if call.attempt <= self._finished.get(call.id, 0):
            # Another router received the outcome. BUSY would imply that the call never ran.
            message = "the call ran, but its outcome is no longer kept"
            return self.with_identity(Error(id=call.id, code="replica_lost", message=message))
        if call.session != identity.session:
            # The call is meant for the previous owner of this address, so no other check applies.
            return self.busy(call)
        if call.function not in identity.names:
            message = f"this replica serves {identity.function}, not {call.function}"
            return self.refusal(call, "function_not_found", message)
        if failure is not None:
            return self.with_identity(failure.replace(id=call.id, retry_safe=True))
        if call.link not in (0, link) and not is_closed:
            return Verdict.IGNORE
        if not is_free or (call.resend and call.body is None):
            # A resend without a body only queries the outcome, and must not start the call.
            return self.busy(call)
        if call.deadline_ms == 0:
            message = "the deadline passed before the call arrived"
            return self.refusal(call, "deadline_exceeded", message)
        if call.body is not None and len(call.body) > self._max_body:
            message = f"the body has {len(call.body)} bytes, the limit is {self._max_body}"
            return self.refusal(call, "payload_too_large", message)
        return Verdict.ACCEPT

    def check_result_size(self, call: Call, size: int) -> Error | None:
        limit = min(self._max_body, call.max_answer or self._max_body)
        if size <= limit:
            return None
        message = f"the result has {size} bytes, the limit is {limit}"
        hint = "`funker call --stream` and `funker.stream` accept streamed results of any size"
        if call.http is not None:  # the gateway accepts streamed results
            hint = "stream the response: yield chunks, or set `-e FUNKER_STREAM=1` for a program"
        error = Error(id=call.id, code="payload_too_large", message=message, hint=hint)
        return self.with_identity(error)

    def mark_finished(self, call: Call) -> None:
        """Remember a call whose outcome was acknowledged or has expired."""
        self._finished[call.id] = call.attempt
        if len(self._finished) > self._history_size:
            self._finished.popitem(last=False)

    # Messages that carry the replica's identity

    def busy(self, call: Call) -> Busy:
        """Build a BUSY, which guarantees that the call is not running and did not run here."""
        return Busy(id=call.id, session=self.identity.session)

    def refusal(self, call: Call, code: str, message: str) -> Error:
        return self.with_identity(Error(id=call.id, code=code, message=message, retry_safe=True))

    def with_identity(self, error: Error) -> Error:
        function = error.function or self.identity.function
        return error.replace(function=function, replica=self.identity.replica)
