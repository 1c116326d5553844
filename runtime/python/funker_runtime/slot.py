"""One slot of a replica, and the call there. Pure.

    ABSENT ─loaded─► PARKED ─call─► BUSY ─outcome─► ENDING ─dead─► ABSENT
                       └──────────loaded again──────────┘

Invariants:

- Each call gets at most one `Start`. So does each worker, except with `isolation: none`, where the
  worker returns after the call.
- A slot has one call at a time. While the last call's worker is ending, the slot may take the next
  call. This call starts with the next worker, and hasn't run until then.
- With `isolation: container` (`once`) there is no next worker.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from funker.protocol.call_ledger import HOLD_S
from funker.protocol.heartbeat import NEVER
from funker.protocol.messages import Call, Error, Result
from funker_runtime.events import Action, Kill, Release, Start

if TYPE_CHECKING:
    from funker.protocol.flow_control import Inflow, Outflow
    from funker_runtime.settings import Settings

#: Seconds for a disconnected caller to connect again and to ask for its call.
GONE_S = 2.0
#: Seconds for a worker to wait after an answer, unless the caller acknowledges sooner: the end of a
#: process takes CPU time from the answer.
RELEASE_S = 0.01
#: Seconds between two signs of life to the caller, which also reveal a lost connection.
BEAT_S = 0.5
#: Seconds for a worker to end after an answer or a kill. The output ends then, too.
DEATH_S = 1.0
#: Seconds for the next worker of a slot, which normally takes a millisecond. Without a worker, the
#: slot then takes no calls.
REFILL_S = 2.0


class Worker(Enum):
    """The state of a slot's worker."""

    ABSENT = "absent"
    PARKED = "parked"
    BUSY = "busy"
    ENDING = "ending"


class Run:
    """A call in a replica, with caller, deadlines and outcome."""

    __slots__ = (
        "accept_at", "body", "call", "caller", "caller_gone_at", "deadline_at", "give_back_at",
        "hold_until", "is_streamed", "next_beat", "outcome", "overdue_at", "remind_at", "room",
        "silence", "slot", "started_at", "stream", "timeout", "verdict", "verdict_by",
    )  # fmt: skip

    def __init__(
        self, call: Call, caller: bytes, slot: Slot, *, settings: Settings, now: float
    ) -> None:
        self.call = call
        self.caller = caller
        #: None after the outcome.
        self.slot: Slot | None = slot
        slot.run = self
        self.caller_gone_at: float | None = None
        timeout = settings.timeout
        if call.timeout_ms is not None:
            timeout = min(timeout, call.timeout_ms / 1000)
        self.timeout = timeout
        self.deadline_at = NEVER if call.deadline_ms is None else now + call.deadline_ms / 1000
        self.overdue_at = self.deadline_at
        self.started_at: float | None = None
        #: When to return a call without a worker.
        self.give_back_at = now + REFILL_S
        self.next_beat = now + BEAT_S
        #: When to send ACCEPT to the router; never: sent, or the caller isn't the router.
        self.accept_at = NEVER
        #: The error, before the worker is dead. The worker's last output completes the error.
        self.verdict: Error | None = None
        self.verdict_by = 0.0
        self.outcome: Result | Error | None = None
        self.hold_until = 0.0
        #: The streamed answer; whether a part of any stream has passed; and the seconds between two
        #: parts.
        self.stream: Outflow | None = None
        self.is_streamed = False
        self.silence = timeout
        #: The streamed body, and how far the replica has asked for it.
        self.body: Inflow | None = None
        self.room = 0
        #: When to ask again for the end of a visit's body. The next beat is soon enough.
        self.remind_at = NEVER

    @property
    def is_undecided(self) -> bool:
        return self.outcome is None and self.verdict is None

    def start(self, now: float) -> None:
        self.started_at = now
        self.give_back_at = NEVER
        self.overdue_at = min(now + self.timeout, self.deadline_at)

    def part_crossed(self, now: float) -> None:
        """Extend the deadline after a part of the answer or the body.

        The time-out is now for the next part, and the whole stream has none. If the next step is
        the caller's, the caller has as long as for an outcome, since a router may be away.
        """
        self.accept_at = NEVER
        self.is_streamed = True
        if self.call.visit:  # the gateway limits each request instead
            self.overdue_at = NEVER
            if self.body is not None:
                self.remind_at = now + HOLD_S
            return
        self.silence = max(self.timeout, HOLD_S) if self._awaits_caller else self.timeout
        self.overdue_at = now + self.silence
        if self.call.firm:
            self.overdue_at = min(self.overdue_at, self.deadline_at)

    @property
    def _awaits_caller(self) -> bool:
        is_full = self.stream is not None and self.stream.is_full
        if self.body is None or self.body.is_whole:
            return is_full
        return is_full or self.body.seen < self.room  # otherwise the worker is slow

    def overdue(self) -> Error:
        """Return the error for reaching `overdue_at`."""
        if self.is_streamed:
            if self.overdue_at == self.deadline_at:
                message = "the caller's deadline passed before the answer was complete"
                return Error(code="deadline_exceeded", message=message)
            if self._awaits_caller:
                message = f"the caller has neither read nor sent anything for {self.silence:g} s"
                return Error(code="cancelled", message=message)
            message = f"made and read no further part in its time-out of {self.timeout:g} s"
            return Error(code="function_timeout", message=message)
        if self.started_at is None:
            message = "the caller's deadline passed before a process was free"
            return Error(code="deadline_exceeded", message=message, retry_safe=True)
        if self.deadline_at < self.started_at + self.timeout:
            message = "the caller's deadline passed while it ran"
            return Error(code="deadline_exceeded", message=message)
        message = f"ran longer than its time-out of {self.timeout:g} s"
        return Error(code="function_timeout", message=message)

    def give_up_at(self) -> float:
        """When to give up a disconnected caller."""
        return NEVER if self.caller_gone_at is None else self.caller_gone_at + GONE_S

    def due(self) -> float:
        """When the replica has to look at this call at the latest."""
        if self.outcome is not None:
            return min(self.next_beat, self.hold_until, self.give_up_at())
        if self.verdict is not None:
            return min(self.next_beat, self.accept_at, self.verdict_by)
        return min(
            self.next_beat, self.accept_at, self.overdue_at, self.give_back_at, self.give_up_at()
        )


class Slot:
    """Room for one call at a time, with its worker."""

    __slots__ = ("answered", "end_by", "is_late", "number", "once", "parked_at", "refill_by",
                 "release_at", "run", "worker")  # fmt: skip

    def __init__(self, number: int, *, once: bool, now: float) -> None:
        self.number = number
        self.once = once
        self.worker = Worker.ABSENT
        #: Since when the worker waits.
        self.parked_at = now
        #: When the next worker is late.
        self.refill_by = NEVER if once else now + REFILL_S
        self.is_late = False
        #: The call without an outcome.
        self.run: Run | None = None
        #: The call with an answer, while the worker is ending.
        self.answered: Run | None = None
        #: When to let a worker end after an answer; never: done, or not needed.
        self.release_at = NEVER
        #: When to kill a worker that doesn't end.
        self.end_by = NEVER

    @property
    def is_free(self) -> bool:
        """Whether a new call would start now, or with the next worker."""
        return self.run is None and not self.is_late

    @property
    def has_worker(self) -> bool:
        """Whether a worker waits or runs a call."""
        return self.worker in (Worker.PARKED, Worker.BUSY)

    @property
    def has_ended(self) -> bool:
        """Whether the replica can exit without waiting for this slot."""
        return self.worker is Worker.ABSENT or (self.worker is Worker.PARKED and not self.once)

    def note_worker(self, now: float) -> None:
        """A worker waits, new or after the last call."""
        self.worker = Worker.PARKED
        self.parked_at = now
        self.answered = None
        self.refill_by = self.end_by = NEVER
        self.is_late = False

    def start(self, now: float) -> Action:
        """Give the call to the waiting worker."""
        assert self.run is not None
        self.run.start(now)
        self.worker = Worker.BUSY
        return Start(self.run.call, self.number)

    def answer(self, run: Run, now: float) -> None:
        """The worker has answered, and will end."""
        self.answered = run
        if self.once:
            self.release_at = now + RELEASE_S

    def free(self, now: float) -> None:
        """Free the slot after an outcome, or after returning the call."""
        if self.run is not None:
            self.run.slot = None
        self.run = None
        if self.worker is Worker.BUSY:
            self.worker = Worker.ENDING
            if not self.once:
                self.end_by = now + DEATH_S

    def note_death(self, now: float) -> None:
        """The worker is dead."""
        self.worker = Worker.ABSENT
        self.release_at = self.end_by = NEVER
        if not self.once:
            self.refill_by = now + REFILL_S

    def release(self) -> list[Action]:
        """Let a worker end after an answer, once."""
        if self.release_at == NEVER:
            return []
        self.release_at = NEVER
        return [Release(self.number)]

    def due(self) -> float:
        """When `on_time` has something to do at the latest."""
        return min(self.release_at, self.end_by, self.refill_by)

    def on_time(self, now: float) -> list[Action]:
        if now >= self.refill_by:
            self.refill_by = NEVER
            self.is_late = True
        if now >= self.end_by:
            self.end_by = NEVER
            return [Kill(self.number)]
        return self.release() if now >= self.release_at else []
