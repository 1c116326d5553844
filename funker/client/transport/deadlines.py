"""The deadline of a call, and the passing of time, for all transports. Pure."""

from __future__ import annotations

from funker.protocol.defaults import DEFAULT_CALL_DEADLINE_S
from funker.protocol.messages import Call
from funker.util.frozen_record import Record

#: Grace period for the router or replica to end a call after its deadline or cancellation.
GRACE_PERIOD_S = 0.5


class Tick(Record):
    """Time has passed."""


def time_budget_s(call: Call) -> float:
    """Return the seconds until a new call's deadline. The default can be renewed."""
    return DEFAULT_CALL_DEADLINE_S if call.deadline_ms is None else call.deadline_ms / 1000


def with_remaining_deadline(call: Call, spent_s: float) -> Call | None:
    """Return the call with `spent_s` deducted from its deadline, or None if no time is left."""
    remaining_ms = round((time_budget_s(call) - spent_s) * 1000)
    if remaining_ms <= 0:
        return None
    return call if call.deadline_ms is None else call.replace(deadline_ms=remaining_ms)
