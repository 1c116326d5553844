"""Stand-ins: replicas inside the router, one for each task of an adopted web service. Pure.

A stand-in exchanges the same messages with the router as the replica of a web app, so queueing,
draining and failover need no special cases. It grants reservations on its task's address.

- It joins once a gateway has probed its task, and leaves when a gateway can't connect or its
  health check fails.
- It drains while the reconciler lists its task as leaving, and joins again if that ends.
- It is lost, with its reservations, when the reconciler no longer lists its task.
- Its peer id depends only on the task, so the next router finds it in the dispatch log.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from hashlib import blake2b

from funker.protocol.defaults import MAX_STREAM_DURATION_S
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.framing import framed
from funker.protocol.messages import (
    PROTOCOL,
    Bye,
    Call,
    Cancel,
    Message,
    More,
    Part,
    Probed,
    Ready,
    Result,
)
from funker.protocol.upstreams import (
    ProbeResult,
    ProbeTarget,
    Upstream,
    UpstreamReport,
    UpstreamTask,
)
from funker.router.core.functions.access import STAND_IN_KEY
from funker.router.core.state.replicas import Replicas

#: The slots of a service without a limit. Its server had none before it was adopted, either.
UNLIMITED_SLOTS = 100_000
#: Interval of the reminders with which gateways cancel reservations whose release was lost.
RESERVATION_REMINDER_INTERVAL_S = 40.0


@dataclass(slots=True)
class _StandIn:
    peer: bytes
    function: str
    task: UpstreamTask
    is_ready: bool = False
    #: When it first became ready.
    ready_at: float | None = None
    #: Why the last probe or connection has failed.
    problem: str = ""
    is_unreachable: bool = False
    #: The slots in its last READY. 0 unless it is serving.
    slots: int = 0

    @property
    def session(self) -> str:
        return self.peer[len(STAND_IN_KEY) :].hex()


class StandIns:
    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        #: The reconciler's last report of each service.
        self.reports: dict[str, UpstreamReport] = {}
        #: The messages that stand-ins have sent, with their peer ids.
        self.outbox: deque[tuple[bytes, Message]] = deque()
        self._by_peer: dict[bytes, _StandIn] = {}
        self._by_function: dict[str, list[_StandIn]] = {}
        self._remind_at = 0.0

    def update(self, reports: Mapping[str, UpstreamReport | None]) -> None:
        """Apply the reconciler's reports. None removes a service."""
        for function, report in reports.items():
            previous = self._by_function.pop(function, ())
            if report is None:
                self.reports.pop(function, None)
            else:
                self.reports[function] = report
            if report and report.tasks:
                current = [self._updated(function, task) for task in report.tasks]
                self._by_function[function] = current
            listed = {task.id for task in report.tasks} if report else ()
            for stand_in in previous:
                if stand_in.task.id not in listed:
                    del self._by_peer[stand_in.peer]
                    self._say_bye(stand_in, held=())

    def _updated(self, function: str, task: UpstreamTask) -> _StandIn:
        peer = _peer_of(task.id)
        stand_in = self._by_peer.setdefault(peer, _StandIn(peer, function, task))
        stand_in.task = task
        self._join_or_leave(stand_in)
        return stand_in

    def on_probed(self, report: Probed, now: float) -> None:
        if (stand_in := self._by_peer.get(_peer_of(report.task))) is not None:
            stand_in.is_ready = not report.problem
            stand_in.problem = report.problem
            stand_in.is_unreachable = report.unreachable
            if stand_in.is_ready and stand_in.ready_at is None:
                stand_in.ready_at = now
            self._join_or_leave(stand_in)

    def upstreams(self, *, are_routes_confirmed: bool) -> dict[str, Upstream]:
        """Return what gateways need to know of each service."""
        return {
            name: report.settings
            if are_routes_confirmed or all(task.is_leaving for task in report.tasks)
            else _unconfirmed(report.settings)
            for name, report in self.reports.items()
        }

    def probe_targets(self, *, is_overdue: bool) -> Iterator[ProbeTarget]:
        """Yield the tasks to probe. `is_overdue` means that the reconciler has fallen silent."""
        for function, stand_ins in self._by_function.items():
            # A health check may take a minute to pass. That matters only if requests are waiting.
            is_served = any(stand_in.slots for stand_in in stand_ins)
            is_stale = is_overdue or self.reports[function].is_stale
            has_health_check = bool(self.reports[function].settings.health_check)
            for stand_in in stand_ins:
                task = stand_in.task
                is_ready = stand_in.is_ready
                is_due = has_health_check if is_ready else task.is_running or not is_served
                if is_due and not task.is_leaving:
                    yield ProbeTarget(
                        function, task.id, task.address, task.is_running, is_stale, is_ready
                    )

    def probe_results(self, unix_offset_s: float) -> dict[str, ProbeResult]:
        """Return the results by task ID. `unix_offset_s` turns their times into Unix times."""
        return {
            stand_in.task.id: ProbeResult(
                0.0 if stand_in.ready_at is None else stand_in.ready_at + unix_offset_s,
                stand_in.is_ready,
                stand_in.problem,
            )
            for stand_in in self._by_peer.values()
        }

    def unreachable_tasks(self) -> list[str]:
        return [stand_in.task.id for stand_in in self._by_peer.values() if stand_in.is_unreachable]

    def problem(self, function: str) -> str:
        """Return why one of the service's running tasks isn't ready, or ""."""
        problems = (
            stand_in.problem
            for stand_in in self._by_function.get(function, ())
            if stand_in.task.is_running and not stand_in.task.is_leaving
        )
        return next(filter(None, problems), "")

    def on_message(self, peer: bytes, message: Message, *, is_overdue: bool) -> None:
        """Handle a message from the router to a stand-in."""
        if (stand_in := self._by_peer.get(peer)) is None:
            return
        name = stand_in.task.name
        match message:
            case Call(id=id):  # also a resend, whose gateway ignores what it already has
                terms = framed(self._terms(stand_in, is_overdue=is_overdue))
                self.outbox.append((peer, Part(id=id, replica=name, body=terms)))
                self.outbox.append((peer, More(id=id, room=WINDOW_BYTES, again=message.resend)))
            case Part(id=id, last=True) | Cancel(id=id):
                self.outbox.append((peer, Result(id=id, replica=name, body=b"")))

    def on_sweep(self, now: float) -> None:
        """Keep the stand-ins from counting as silent, and remind gateways of their reservations."""
        is_reminder_due = now >= self._remind_at
        if is_reminder_due:
            self._remind_at = now + RESERVATION_REMINDER_INTERVAL_S
        for peer in self._by_peer:
            if (replica := self._replicas.get(peer)) is not None:
                replica.last_seen = now
                for id in replica.running if is_reminder_due else ():
                    self.outbox.append((peer, More(id=id, room=WINDOW_BYTES, again=True)))

    def _terms(self, stand_in: _StandIn, *, is_overdue: bool) -> bytes:
        report = self.reports[stand_in.function]
        timeout_s = report.settings.timeout_s or MAX_STREAM_DURATION_S
        task = stand_in.task
        terms = {
            "host": task.address,
            "port": report.settings.port,
            "key": "",
            "timeout": timeout_s,
            "task": task.id,
            # A number, so that repeated terms have the same length.
            "is_stale": int(is_overdue or report.is_stale),
        }
        return json.dumps(terms).encode()

    def _join_or_leave(self, stand_in: _StandIn) -> None:
        task = stand_in.task
        slots = self.reports[stand_in.function].settings.slots or UNLIMITED_SLOTS
        if task.is_leaving or not stand_in.is_ready:
            slots = 0
        if slots == stand_in.slots:
            return
        stand_in.slots = slots
        replica = self._replicas.get(stand_in.peer)
        held = tuple(replica.calls) if replica else ()
        if not slots:
            self._say_bye(stand_in, held=held)
            return
        ready = Ready(
            function=stand_in.function,
            replica=task.name,
            node=task.node,
            image=task.image,
            session=stand_in.session,
            slots=slots,
            free=max(0, slots - len(replica.running if replica else ())),
            held=held,
            parts=True,
            visits=True,
            protocol=PROTOCOL,
        )
        self.outbox.append((stand_in.peer, ready))

    def _say_bye(self, stand_in: _StandIn, *, held: tuple[str, ...]) -> None:
        bye = Bye(replica=stand_in.task.name, session=stand_in.session, held=held)
        self.outbox.append((stand_in.peer, bye))


def _unconfirmed(upstream: Upstream) -> Upstream:
    """Return the settings of an awake service whose labels may have changed unnoticed."""
    if upstream.needs_gateway and upstream.routes:  # Traefik's own routes would admit everyone
        return upstream._replace(has_unconfirmed_routes=True)
    return upstream._replace(routes={})


def _peer_of(task: str) -> bytes:
    return STAND_IN_KEY + blake2b(task.encode(errors="replace"), digest_size=16).digest()
