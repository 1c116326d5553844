"""A replica's lifecycle as a pure state machine: events in, actions out, no clock, no sockets.

    BOOT ─loaded─► IDLE ─CALL─► RUNNING ─outcome─► HOLDING ─ACK, caller gone─► DRAINING ─► exit 0
      │              └───────────────────SIGTERM──────────────────────────────────┘
      └─can't load─► FAILED ─5 s, SIGTERM─► exit 1

A replica has slots, each of which runs one call at a time (`slot.py`). With `isolation: container`
there is one slot, which runs a single call. Otherwise each slot gets a worker for its next call,
and the replica alternates between IDLE and RUNNING until SIGTERM. It is IDLE while any slot is
free.

Invariants:

- Only this module and `slot.py` change state. The main loop only executes the actions.
- The replica holds the outcome of each accepted call until it is acknowledged or expires. A
  duplicate CALL gets the ACCEPT or the outcome again, and starts nothing.
- A peer that has seen the replica as idle gets a BYE, and time to receive it, before the process
  exits. A CALL that crosses with a BYE is never accepted, and callers can rely on that.
- The router is a peer like any other, with three exceptions. A router outage doesn't cancel calls,
  because the router will be back. The router is sent READY instead of probing with PING. And it is
  sent ACCEPT only for calls that are still running after a short delay.
- A call may wait for a slot if the router has prefetched it, or if gateways with leases compete for
  the slots. It has not run until it gets one, and is rejected with BUSY if that takes longer than
  `MAX_WAIT_S`.
- A gateway with a lease (`leases`) gets one response to each call: BUSY, a small RESULT that isn't
  held, or ACCEPT. ACCEPT hands the call over: from then on, its caller is the router. So only the
  router sees errors, streams, and calls that take long, such as those in a deadlock.
- A process that exits while it waits for a call has crashed. The replica logs the crash and reports
  it to the router before any BYE.
- The replica reports failed health checks, but only the router decides what follows. Its EVICT has
  the effect of SIGTERM.
- Shutdown is graceful: SIGTERM interrupts no call before the drain timeout, and DRAINING begins
  only when no running calls or held outcomes are left. If no router is connected then, the replica
  waits a while for the next one and reports its calls. That proves that the previous router's other
  calls never ran here.
- A reservation has no time limit, and the message that ends it may be lost. The replica therefore
  keeps reminding the router and the gateway of each reservation. After SIGTERM, the replica ends
  its reservations itself if no router is left to do so.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from enum import Enum
from typing import TYPE_CHECKING, Any

from funker.protocol.bypass.limits import HANDOVER_AFTER_S, MAX_BYPASS_BODY_BYTES
from funker.protocol.call_ledger import OUTCOME_RETENTION_S, CallLedger, Identity, Verdict
from funker.protocol.defaults import (
    DEFAULT_SHARED_SLOTS,
    LOAD_FAILURE_DELAY_S,
    UNHEALTHY_AFTER_FAILURES,
)
from funker.protocol.heartbeat import ACCEPT_DELAY_S, NEVER, RouterHeartbeat
from funker.protocol.messages import (
    Accept,
    Ack,
    Call,
    Cancel,
    Crashed,
    Databases,
    Error,
    Evict,
    Health,
    Lease,
    Message,
    More,
    Output,
    Part,
    Ping,
    Pong,
    Result,
)
from funker.util.data_loss import loss_warning
from funker_runtime.events import (
    ROUTER,
    Action,
    BodyConsumed,
    CloseStreams,
    ConnectToGateway,
    DatabasesFound,
    Died,
    Event,
    Exit,
    ExtendWindow,
    FeedBody,
    HealthChecked,
    Kill,
    Loaded,
    LoadFailed,
    PeerDisconnected,
    PoolDied,
    Preparing,
    Raised,
    Received,
    Reconnect,
    ReportUrlStatuses,
    ResultChunk,
    ResultStreamStarted,
    Returned,
    RouterConnected,
    Send,
    SharedProcessCrashed,
    Terminate,
    Tick,
    UrlChecked,
    WriteLog,
)
from funker_runtime.idle_peers import IdlePeers
from funker_runtime.leases.lease_table import LeaseTable
from funker_runtime.slot import (
    HEARTBEAT_INTERVAL_S,
    RECONNECT_GRACE_S,
    WORKER_EXIT_TIMEOUT_S,
    Run,
    Slot,
    WorkerState,
)

if TYPE_CHECKING:
    from funker_runtime.settings import Settings

#: How long a replica that was killed while loading stays FAILED, if its parent applies the restart
#: backoff. Just long enough to notify the router.
KILLED_EXIT_DELAY_S = 0.5
#: Uptime after which an idle worker's death counts as transient rather than as a broken handler.
#: The replica then exits at once so that it is replaced, instead of reporting a load failure.
MIN_STABLE_UPTIME_S = 1.0
#: A single-call replica recommends a health check only if loading took at least this long, because
#: each check costs the engine 50 ms of CPU time.
HEALTH_CHECK_MIN_LOAD_S = 1.0
#: How long to wait after SIGTERM for a router that relies on this replica. By default the engine
#: kills the container after 10 s. An orphaned replica won't be killed, so it waits as long as it
#: would hold an outcome, which covers the time in which a router may query it.
ROUTER_WAIT_S = 8.0
#: Maximum running calls plus unacknowledged outcomes. Raised to twice the slots if that is more.
MAX_HELD_CALLS = 256
#: Maximum number of prefetched calls.
MAX_PREFETCHED_CALLS = 16
#: Maximum number of calls that wait for a slot while gateways have leases.
MAX_WAITING_CALLS = 128
#: How long a call may wait for a slot before its sender gets it back. Several times the wait that
#: the router expects, because a busy machine delays every process.
MAX_WAIT_S = 0.05
#: Replaces `ACCEPT_DELAY_S` after a quicker call. An ACCEPT wakes three processes, which costs a
#: third as much as the entire call.
LONG_ACCEPT_DELAY_S = 0.1
#: The hint for an oversized request body or result.
TOO_LARGE_HINT = "stream it, or deploy the function with a larger `--max-body`"
#: How many call ids are remembered after their outcomes are dropped. A router may still query them
#: for a few seconds.
MAX_REMEMBERED_CALLS = 4096


class State(Enum):
    BOOT = "boot"
    IDLE = "idle"
    RUNNING = "running"
    HOLDING = "holding"
    DRAINING = "leaving"
    FAILED = "failed"


class Replica:
    """The state machine: `on` takes an event and returns the actions to execute.

    All times are seconds on one monotonic clock. `wakeup` returns when the next `Tick` is due.
    `supervised` means that a parent process starts the next replica and applies the restart
    backoff, so a failed replica needn't wait before it exits. `health_check` is the command that
    the replica recommends for its container. `mask` hides secrets in errors and output, and
    `mask_status` in a load failure's message.
    """

    def __init__(
        self,
        identity: Identity,
        settings: Settings,
        *,
        now: float,
        supervised: bool = False,
        health_check: str = "",
        mask: Callable[[str], str] = str,
        mask_caller_error: Callable[[str], str] | None = None,
        mask_status: Callable[[str], str] = str,
    ) -> None:
        # BOOT, DRAINING, FAILED, or IDLE for any replica in service. `state` refines IDLE.
        self._stage = State.BOOT
        self._identity = identity
        self._peers = IdlePeers()
        self._ledger = CallLedger(
            identity, max_body=settings.max_body, history_size=MAX_REMEMBERED_CALLS
        )
        self._router = RouterHeartbeat()
        self._settings = settings
        self._supervised = supervised
        #: Whether the replica exits after a single call.
        self._once = settings.isolation == "container"
        self._health_check = health_check
        self._mask = mask
        self._mask_caller_error = mask_caller_error or mask
        self._mask_status = mask_status
        self._sandbox_status = ""
        self._exit_status = 0  # the exit status
        self._actions: list[Action] = []
        self._load_deadline = now + settings.load_timeout
        self._failure = LoadFailed("", "")
        self._failed_until = 0.0
        self._ready_at = 0.0
        #: How a process last crashed after it became ready, or "". Read by preflight checks.
        self.crash = ""
        #: The result of a deploy's URL check, as in PONG.
        self.url_statuses: list[int] | None = [] if settings.url_check else None
        self._health = Health()
        self._databases = Databases()
        slots = settings.slots or DEFAULT_SHARED_SLOTS
        self._slots = [Slot(number, once=self._once, now=now) for number in range(slots)]
        # Running calls and calls with a held outcome, by id. In a closed replica, the last call
        # stays here until the process exits.
        self._runs: dict[str, Run] = {}
        # Whether a shared process has returned its last result within `LONG_ACCEPT_DELAY_S`.
        self._is_quick = False
        self._leases = LeaseTable()
        # The calls in `_runs` that wait for a slot, by id, oldest first.
        self._waiting: dict[str, Run] = {}
        # A lower bound on the next timer of any call or slot. Saves scanning thousands of them.
        self._next_timer_at = NEVER
        for slot in self._slots:
            self._schedule(slot)
        # Whether the replica has stopped accepting calls.
        self._closed = False
        # Whether it was closed by SIGTERM.
        self._terminating = False
        # When to stop the calls that still run after SIGTERM.
        self._drain_deadline = NEVER
        # How long to wait for a router while draining.
        self._router_wait_s = ROUTER_WAIT_S
        # When a draining replica exits at the latest.
        self._exit_deadline = 0.0

    @property
    def state(self) -> State:
        """The externally visible state. A replica in service is IDLE while any slot is free."""
        if self._stage is not State.IDLE or self._is_free():
            return self._stage
        all_finished = self._runs and all(run.outcome is not None for run in self._runs.values())
        return State.HOLDING if all_finished else State.RUNNING

    def on(self, event: Event, now: float) -> list[Action]:
        self._actions = []
        match event:
            case Received(peer, message):
                self._on_message(peer, message, now)
            case Returned(slot=slot):
                self._on_result(self._slots[slot], event, now)
            case ResultStreamStarted(slot=slot):
                self._on_result_stream_started(self._slots[slot], event)
            case ResultChunk(data, slot):
                self._on_result_chunk(self._slots[slot].run, data, now)
            case BodyConsumed(size, slot):
                self._on_body_consumed(self._slots[slot].run, size, now)
            case Loaded(slot=slot):
                self._on_loaded(self._slots[slot], event, now)
            case Died():
                self._on_death(self._slots[event.slot], event, now)
            case Raised(message, exception_type, traceback, slot, process, code, permanent):
                run = self._slots[slot].run
                if run is not None and run.started_at is not None and run.is_undecided:
                    error = Error(
                        code=code,
                        message=message,
                        hint=TOO_LARGE_HINT if code == "payload_too_large" else event.hint,
                        exception_type=exception_type,
                        traceback=traceback,
                        process=process,
                        retry_safe=code == "init_failed",
                        permanent=permanent,
                        invalid_arguments=event.invalid_arguments,
                        http=event.http,
                    )
                    self._fail_call(run, run.attributed(error), now)
                    run.is_preparing = False
            case Preparing(is_over, slot):
                if (run := self._slots[slot].run) is not None:
                    run.is_preparing = not is_over
            case RouterConnected():
                self._leases.revoke_all()  # another router couldn't recall them
                self._router.connected(now)
                self._register_with_router(now)
                self._send(ROUTER, self._router.ping(now))
            case PeerDisconnected(peer):
                self._on_disconnect(peer, now)
            case LoadFailed() if self._stage is State.BOOT:
                self._fail(event, now)
            case LoadFailed():
                self._on_pool_died(event, now)
            case SharedProcessCrashed(how, uptime_s, count):
                self._report_crash(how, uptime_s, count)
            case HealthChecked(failures, problem):
                self._on_health_checked(Health(failures=failures, problem=problem))
            case DatabasesFound():
                self._on_databases_found(event)
            case UrlChecked(statuses):
                self.url_statuses = statuses
                self._actions.append(ReportUrlStatuses())
            case PoolDied():
                if event.is_crash:
                    self._on_idle_death(event, now - self._ready_at)
                self._on_pool_died(_death_before_call(event, self._settings), now)
            case Terminate(orphaned):
                self._router_wait_s = OUTCOME_RETENTION_S if orphaned else ROUTER_WAIT_S
                self._on_terminate(now)
            case Tick():
                # Timers run only on a Tick, not after other events: a worker that looks overdue may
                # already have exited, and the next event may bring its replacement.
                self._on_tick(now)
        while self._waiting and (free_slot := self._free_slot()) is not None:
            self._assign(self._waiting.pop(next(iter(self._waiting))), free_slot, now)
        if self._stage is State.DRAINING:
            peers_notified = self._peers.all_acknowledged(now) and not self._is_awaited(now)
            if (
                peers_notified and all(slot.is_finished for slot in self._slots)
            ) or now >= self._exit_deadline:
                self._exit(self._exit_status)
        return self._actions

    @property
    def failure(self) -> dict[str, Any]:
        """Why the handler failed to load: `message`, `traceback` and `killed`."""
        failure = self._failure
        return {
            "message": failure.message,
            "traceback": failure.traceback,
            "killed": failure.killed,
        }

    def wakeup(self) -> float:
        """Return the latest time at which the next `Tick` must be delivered."""
        return min(self._due(), self._router.due())

    def _due(self) -> float:
        match self._stage:
            case State.BOOT:
                return self._load_deadline
            case State.FAILED:
                return self._failed_until
            case State.DRAINING:
                return min(self._peers.due(), self._exit_deadline)
            case _:
                return min(self._next_timer_at, self._drain_deadline)

    def _schedule(self, changed: Run | Slot) -> None:
        """Schedule the next timer of a call or slot. Call this after every change to either."""
        self._next_timer_at = min(self._next_timer_at, changed.due())

    def _on_message(self, peer: bytes, message: Message, now: float) -> None:
        if peer == ROUTER:
            self._router.record_activity(now)
        elif peer in self._leases.gateways:
            self._on_gateway_message(peer, message, now)
            return
        elif not self._settings.direct:
            self._refuse_caller(peer, message)
            return
        match message:
            case Call():
                self._on_call(peer, message, now)
            case Ack(id=id, wait_ms=wait_ms):
                if id == self._identity.session:
                    self._peers.forget(peer)
                    if peer == ROUTER:
                        self._router.is_registered = False
                    if self._stage is State.FAILED and wait_ms is not None:
                        self._failed_until = now + wait_ms / 1000
                for call_id in (id, *message.ids):
                    run = self._runs.get(call_id)
                    if self._stage is State.IDLE and run is not None and run.outcome is not None:
                        self._drop_outcome(run, now)
            case More(id=id) if id in self._runs:
                self._on_more(self._runs[id], message, now)
            case Part(id=id) if id in self._runs:
                self._on_body_chunk(self._runs[id], message, now)
            case Pong() if peer == ROUTER:
                if self._router.record_pong(message, now):
                    self._register_with_router(now)
            case Ping(number=number):
                if self.state is State.IDLE:
                    self._peers.record(peer, now)
                self._send(peer, self._pong(number))
            case Lease() if peer == ROUTER and self._accepts_leases and self._accepts_calls():
                self._on_lease(message, now)
            case Evict(session=self._identity.session) if peer == ROUTER and not self._closed:
                self._actions.append(WriteLog("stopping this unhealthy replica, to replace it"))
                self._on_terminate(now)
            case Cancel(id=id):
                self._leases.revoke(id)
                run = self._runs.get(id)
                if run is not None and run.is_undecided:
                    reason = "the caller cancelled it"
                    self._stop_call(run, Error(code="cancelled", message=reason), now)
            case _:
                pass  # these messages are meant for other kinds of peers

    def _refuse_caller(self, peer: bytes, message: Message) -> None:
        """Handle a direct caller's message when only the router may call."""
        identity = self._identity
        match message:
            case Ping(number=number):
                self._send(peer, self._pong(number).replace(routed=True))
            case Call(session=session) if session != identity.session:
                self._send(peer, self._ledger.busy(message))
            case Call():
                reason = f"{identity.function} accepts calls only through its router"
                self._send(peer, self._ledger.refusal(message, "unauthorized", reason))
            case _:
                pass

    def _on_call(self, peer: bytes, call: Call, now: float) -> None:
        if (run := self._runs.get(call.id)) is not None:
            run.caller = peer
            run.is_leased = False
            run.caller_gone_at = None
            self._schedule(run)
            if run.outcome is None and run.started_at is not None:
                self._send(peer, self._identity.accept(run.call.id))
                if run.body is not None and not run.body.is_complete:
                    self._request_body(run, retransmit=True)
            self._retransmit(run)
            return
        slot = self._free_slot()
        has_room = slot is not None or (peer == ROUTER and self._may_wait(call))
        verdict = self._ledger.check_admission(
            call,
            link=self._router.link,
            is_free=has_room and self._accepts_calls(),
            is_closed=self._closed,
            failure=self._load_error() if self._stage is State.FAILED else None,
        )
        if verdict is Verdict.ACCEPT:
            if call.caller and peer != ROUTER:  # only the router verifies the name
                call = call.replace(caller="")
            self._accept(Run(call, peer, settings=self._settings, now=now), slot, now)
        elif not isinstance(verdict, Verdict):
            self._send(peer, verdict)

    @property
    def _accepts_leases(self) -> bool:
        """A single call isn't worth a lease, and a server may not be on the listener's network."""
        return not (self._once or self._settings.server_port)

    def _on_lease(self, lease: Lease, now: float) -> None:
        if (gateway := self._leases.gateway_at(lease.endpoint)) is None:
            gateway = self._leases.add_gateway(lease)
            self._actions.append(ConnectToGateway(gateway, lease.endpoint))
        self._leases.grant(lease, gateway, now)
        self._peers.record(gateway, now)
        self._send(gateway, self._identity.accept(lease.id))

    def _on_gateway_message(self, gateway: bytes, message: Message, now: float) -> None:
        if type(message) is Ack:  # of BYE
            self._peers.forget(gateway)
        elif type(message) is Call and message.id not in self._runs:
            call = self._leases.authorize(gateway, message, now)
            slot = None if self._waiting else self._free_slot()
            if call is None or not self._has_room_for_leased(call, slot):
                self._send(gateway, self._ledger.busy(message))
                return
            run = Run(call, gateway, settings=self._settings, now=now)
            run.is_leased = True
            run.reject_at = now + MAX_WAIT_S
            self._accept(run, slot, now)

    def _has_room_for_leased(self, call: Call, slot: Slot | None) -> bool:
        """If not, the gateway sends the call to the router, which explains any error."""
        fits = not call.upload and len(call.body or b"") <= self._settings.max_body
        has_room = slot is not None or len(self._waiting) < MAX_WAITING_CALLS
        return fits and has_room and self._accepts_calls()

    def _hand_over(self, run: Run) -> None:
        """Make the router the caller of a leased call that has started."""
        gateway = run.caller
        run.caller = ROUTER
        run.is_leased = False
        run.accept_at = NEVER
        accept = self._identity.accept(run.call.id)
        if self._router.is_up:  # otherwise the next READY lists the call
            self._send(ROUTER, accept)
        if gateway in self._leases.gateways:
            self._send(gateway, accept)

    def _end_leased_calls(self, runs: Iterable[Run], now: float) -> None:
        """Hand over the leased calls among these that have started, and reject the others."""
        for run in [run for run in runs if run.is_leased]:
            if run.started_at is None:
                self._reject_call(run, now)
            else:
                self._hand_over(run)

    def _load_error(self) -> Error:
        failure = self._failure
        return Error(code="init_failed", message=failure.message, traceback=failure.traceback)

    def _on_disconnect(self, peer: bytes, now: float) -> None:
        self._peers.forget(peer)
        if peer == ROUTER:
            self._router.disconnected()
        elif self._leases.gateways.pop(peer, None) is not None:
            self._end_leased_calls((run for run in self._runs.values() if run.caller == peer), now)
        for run in self._runs.values():
            if run.caller != peer:
                continue
            if peer == ROUTER:
                run.accept_at = NEVER  # the next READY lists this call instead
            elif run.caller_gone_at is None:
                run.caller_gone_at = now
                self._schedule(run)

    def _is_free(self) -> bool:
        return self._accepts_calls() and self._free_slot() is not None

    def _accepts_calls(self) -> bool:
        is_full = len(self._runs) >= max(MAX_HELD_CALLS, 2 * len(self._slots))
        return self._stage is State.IDLE and not self._closed and not is_full

    def _free_slot(self) -> Slot | None:
        """Return a slot without a call, preferably one with an idle worker."""
        refilling = None
        for slot in self._slots:
            if slot.is_free:
                if slot.worker is WorkerState.IDLE:
                    return slot
                refilling = refilling or slot
        return refilling

    @property
    def _prefetch_limit(self) -> int:
        """With several slots, round trips overlap anyway. A process per call dwarfs them."""
        settings = self._settings
        is_sequential = settings.isolation == "none" and len(self._slots) == 1
        return MAX_PREFETCHED_CALLS if is_sequential and not settings.accepts_reservations else 0

    def _may_wait(self, call: Call) -> bool:
        """Return whether a call from the router may wait for a slot."""
        if self._leases.gateways and any(run.is_leased for run in self._runs.values()):
            return True  # the router doesn't know of these calls, and they must not starve its own
        return len(self._waiting) < self._prefetch_limit and not call.upload

    def _accept(self, run: Run, slot: Slot | None, now: float) -> None:
        """Take on a call. Without a `slot`, the call waits for one."""
        self._runs[run.call.id] = run
        if slot is None:
            run.reject_at = now + MAX_WAIT_S
            self._waiting[run.call.id] = run
            self._schedule(run)
        else:
            self._assign(run, slot, now)
        if self._once:
            self._peers.forget(run.caller)  # the caller needs no BYE
            self._close(now)

    def _assign(self, run: Run, slot: Slot, now: float) -> None:
        slot.assign(run)
        if slot.worker is WorkerState.IDLE:
            self._start(slot, run, now)
        else:
            self._schedule(run)

    def _following(self) -> Sequence[Call]:
        """Return the waiting calls if there is only one slot, which then runs them in order."""
        if not self._waiting or len(self._slots) > 1:
            return ()
        return [run.call for run in self._waiting.values()]

    def _start(self, slot: Slot, run: Run, now: float) -> None:
        # Start the worker first: sending ACCEPT takes time, and the caller can't tell the order.
        self._actions.append(slot.start(now, self._following()))
        if run.is_leased:
            run.accept_at = now + HANDOVER_AFTER_S
        elif run.caller != ROUTER:
            self._send(run.caller, self._identity.accept(run.call.id))
        elif self._router.is_up:
            run.accept_at = now + (LONG_ACCEPT_DELAY_S if self._is_quick else ACCEPT_DELAY_S)
        if run.call.upload:
            from funker.protocol.flow_control import (  # most replicas never need it
                WINDOW_BYTES,
                FlowReceiver,
            )

            run.body = FlowReceiver()
            run.window_end = WINDOW_BYTES
            run.record_chunk(now)
            self._request_body(run)
        self._schedule(run)

    def _on_loaded(self, slot: Slot, loaded: Loaded, now: float) -> None:
        is_spent = self._once and self._stage is not State.BOOT
        if self._stage not in (State.BOOT, State.IDLE) or is_spent or slot.has_worker:
            return
        slot.on_worker_ready(now)
        if self._stage is State.BOOT:
            self._stage = State.IDLE
            self._sandbox_status = loaded.residue
            if loaded.slots:
                del self._slots[loaded.slots :]
            self._ready_at = now
            if (
                self._once
                and now
                < self._load_deadline - self._settings.load_timeout + HEALTH_CHECK_MIN_LOAD_S
            ):
                self._health_check = ""
            self._register_with_router(now)
        elif slot.run is not None:
            self._start(slot, slot.run, now)

    def _on_result_stream_started(self, slot: Slot, started: ResultStreamStarted) -> None:
        run = slot.run
        if run is None or run.started_at is None or not run.is_undecided:
            return
        if not run.call.stream or run.stream is not None:  # this runtime's workers never do this
            self._actions.append(Kill(slot.number))
            return
        from funker.protocol.flow_control import FlowSender

        if run.is_leased:
            self._hand_over(run)
        first_chunk = Part(
            id=run.call.id,
            content_type=started.content_type,
            replica=self._identity.replica,
            http=started.http,
            items=started.items,
        )
        run.stream = FlowSender(first_chunk, run.call.stream)
        self._actions.append(ExtendWindow(run.stream.window_end, slot.number))

    def _on_result_chunk(self, run: Run | None, data: bytes, now: float) -> None:
        if run is None or run.stream is None or run.outcome is not None:
            return
        chunk = run.stream.add(data)
        run.record_chunk(now)
        self._send(run.caller, chunk)

    def _on_more(self, run: Run, more: More, now: float) -> None:
        """Handle MORE: the caller has consumed more of the streamed result."""
        if run.stream is None:
            return
        has_grown = run.stream.update_window(more.seen, more.room)
        if more.again:
            self._retransmit(run)
        if has_grown and run.is_undecided and run.slot is not None:
            run.record_chunk(now)
            self._actions.append(ExtendWindow(more.room, run.slot.number))

    def _on_body_chunk(self, run: Run, chunk: Part, now: float) -> None:
        """Handle PART: the caller has sent a chunk of the request body."""
        if run.body is None or run.slot is None or run.body.is_complete:
            return
        if chunk.body and chunk.at >= run.window_end:
            return  # beyond the flow control window
        if (data := run.body.receive(chunk)) is None:
            if run.body.is_new_gap():
                self._request_body(run, retransmit=True)
        elif data or chunk.last:
            run.record_chunk(now)
            self._actions.append(FeedBody(data, chunk.last, run.slot.number))

    def _on_body_consumed(self, run: Run | None, size: int, now: float) -> None:
        """Extend the upload window as the worker consumes the request body."""
        if run is None or run.body is None or not run.is_undecided:
            return
        from funker.protocol.flow_control import WINDOW_BYTES

        if size + WINDOW_BYTES // 2 > run.window_end:
            run.window_end = size + WINDOW_BYTES
            self._request_body(run)
        run.record_chunk(now)

    def _request_body(self, run: Run, *, retransmit: bool = False) -> None:
        assert run.body is not None
        more = More(id=run.call.id, seen=run.body.seen, room=run.window_end, again=retransmit)
        self._send(run.caller, more)

    def _retransmit(self, run: Run) -> None:
        """Retransmit the chunks and the outcome that the caller may have missed."""
        for chunk in run.stream.unacknowledged() if run.stream is not None else ():
            self._send(run.caller, chunk)
        if run.outcome is not None:
            self._send(run.caller, run.outcome)

    def _on_result(self, slot: Slot, returned: Returned, now: float) -> None:
        run = slot.run
        if run is None or run.started_at is None or not run.is_undecided:
            return
        is_shared = self._settings.isolation == "none"
        self._is_quick = is_shared and now < run.started_at + LONG_ACCEPT_DELAY_S
        outcome: Result | Error
        size = max(returned.size, len(returned.body))
        if (error := self._ledger.check_result_size(run.call, size)) is not None:
            outcome = error.replace(process=returned.process)
        else:
            outcome = Result(
                id=run.call.id,
                content_type=returned.content_type,
                replica=self._identity.replica,
                times={"run": round((now - run.started_at) * 1000)},
                process=returned.process,
                http=returned.http,
                items=returned.items,
                end=run.stream.sent if run.stream is not None else 0,
                body=returned.body,
            )
        slot.on_result(run, now)
        self._finish(run, outcome, now)

    def _fail_call(self, run: Run, error: Error, now: float) -> None:
        """Fail a call, but delay the outcome until the dying worker's last output has arrived."""
        run.pending_error = error
        run.pending_error_deadline = now + WORKER_EXIT_TIMEOUT_S
        self._schedule(run)

    def _stop_call(self, run: Run, error: Error, now: float) -> None:
        if run.started_at is None and run.is_leased:
            self._reject_call(run, now)
            return
        if run.started_at is None:
            self._finish(run, error.replace(retry_safe=True), now)
            return
        self._fail_call(run, error, now)
        if run.slot is not None:
            self._actions.append(Kill(run.slot.number, run.grace_until(error)))

    def _on_death(self, slot: Slot, death: Died, now: float) -> None:
        run = slot.run
        was_idle = slot.worker is WorkerState.IDLE
        if (
            was_idle and self._settings.isolation != "none"
        ):  # a shared process is reported separately
            self._on_idle_death(death, now - slot.idle_since)
        slot.on_worker_exit(now)
        self._schedule(slot)
        if self._once and (self._stage is State.BOOT or (self._stage is State.IDLE and was_idle)):
            # An idle worker can die because of a background thread, or an out-of-memory kill.
            is_transient = (
                death.killed or self._supervised or now >= self._ready_at + MIN_STABLE_UPTIME_S
            )
            if self._stage is State.IDLE and is_transient:
                self._exit_status = 1
                self._send_bye(now)
                self._start_draining(now)
                return
            self._fail(_death_before_call(death, self._settings), now)
        elif run is not None and run.started_at is not None:
            error = run.pending_error or Error(
                code="function_crashed",
                message=f"the function's process {death.how} before it returned a result",
            )
            error = run.attributed(error)
            process = {**death.process, **error.process}
            tail = death.output_tail
            self._finish(run, error.replace(output_tail=tail, process=process), now)
        elif slot.finished_run is not None:
            self._send_output(slot.finished_run, death.output_tail)
            slot.finished_run = None

    def _on_idle_death(self, death: Died | PoolDied, uptime_s: float) -> None:
        """Report the death of a process that wasn't running a call."""
        # A call in another slot may have used up the replica's memory.
        has_calls = any(
            slot.worker in (WorkerState.BUSY, WorkerState.EXITING) for slot in self._slots
        )
        self._report_crash(death.how, uptime_s, 0 if death.killed and has_calls else 1)

    def _report_crash(self, how: str, uptime_s: float, count: int) -> None:
        """Log a crash, and report it to the router unless `count` is 0."""
        if self._stage is not State.IDLE or self._closed:
            return
        cause = "" if count else ", perhaps because of a call"
        text = f"crash: the function's process {how} {uptime_s:.1f} s after it was ready{cause}"
        self._actions.append(WriteLog(text))
        self.crash = how
        if count and self._router.is_up:
            crashed = Crashed(
                function=self._identity.function,
                replica=self._identity.replica,
                how=how,
                uptime_ms=round(uptime_s * 1000),
                count=count,
            )
            self._send(ROUTER, crashed)

    def _on_databases_found(self, found: DatabasesFound) -> None:
        if new := [path for path in found.paths if path not in self._databases.paths]:
            self._actions.append(WriteLog(loss_warning(new)))
        self._databases = Databases(
            paths=tuple(found.paths), directory=found.directory, host_directory=found.host_directory
        )
        if self._router.is_up and self._router.is_registered:
            self._send(ROUTER, self._databases)

    def _on_health_checked(self, health: Health) -> None:
        if self._stage is not State.IDLE or self._closed or health == self._health:
            return
        if health.failures == UNHEALTHY_AFTER_FAILURES:
            text = f"unhealthy: {health.problem}, in {health.failures} health checks in a row"
            self._actions.append(WriteLog(text))
        elif not health.failures and self._health.failures >= UNHEALTHY_AFTER_FAILURES:
            self._actions.append(WriteLog("the health check passes again"))
        self._health = health
        if self._router.is_up:
            self._send(ROUTER, health)

    def _masked(self, error: Error) -> Error:
        mask = self._mask_caller_error if error.status else self._mask
        return error.replace(
            message=mask(error.message),
            hint=mask(error.hint),
            traceback=self._mask(error.traceback),
            output_tail=self._mask(error.output_tail),
        )

    def _finish(self, run: Run, outcome: Result | Error, now: float) -> None:
        if isinstance(outcome, Error):
            outcome = self._ledger.with_identity(self._masked(outcome).replace(id=run.call.id))
        if run.is_leased and not _is_small_result(outcome):
            self._hand_over(run)
        run.outcome = outcome
        self._waiting.pop(run.call.id, None)
        if run.call.body:  # frees memory
            run.call = run.call.replace(body=None)
        # A gateway that has lost its router doesn't need the outcome of a reservation.
        hold_s = (
            RECONNECT_GRACE_S
            if run.call.visit
            else max(OUTCOME_RETENTION_S, run.call.keep_ms / 1000)
        )
        run.hold_until = now + hold_s
        run.accept_at = NEVER
        if (slot := run.slot) is not None:
            if run.stream is not None or run.body is not None:
                self._actions.append(CloseStreams(slot.number))
            slot.free(now)
            self._schedule(slot)
        self._send(run.caller, outcome)
        if run.is_leased:
            del self._runs[run.call.id]  # nobody acknowledges the result, or asks for it again
        else:
            self._schedule(run)

    def _drop_outcome(self, run: Run, now: float) -> None:
        """Drop an outcome that has been acknowledged, has expired, or has no caller any more."""
        if self._closed and len(self._runs) == 1:
            self._start_draining(now)
            return
        del self._runs[run.call.id]
        self._ledger.mark_finished(run.call)

    def _reject_call(self, run: Run, now: float) -> None:
        """Reject a call that never got a worker with BUSY, which guarantees that it didn't run."""
        del self._runs[run.call.id]
        self._waiting.pop(run.call.id, None)
        if run.slot is not None:
            run.slot.free(now)
        self._send(run.caller, self._ledger.busy(run.call))
        if self._closed and not self._runs:
            self._start_draining(now)

    def _reject_waiting(self, now: float) -> None:
        """Return all waiting calls, newest first: the router puts each at its queue's head."""
        for run in reversed([*self._waiting.values()]):
            self._reject_call(run, now)

    def _on_terminate(self, now: float) -> None:
        self._drain_deadline = min(self._drain_deadline, now + self._settings.drain_timeout)
        match self._stage:
            case State.BOOT:
                self._exit(0)
            case State.FAILED:
                self._exit(1)
            case State.IDLE if not self._closed:
                self._terminating = True
                self._close(now)
                if self._runs:
                    return
                self._actions += [Kill(slot.number) for slot in self._slots if not slot.is_finished]
                self._start_draining(now)
            case _:
                pass

    def _on_pool_died(self, failure: LoadFailed, now: float) -> None:
        """Finish the running calls and exit, so that a replica with workers replaces this one."""
        if self._stage is State.BOOT:
            self._fail(failure, now)
        elif self._stage is State.IDLE:
            self._exit_status = 1
            if not self._closed:
                self._close(now)
            for run in list(self._runs.values()):
                if run.started_at is None and run.outcome is None:
                    self._reject_call(run, now)
            if not self._runs and self._stage is State.IDLE:
                self._start_draining(now)

    def _fail(self, failure: LoadFailed, now: float) -> None:
        self._send_bye(now)
        self._stage = State.FAILED
        self._failure = LoadFailed(
            self._mask_status(failure.message), self._mask(failure.traceback), failure.killed
        )
        self._failed_until = now + (
            KILLED_EXIT_DELAY_S if failure.killed and self._supervised else LOAD_FAILURE_DELAY_S
        )
        self._register_with_router(now)

    def _close(self, now: float) -> None:
        self._reject_waiting(now)
        self._end_leased_calls(self._runs.values(), now)  # a gateway takes BYE as BUSY for all
        self._closed = True
        self._send_bye(now)

    def _start_draining(self, now: float) -> None:
        self._stage = State.DRAINING
        self._exit_deadline = now + (
            self._router_wait_s if self._is_awaited(now) else WORKER_EXIT_TIMEOUT_S
        )
        for slot in self._slots:
            self._actions += slot.allow_exit()

    def _is_relied_on(self, now: float) -> bool:
        """Return whether the current or next router must be notified that this replica exits."""
        return self._terminating and self._router.depends_on_replica(now)

    def _is_awaited(self, now: float) -> bool:
        """Return whether a router may still need to learn which calls never arrived here."""
        return self._is_relied_on(now) or (self._terminating and self._router.in_resend_window)

    def _exit(self, status: int) -> None:
        self._actions.append(Exit(status))

    def _send_bye(self, now: float) -> None:
        self._actions += self._peers.send_bye(self._identity.bye(self._runs), now)

    def _on_tick(self, now: float) -> None:
        if self._stage is State.IDLE and now >= self._drain_deadline:
            self._on_drain_timeout(now)
        if self._stage is State.IDLE:
            if now >= self._next_timer_at:
                for run in list(self._runs.values()):
                    self._run_timers(run, now)
                for slot in self._slots:
                    self._actions += slot.on_tick(now)
                self._next_timer_at = NEVER
                for run in self._runs.values():
                    self._schedule(run)
                for slot in self._slots:
                    self._schedule(slot)
        elif self._stage is State.BOOT and now >= self._load_deadline:
            self._actions.append(Kill())
            self._fail(LoadFailed(self._settings.load_timeout_message, ""), now)
        elif self._stage is State.FAILED and now >= self._failed_until:
            self._exit(1)
        if self._router.is_silent(now):
            self._router.timed_out()
            self._actions.append(Reconnect())
        elif self._router.is_ping_due(now):
            self._send(ROUTER, self._router.ping(now))

    def _on_drain_timeout(self, now: float) -> None:
        """Stop the remaining calls, so that the server's stop timeout fits before SIGKILL."""
        self._drain_deadline = NEVER
        remaining = [run for run in self._runs.values() if run.is_undecided]
        if not remaining:
            return
        reason = f"the replica's drain timeout of {self._settings.drain_timeout:g} s has passed"
        hint = "`--drain-timeout` gives running requests more time"
        self._actions.append(WriteLog(f"{reason}: stopping {len(remaining)} of its calls. {hint}."))
        for run in remaining:
            # A gateway keeps the connection of a lost reservation for as long as the server is
            # reachable.
            code = "function_timeout" if run.call.visit else "replica_lost"
            self._stop_call(run, Error(code=code, message=reason, hint=hint), now)

    def _run_timers(self, run: Run, now: float) -> None:
        if now < run.due() or run.call.id not in self._runs:  # rejected along with another call
            return
        is_stranded = run.call.visit and self._terminating and self._router.is_gone(now)
        gone = is_stranded or now >= run.reconnect_deadline()
        if run.is_undecided and now >= run.timeout_at:
            self._stop_call(run, run.timeout_error(), now)
            if run.call.id not in self._runs:
                return
        if run.is_undecided and gone:
            self._stop_call(run, Error(code="cancelled", message="its caller is gone"), now)
        if run.is_undecided and now >= run.reject_at:
            self._reject_waiting(now)  # they would only wait for the same slot
            if run.call.id in self._runs:
                self._reject_call(run, now)
            return
        if now >= run.accept_at and run.is_leased:
            self._hand_over(run)
        elif now >= run.accept_at:
            run.accept_at = NEVER
            self._send(ROUTER, self._delayed_accept(run, now))
        if run.is_undecided and now >= run.remind_at:
            run.remind_at = now + OUTCOME_RETENTION_S
            self._request_body(run, retransmit=True)
        if (
            run.pending_error is not None
            and run.outcome is None
            and now >= run.pending_error_deadline
        ):
            self._finish(run, run.pending_error, now)
        if run.outcome is not None and (gone or now >= run.hold_until):
            self._drop_outcome(run, now)
        elif now >= run.next_heartbeat_at:
            run.next_heartbeat_at = now + HEARTBEAT_INTERVAL_S
            if run.caller_gone_at is None and run.caller != ROUTER:
                self._send(run.caller, self._identity.pong(0, "busy"))

    def _delayed_accept(self, run: Run, now: float) -> Accept:
        """Build the ACCEPT of a running call. A long delay must not count as its start-up time."""
        accept = self._identity.accept(run.call.id)
        if run.started_at is None or now < run.started_at + LONG_ACCEPT_DELAY_S:
            return accept
        return accept.replace(delay_ms=round((now - run.started_at) * 1000))

    def _register_with_router(self, now: float) -> None:
        """Send the router READY with this replica's calls, or FAILED if loading has failed."""
        if not self._router.is_up:
            return
        if self._stage is State.FAILED:
            self._send(ROUTER, self._identity.failed(**self.failure))
            return
        # List only started or finished calls. The others may still be rejected with BUSY.
        routed_runs = [run for run in self._runs.values() if run.caller == ROUTER]
        held = [run for run in routed_runs if run.started_at is not None or run.outcome is not None]
        in_service = self._stage is State.IDLE and not (self._closed and not held)
        if not in_service and not self._is_relied_on(now):
            return  # not ready yet, or closed
        self._peers.record(ROUTER, now)
        self._router.is_registered = True
        ready = self._identity.ready(
            link=self._router.link,
            slots=len(self._slots),
            free=sum(slot.is_free for slot in self._slots) if self._accepts_calls() else 0,
            prefetch=self._prefetch_limit,
            max_body=self._settings.max_body,
            held=tuple(run.call.id for run in held),
            keep_ms=max((run.call.keep_ms for run in held), default=0),
            once=self._once,
            residue=self._sandbox_status,
            visits=self._settings.accepts_reservations,
            call_leases=self._accepts_leases,
            parts=True,
            secret_env=True,
        )
        self._send(ROUTER, ready)
        if self._health.failures:
            self._send(ROUTER, self._health)
        if self._databases.paths:
            self._send(ROUTER, self._databases)
        for run in held:
            run.accept_at = NEVER
        if self._closed:  # without this BYE, the router would dispatch calls to the replica
            self._send_bye(now)

    def _send_output(self, run: Run, output_tail: str) -> None:
        """Send the output of a successful call for its record. An ERROR already includes it."""
        is_recorded = run.caller == ROUTER or run.caller in self._leases.gateways
        if is_recorded and output_tail and isinstance(run.outcome, Result):
            self._send(run.caller, Output(id=run.call.id, text=self._mask(output_tail)))

    def _send(self, peer: bytes, message: Message) -> None:
        self._actions.append(Send(peer, message))

    def _pong(self, number: int) -> Pong:
        state = self.state
        if state is State.IDLE:
            limit = self._settings.max_body
            check = self._health_check
            return self._identity.pong(
                number,
                "idle",
                max_body=limit,
                health_check=check,
                crash=self.crash,
                url_statuses=self.url_statuses,
            )
        if state in (State.RUNNING, State.HOLDING, State.DRAINING):
            return self._identity.pong(
                number, "busy", health_check=self._health_check, crash=self.crash
            )
        failure = self._failure  # empty in BOOT
        return self._identity.pong(
            number, state.value, message=failure.message, traceback=failure.traceback
        )


def _is_small_result(outcome: Result | Error) -> bool:
    return isinstance(outcome, Result) and len(outcome.body or b"") <= MAX_BYPASS_BODY_BYTES


def _death_before_call(death: Died | PoolDied, settings: Settings) -> LoadFailed:
    """Convert a process's death before any call into a load failure."""
    message = f"the function's process {death.how} before any call"
    if settings.is_background_worker:
        message = f"the worker {death.how} right after its start, but has to keep running"
    return LoadFailed(message, death.output_tail, death.killed)
