"""Reservations: calls that reserve a slot while a gateway proxies to a replica's web server. Pure.

The scheduler treats a reservation like any other call: it is queued, takes a slot, and finishes.
The function's load consists of the proxied requests, which the gateway reports afterwards. The wire
protocol calls a reservation a `visit`.

A gateway reuses a reservation for request after request, so the queue alone isn't fair: while all
slots are reserved, the router recalls reservations in favour of waiting clients that hold few or
none.
"""

from __future__ import annotations

import math
from collections import Counter, OrderedDict
from collections.abc import Container, Iterator, Mapping
from typing import NamedTuple

from funker.protocol.call_record import CallRecord, outcome_of_status
from funker.protocol.errors import ReplicaLost
from funker.protocol.messages import Cancel, Error
from funker.router.core.events import Action, CountCalls, LogCall, Send
from funker.router.core.state.open_calls import OpenCall
from funker.router.core.state.replicas import FunctionPool, Replica, Replicas
from funker.router.core.stats.call_log import gateway_status
from funker.telemetry.proxy_stats import (
    NO_RESERVATIONS,
    SWITCHING_PROTOCOLS,
    ProxyStats,
    RequestRecord,
)

#: Number of recent reservations to remember, because a reservation's report may arrive after it has
#: ended.
MAX_REMEMBERED_RESERVATIONS = 4096


class _Reservation(NamedTuple):
    gateway: bytes
    function: str
    replica: str
    image: str
    caller: str
    #: How long the reservation waited for a cold start.
    cold_ms: int
    is_probe: bool


#: Identifies the requests that can share a reservation: gateway process, credential, affinity and
#: probe.
_Holder = tuple[bytes, str, str, bool]


class Reservations:
    """Attributes the requests proxied under each reservation to the reservation's function."""

    def __init__(self, *, calls: Mapping[str, OpenCall], replicas: Replicas) -> None:
        self._open = calls
        self._replicas = replicas
        self._recent: OrderedDict[str, _Reservation] = OrderedDict()
        # The reservations that are granted and not recalled, by function and id, oldest first.
        self._granted: dict[str, dict[str, OpenCall]] = {}

    def record_start(self, call: OpenCall) -> None:
        """Record the start of a reservation."""
        if (reservation := self._reservation_for(call)) is not None:
            self._recent[call.id] = reservation
            if len(self._recent) > MAX_REMEMBERED_RESERVATIONS:
                self._recent.popitem(last=False)

    def record_grant(self, call: OpenCall) -> None:
        """Record that the gateway has been sent the server's address."""
        self._granted.setdefault(call.function, {})[call.id] = call

    def record_end(self, call: OpenCall) -> None:
        granted = self._granted.get(call.function, {})
        if granted.pop(call.id, None) is not None and not granted:
            del self._granted[call.function]

    def recall_for_waiters(self, pool: FunctionPool) -> Iterator[Action]:
        """Recall a reservation from the largest holder, if a waiter has less than half as many."""
        granted = self._granted.get(pool.function)
        if not granted:
            return
        counts = Counter(map(_holder, granted.values()))
        ((largest, most),) = counts.most_common(1)
        if any(
            not call.message.visit or 2 * counts[_holder(call)] < most
            for call in pool.queue.foreground()
        ):
            # The newest reservation is the least likely to carry a WebSocket, which a recall
            # doesn't end.
            reservation = next(
                call for call in reversed(granted.values()) if _holder(call) == largest
            )
            self.record_end(reservation)
            yield Send(reservation.caller.peer, Cancel(id=reservation.id))

    def recall_stale(self, access_tags: Container[str]) -> Iterator[Action]:
        """Recall the reservations that were granted under HTTP settings that have changed since."""
        for reservation in [
            call for granted in self._granted.values() for call in granted.values()
        ]:
            if reservation.message.access_tag and reservation.message.access_tag not in access_tags:
                self.record_end(reservation)
                yield Send(reservation.caller.peer, Cancel(id=reservation.id))

    def on_served(self, peer: bytes, id: str, served: ProxyStats, now: float) -> Iterator[Action]:
        """Yield actions that log the reported requests. Only the holder may report."""
        reservation = self._recent.get(id)
        if reservation is None and (call := self._open.get(id)) is not None:
            reservation = self._reservation_for(call)
        if reservation is None or reservation.gateway != peer:
            return
        demand = self._replicas.pool(reservation.function).demand
        for status, took_ms, count in () if reservation.is_probe else served.all():
            demand.arrived(now, count)
            if status != SWITCHING_PROTOCOLS:
                demand.service.add(took_ms / 1000, now, count)
        for (status, took_ms, method, path, stream_ms), count in served.counts.items():
            code = "" if status else ReplicaLost.code
            request = RequestRecord(
                "", status, took_ms, code, method=method, path=path, stream_ms=stream_ms
            )
            yield CountCalls(_record(reservation, request), count)
        for request in served.records:
            yield LogCall(_record(reservation, request))

    def _reservation_for(self, call: OpenCall) -> _Reservation | None:
        replica = self._replicas.get(call.replica) if call.replica is not None else None
        if replica is None:
            return None
        ready = replica.ready
        cold_ms = replica.pool.cold_ms(call.queued_at, math.inf) or 0
        return _Reservation(
            call.caller.peer, call.function, ready.replica, ready.image, call.caller_name or "",
            cold_ms, call.message.probe,
        )  # fmt: skip


def recall_reservations(replica: Replica) -> Iterator[Action]:
    """Request that gateways release their reservations on a draining or ejected replica."""
    for call in replica.calls.values():
        if call.message.visit:
            yield Send(call.caller.peer, Cancel(id=call.id))


def reservations_unsupported(call: OpenCall) -> Error:
    return Error(
        code=NO_RESERVATIONS,
        message=f"{call.function} has no web server to proxy requests to",
        retry_safe=True,
    )


def _holder(call: OpenCall) -> _Holder:
    message = call.message
    return call.caller.peer, message.credential, message.affinity, message.probe


def _record(reservation: _Reservation, request: RequestRecord) -> CallRecord:
    outcome, message = request.code, request.message
    if not outcome:
        outcome, message = outcome_of_status(request.status)
    return CallRecord(
        request.id,
        reservation.function,
        outcome,
        replica=reservation.replica,
        queue_ms=request.waited_ms,
        start_ms=0,
        run_ms=max(request.took_ms - request.waited_ms, 0),
        attempt=1,
        message=message,
        output="",
        caller=reservation.caller,
        source="http",
        image=reservation.image,
        body_size=request.body_size,
        answer_size=request.response_size,
        cold_ms=min(reservation.cold_ms, request.waited_ms) or None,
        method=request.method or None,
        path=request.path or None,
        status=request.status or gateway_status(outcome),
        stream_ms=request.stream_ms or None,
    )
