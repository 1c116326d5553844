"""Decides which calls a replica takes, and remembers them, so that no call starts twice. Pure.

Replicas and platform functions each have a ledger. Its answers must be right: to the router, BUSY
proves that the call didn't run here.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from enum import Enum
from typing import Any

from funker.protocol.messages import Accept, Busy, Bye, Call, Error, Failed, Message, Pong, Ready
from funker.util.frozen_record import Record

#: Seconds for which a replica keeps an outcome that no caller has acknowledged: an outage of 30 s,
#: and the time for router and callers to find each other again.
HOLD_S = 40.0


class Identity(Record):
    """A replica. `names` are all names of its function; `session` is new with each start."""

    function: str
    names: tuple[str, ...]
    replica: str
    session: str
    node: str = ""
    version: str = ""
    image: str = ""
    #: The SHA-256 of the token that stands for the replica's key over HTTP. Empty: no token.
    credential: str = ""

    def accept(self, id: str) -> Accept:
        return Accept(id=id, replica=self.replica)

    def ready(self, **state: Any) -> Ready:
        """Return a READY. `state` has the fields that aren't about the identity."""
        return Ready(
            function=self.function,
            replica=self.replica,
            node=self.node,
            version=self.version,
            image=self.image,
            session=self.session,
            credential=self.credential,
            many_acks=True,
            **state,
        )

    def failed(self, **why: Any) -> Failed:
        return Failed(
            function=self.function,
            replica=self.replica,
            version=self.version,
            session=self.session,
            **why,
        )

    def pong(self, number: int, state: str, **more: Any) -> Pong:
        return Pong(
            number=number,
            function=self.function,
            names=self.names,
            replica=self.replica,
            session=self.session,
            state=state,
            **more,
        )

    def bye(self, held: Iterable[str]) -> Bye:
        """Say that the replica takes no more calls, except for `held`."""
        return Bye(replica=self.replica, session=self.session, held=tuple(held))


class Verdict(Enum):
    """What to do with a CALL that gets no answer yet."""

    TAKE = "take it"
    #: A READY with the current state is on its way. The router then asks again.
    SAY_NOTHING = "say nothing"


class CallLedger:
    """`max_body` is in bytes, `remembered` is the number of ended calls to remember."""

    def __init__(self, identity: Identity, *, max_body: int, remembered: int) -> None:
        self.identity = identity
        self._max_body = max_body
        self._remembered = remembered
        # The last attempt of each call whose outcome is forgotten, oldest first.
        self._over: OrderedDict[str, int] = OrderedDict()

    def judge(
        self,
        call: Call,
        *,
        link: int,
        is_free: bool,
        is_closed: bool,
        failure: Error | None = None,
    ) -> Message | Verdict:
        """Return the answer to a new CALL, or what to do with it.

        `link` is the number of the current connection. `is_closed`: the replica takes no more
        calls. `failure` is the reason if the handler can't be loaded.
        """
        identity = self.identity
        if call.attempt <= self._over.get(call.id, 0):
            # Another router got the outcome. BUSY would claim that the call didn't run.
            message = "the call ran, but its outcome is no longer kept"
            return self.signed(Error(id=call.id, code="replica_lost", message=message))
        if call.session != identity.session:
            # The call is for the replica that had this address before, so no other check applies.
            return self.busy(call)
        if call.function not in identity.names:
            message = f"this replica serves {identity.function}, not {call.function}"
            return self.refusal(call, "function_not_found", message)
        if failure is not None:
            return self.signed(failure.replace(id=call.id, retry_safe=True))
        if call.link not in (0, link) and not is_closed:
            return Verdict.SAY_NOTHING
        if not is_free or (call.resend and call.body is None):
            # Without a body, the router only asks what became of the call.
            return self.busy(call)
        if call.deadline_ms == 0:
            message = "the deadline passed before the call arrived"
            return self.refusal(call, "deadline_exceeded", message)
        if call.body is not None and len(call.body) > self._max_body:
            message = f"the body has {len(call.body)} bytes, the limit is {self._max_body}"
            return self.refusal(call, "payload_too_large", message)
        return Verdict.TAKE

    def too_large(self, call: Call, size: int) -> Error | None:
        limit = min(self._max_body, call.max_answer or self._max_body)
        if size <= limit:
            return None
        message = f"the answer has {size} bytes, the limit is {limit}"
        hint = "`funker call --stream` and `funker.stream` accept streamed answers of any size"
        if call.http is not None:  # the gateway accepts streamed answers
            hint = "stream the answer: a handler yields parts, a program needs `-e FUNKER_STREAM=1`"
        error = Error(id=call.id, code="payload_too_large", message=message, hint=hint)
        return self.signed(error)

    def is_over(self, call: Call) -> None:
        """Remember a call whose outcome is acknowledged or expired."""
        self._over[call.id] = call.attempt
        if len(self._over) > self._remembered:
            self._over.popitem(last=False)

    # Messages in the replica's name

    def busy(self, call: Call) -> Busy:
        """Say that the call isn't here, and didn't run here."""
        return Busy(id=call.id, session=self.identity.session)

    def refusal(self, call: Call, code: str, message: str) -> Error:
        return self.signed(Error(id=call.id, code=code, message=message, retry_safe=True))

    def signed(self, error: Error) -> Error:
        function = error.function or self.identity.function
        return error.replace(function=function, replica=self.identity.replica)
