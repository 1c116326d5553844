"""Decides which requests to the job service use a ticket instead of the router. Pure.

The result of a routed request has a ticket, which admits its holder to the job service's own
listener for a few seconds. Times are seconds on a monotonic clock.
"""

from __future__ import annotations

import contextlib
from typing import NamedTuple

from funker.protocol.bypass.limits import BYPASS_TTL_S, MAX_BYPASS_BODY_BYTES
from funker.protocol.bypass.pinned_tls import Endpoint
from funker.protocol.messages import Call

#: How long to wait for a reply before the request is repeated through the router. By then its
#: ticket has expired, so the job service refuses a first copy that was only delayed.
REPLY_TIMEOUT_S = BYPASS_TTL_S
#: Requests that could use a ticket, but are routed first. Importing `ssl` and a handshake take as
#: long as tickets save on this many, so a short-lived process is better off without.
WARM_UP_REQUESTS = 24
#: Delay before dialling an unreachable job service again. It doubles with each failure.
INITIAL_BACKOFF_S = 1.0
MAX_BACKOFF_S = 600.0


class Ticket(NamedTuple):
    endpoint: Endpoint
    #: The `Call.credential` of a request with this ticket. Only the job service can interpret it.
    credential: str

    def encode(self) -> str:
        """Return the text for `Result.ticket`."""
        return f"{self.endpoint} {self.credential}"

    @classmethod
    def decode(cls, text: str) -> Ticket:
        """Raises `ValueError`."""
        endpoint, credential = text.split(" ", 1)
        return cls(Endpoint.parse(endpoint), credential)


class _Backoff(NamedTuple):
    until: float
    next_delay_s: float


class TicketPolicy:
    """A process's latest ticket, and the job services that it has failed to reach."""

    def __init__(self, max_request: int = MAX_BYPASS_BODY_BYTES) -> None:
        """A call whose body exceeds `max_request` bytes is routed."""
        self._max_request = max_request
        self._ticket: Ticket | None = None
        self._expires_at = 0.0
        self._requests = 0
        self._backoffs: dict[Endpoint, _Backoff] = {}

    def ticket_for(self, call: Call, now: float) -> Ticket | None:
        """Return the ticket to send an idempotent call with, or None if it must be routed."""
        if self._ticket is None or now >= self._expires_at:
            return None
        is_small = len(call.body or b"") <= self._max_request
        has_time_to_fall_back = (call.deadline_ms or 0) / 1000 >= 2 * REPLY_TIMEOUT_S
        backoff = self._backoffs.get(self._ticket.endpoint)
        is_reachable = backoff is None or now >= backoff.until
        if not (is_small and has_time_to_fall_back and is_reachable):
            return None
        self._requests += 1
        return self._ticket if self._requests > WARM_UP_REQUESTS else None

    def on_ticket(self, text: str, *, sent_at: float) -> None:
        """Keep the ticket in the result of a call that was sent at this time, if it has one."""
        if sent_at + BYPASS_TTL_S > self._expires_at:
            with contextlib.suppress(ValueError):
                self._ticket = Ticket.decode(text)
                self._expires_at = sent_at + BYPASS_TTL_S

    def on_reply(self, endpoint: Endpoint) -> None:
        self._backoffs.pop(endpoint, None)

    def on_unreachable(self, endpoint: Endpoint, now: float) -> None:
        until, delay_s = self._backoffs.get(endpoint, (now, INITIAL_BACKOFF_S))
        if now >= until:  # concurrent requests count as one failure
            self._backoffs[endpoint] = _Backoff(now + delay_s, min(2 * delay_s, MAX_BACKOFF_S))
