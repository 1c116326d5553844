"""The state of one slot of a replica, and of the call in it. Pure.

    ABSENT ─loaded─► IDLE ─call─► BUSY ─outcome─► EXITING ─dead─► ABSENT
                      └──────────loaded again────────┘

Invariants:

- Each call gets at most one `Start`. So does each worker, except with `isolation: none`, where the
  worker becomes idle again after the call.
- A slot has one call at a time. It may accept the next call while the previous worker is still
  exiting. That call starts when the next worker is ready, and has not run until then.
- With `isolation: container` (`once`) there is no next worker.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum
from typing import TYPE_CHECKING

from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.protocol.heartbeat import NEVER
from funker.protocol.messages import Call, Error, Result
from funker_runtime.events import Action, AllowExit, Kill, Start

if TYPE_CHECKING:
    from funker.protocol.flow_control import FlowReceiver, FlowSender
    from funker_runtime.settings import Settings

#: How long a disconnected caller has to reconnect and resend its call.
RECONNECT_GRACE_S = 2.0
#: How long a worker delays its exit after returning a result, unless the caller acknowledges
#: sooner. Process teardown would compete for CPU time with delivering the result.
EXIT_DELAY_S = 0.01
#: Interval between heartbeats to the caller. A failed heartbeat also reveals a lost connection.
HEARTBEAT_INTERVAL_S = 0.5
#: How long a worker has to exit, and its output to arrive, after a result or a kill.
WORKER_EXIT_TIMEOUT_S = 1.0
#: How long a slot waits for its next worker, which normally takes a millisecond. After that, the
#: slot accepts no calls until a worker is ready.
REFILL_TIMEOUT_S = 2.0


class WorkerState(Enum):
    """The state of a slot's worker."""

    ABSENT = "absent"
    IDLE = "parked"
    BUSY = "busy"
    EXITING = "ending"


class Run:
    """A call inside a replica, with its caller, deadlines and outcome."""

    __slots__ = (
        "accept_at",
        "body",
        "call",
        "caller",
        "caller_gone_at",
        "deadline_at",
        "hold_until",
        "idle_timeout_s",
        "is_leased",
        "is_preparing",
        "is_streamed",
        "next_heartbeat_at",
        "outcome",
        "pending_error",
        "pending_error_deadline",
        "progress_at",
        "reject_at",
        "remind_at",
        "slot",
        "started_at",
        "stream",
        "timeout",
        "timeout_at",
        "window_end",
    )  # fmt: skip

    def __init__(self, call: Call, caller: bytes, *, settings: Settings, now: float) -> None:
        self.call = call
        self.caller = caller
        #: Whether the caller is a gateway with a lease, and the call hasn't been handed over.
        self.is_leased = False
        #: Whether the worker is running `after_fork` hooks, so that the handler hasn't begun.
        self.is_preparing = False
        #: None while the call waits for a slot, and once the call has an outcome.
        self.slot: Slot | None = None
        self.caller_gone_at: float | None = None
        timeout = settings.timeout
        if call.timeout_ms is not None:
            timeout = min(timeout, call.timeout_ms / 1000)
        self.timeout = timeout
        self.deadline_at = NEVER if call.deadline_ms is None else now + call.deadline_ms / 1000
        self.timeout_at = self.deadline_at
        self.started_at: float | None = None
        #: When the call started, or last transferred a chunk. Its timeout counts from then.
        self.progress_at = now
        #: When to reject the call with BUSY if it still has no worker.
        self.reject_at = now + REFILL_TIMEOUT_S
        self.next_heartbeat_at = now + HEARTBEAT_INTERVAL_S
        #: When to send ACCEPT to the router, or to hand a leased call over. Otherwise NEVER.
        self.accept_at = NEVER
        #: An error that is held back until the worker has exited, so it can include the last
        #: output.
        self.pending_error: Error | None = None
        self.pending_error_deadline = 0.0
        self.outcome: Result | Error | None = None
        self.hold_until = 0.0
        #: Flow control state of a streamed result.
        self.stream: FlowSender | None = None
        #: Whether a chunk has been transferred in either direction.
        self.is_streamed = False
        #: The maximum time between two chunks, in seconds.
        self.idle_timeout_s = timeout
        #: Flow control state of a streamed request body.
        self.body: FlowReceiver | None = None
        #: The byte offset up to which the caller may send the request body.
        self.window_end = 0
        #: When to repeat a reservation's MORE. Checked at each heartbeat, so `due` ignores it.
        self.remind_at = NEVER

    @property
    def is_undecided(self) -> bool:
        return self.outcome is None and self.pending_error is None

    def start(self, now: float) -> None:
        self.started_at = now
        self.progress_at = now
        self.reject_at = NEVER
        self.timeout_at = min(now + self.timeout, self.deadline_at)

    def record_chunk(self, now: float) -> None:
        """Extend the deadline after a chunk of the result or of the request body.

        From now on the timeout applies to each chunk, and the stream as a whole has none. While the
        stream waits for the caller, the timeout is at least the time for which outcomes are held,
        because the router may be failing over.
        """
        self.accept_at = NEVER
        self.is_streamed = True
        self.progress_at = now
        if self.call.visit:  # a reservation: the gateway times out each request instead
            self.timeout_at = NEVER
            if self.body is not None:
                self.remind_at = now + OUTCOME_RETENTION_S
            return
        self.idle_timeout_s = (
            max(self.timeout, OUTCOME_RETENTION_S) if self._awaits_caller else self.timeout
        )
        self.timeout_at = now + self.idle_timeout_s
        if self.call.firm:
            self.timeout_at = min(self.timeout_at, self.deadline_at)

    @property
    def _awaits_caller(self) -> bool:
        is_full = self.stream is not None and self.stream.is_full
        if self.body is None or self.body.is_complete:
            return is_full
        return is_full or self.body.seen < self.window_end  # otherwise the worker is the bottleneck

    def timeout_error(self) -> Error:
        """Return the error for a call that has reached `timeout_at`."""
        if self.is_streamed:
            if self.timeout_at == self.deadline_at:
                message = "the caller's deadline passed before the result was complete"
                return Error(code="deadline_exceeded", message=message)
            if self._awaits_caller:
                message = (
                    f"the caller has neither read nor sent anything for {self.idle_timeout_s:g} s"
                )
                return Error(code="cancelled", message=message)
            message = (
                f"neither produced nor consumed a chunk within its timeout of {self.timeout:g} s"
            )
            return Error(code="function_timeout", message=message)
        if self.started_at is None:
            message = "the caller's deadline passed before a process was free"
            return Error(code="deadline_exceeded", message=message, retry_safe=True)
        if self.deadline_at < self.started_at + self.timeout:
            message = "the caller's deadline passed while it ran"
            return Error(code="deadline_exceeded", message=message)
        message = f"ran longer than its timeout of {self.timeout:g} s"
        return Error(code="function_timeout", message=message)

    def attributed(self, error: Error) -> Error:
        """Return the error of a call whose worker has sent its last message."""
        if not self.is_preparing or error.code in ("cancelled", "deadline_exceeded"):
            return error
        message = f"an `after_fork` hook has failed: {error.message}"
        flags = {"retry_safe": True, "permanent": False, "invalid_arguments": False}
        return error.replace(code="init_failed", message=message, http=None, **flags)

    def grace_until(self, error: Error) -> float:
        """Return until when the call may go on if `error` stops it, but can't interrupt it.

        That is its timeout if the caller has only stopped waiting. A job has no caller who could
        leave, and a gateway cancels a web server's reservation because a request has timed out.
        """
        is_job = self.call.keep_ms > 0
        if error.code not in ("cancelled", "deadline_exceeded") or is_job or self.call.visit:
            return 0.0
        return self.progress_at + self.timeout

    def reconnect_deadline(self) -> float:
        """Return the deadline for a disconnected caller to reconnect."""
        return NEVER if self.caller_gone_at is None else self.caller_gone_at + RECONNECT_GRACE_S

    def due(self) -> float:
        """Return when this call's next timer is due."""
        if self.outcome is not None:
            return min(self.next_heartbeat_at, self.hold_until, self.reconnect_deadline())
        if self.pending_error is not None:
            return min(self.next_heartbeat_at, self.accept_at, self.pending_error_deadline)
        return min(
            self.next_heartbeat_at,
            self.accept_at,
            self.timeout_at,
            self.reject_at,
            self.reconnect_deadline(),
        )


class Slot:
    """Capacity for one call at a time, and the worker that runs it."""

    __slots__ = (
        "allow_exit_at",
        "exit_deadline",
        "finished_run",
        "idle_since",
        "is_refill_overdue",
        "number",
        "once",
        "refill_deadline",
        "run",
        "worker",
    )  # fmt: skip

    def __init__(self, number: int, *, once: bool, now: float) -> None:
        self.number = number
        self.once = once
        self.worker = WorkerState.ABSENT
        #: When the worker became idle.
        self.idle_since = now
        #: The deadline for the next worker to become ready.
        self.refill_deadline = NEVER if once else now + REFILL_TIMEOUT_S
        self.is_refill_overdue = False
        #: The current call, which has no outcome yet.
        self.run: Run | None = None
        #: The call that has returned a result while its worker is still exiting.
        self.finished_run: Run | None = None
        #: When to allow the worker to exit after a result. NEVER if done or not needed.
        self.allow_exit_at = NEVER
        #: When to kill a worker that hasn't exited.
        self.exit_deadline = NEVER

    @property
    def is_free(self) -> bool:
        """Whether a new call would start now, or with the next worker."""
        return self.run is None and not self.is_refill_overdue

    @property
    def has_worker(self) -> bool:
        """Whether a worker is idle or running a call."""
        return self.worker in (WorkerState.IDLE, WorkerState.BUSY)

    @property
    def is_finished(self) -> bool:
        """Whether the replica can exit without waiting for this slot."""
        return self.worker is WorkerState.ABSENT or (
            self.worker is WorkerState.IDLE and not self.once
        )

    def on_worker_ready(self, now: float) -> None:
        """Record that a worker is idle, either a new one or the same one after a call."""
        self.worker = WorkerState.IDLE
        self.idle_since = now
        self.finished_run = None
        self.refill_deadline = NEVER
        self.exit_deadline = NEVER
        self.is_refill_overdue = False

    def assign(self, run: Run) -> None:
        self.run = run
        run.slot = self

    def start(self, now: float, following: Sequence[Call] = ()) -> Action:
        """Dispatch the call to the idle worker."""
        assert self.run is not None
        self.run.start(now)
        self.worker = WorkerState.BUSY
        return Start(self.run.call, self.number, following)

    def on_result(self, run: Run, now: float) -> None:
        """Record that the worker has returned a result and is about to exit."""
        self.finished_run = run
        if self.once:
            self.allow_exit_at = now + EXIT_DELAY_S

    def free(self, now: float) -> None:
        """Free the slot after its call has an outcome or was rejected."""
        if self.run is not None:
            self.run.slot = None
        self.run = None
        if self.worker is WorkerState.BUSY:
            self.worker = WorkerState.EXITING
            if not self.once:
                self.exit_deadline = now + WORKER_EXIT_TIMEOUT_S

    def on_worker_exit(self, now: float) -> None:
        """Record that the worker has exited."""
        self.worker = WorkerState.ABSENT
        self.allow_exit_at = NEVER
        self.exit_deadline = NEVER
        if not self.once:
            self.refill_deadline = now + REFILL_TIMEOUT_S

    def allow_exit(self) -> list[Action]:
        """Allow the worker to exit after its result. Returns the action only once."""
        if self.allow_exit_at == NEVER:
            return []
        self.allow_exit_at = NEVER
        return [AllowExit(self.number)]

    def due(self) -> float:
        """Return when `on_tick` must next be called."""
        return min(self.allow_exit_at, self.exit_deadline, self.refill_deadline)

    def on_tick(self, now: float) -> list[Action]:
        if now >= self.refill_deadline:
            self.refill_deadline = NEVER
            self.is_refill_overdue = True
        if now >= self.exit_deadline:
            self.exit_deadline = NEVER
            return [Kill(self.number)]
        return self.allow_exit() if now >= self.allow_exit_at else []
