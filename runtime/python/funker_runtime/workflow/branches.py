"""Finds out whether the branches of a job's handler, its threads and tasks, can make progress.

A handler is *settled* once it has reacted to the last outcome that it was given. It is *idle* if
only a durable operation can make it continue. Only the run's coordinator thread waits for either.
"""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Callable
from contextvars import Context, copy_context
from types import FrameType
from typing import TYPE_CHECKING, Any

from funker.client import call_context

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from funker_runtime.workflow.tasks import IsOwn, Waits

#: How long a thread may take to react to an outcome before the next one is delivered.
THREAD_SETTLE_LIMIT_S = 0.1
#: The same for an event loop, in iterations.
LOOP_SETTLE_LIMIT = 100
#: Interval between two looks at threads, which don't announce that they block.
SAMPLE_INTERVAL_S = 0.001
_POOL_MODULE = "concurrent.futures.thread"

#: By ID, the threads that are inside a durable operation of any job in this process.
_in_operation: dict[int, Branches] = {}


class Branches:
    """The threads and event loops in which one run of a handler has reached operations."""

    def __init__(self, job: call_context.RunningJob) -> None:
        self._job = job
        self._is_alone = call_context.current_call.get() is None
        self._threads = {job.thread_id}
        #: By thread ID, the event loops, each with the test for the job's callbacks.
        self._loops: dict[int, tuple[AbstractEventLoop, IsOwn]] = {}
        #: The threads that were already busy when the last outcome was delivered.
        self._busy_threads: set[int] = set()
        #: The futures with which tasks wait for operations.
        self.futures: set[object] = set()
        self.has_late_timer = False
        if job.task is not None:
            self._loops[job.thread_id] = job.task.get_loop(), self._is_own

    def _is_own(self, context: Context) -> bool:
        return context.get(call_context.current_job) is self._job

    def add_loop(self, loop: AbstractEventLoop) -> None:
        """Register the current thread's event loop."""
        thread_id = threading.get_ident()
        if self._loops.get(thread_id, (None,))[0] is not loop:
            # A thread that hasn't inherited the job's context has a loop of its own.
            self._loops[thread_id] = loop, self._is_own if self._is_own(copy_context()) else _always
            self._threads.add(thread_id)

    def has_thread(self, thread_id: int) -> bool:
        return thread_id in self._threads

    def add_thread(self, thread_id: int) -> None:
        self._threads.add(thread_id)
        self._busy_threads.discard(thread_id)

    def enter_operation(self, thread_id: int) -> None:
        """Note that a thread waits for an operation, or runs a step's function."""
        self._threads.add(thread_id)
        _in_operation[thread_id] = self

    def leave_operation(self, thread_id: int) -> None:
        if _in_operation.get(thread_id) is self:
            del _in_operation[thread_id]

    def is_only_branch(self) -> bool:
        """Whether only the current thread has reached operations, so nothing has to settle."""
        return not self._loops and self._threads == {threading.get_ident()}

    def settle(self) -> None:
        """Block until the handler has reacted to the last outcome."""
        deadline = time.monotonic() + THREAD_SETTLE_LIMIT_S
        while (busy := self._find_busy(set(self._threads), 0.0)) - self._busy_threads:
            if time.monotonic() >= deadline:
                break
            time.sleep(SAMPLE_INTERVAL_S / 10)
        self._busy_threads = busy
        for thread_id in [*self._loops]:
            self._in_settled_loop(thread_id, None)

    def note_woken(self, thread_id: int) -> None:
        self.leave_operation(thread_id)
        self._busy_threads.discard(thread_id)

    def is_idle(self, time_left_s: float) -> bool:
        """Return whether no branch can progress by itself within the time."""
        if not self._looks_idle(time_left_s):
            return False
        if len(self._candidates()) == 1:
            return True
        time.sleep(SAMPLE_INTERVAL_S * 5)  # a thread may have been handing work to another
        return self._looks_idle(time_left_s)

    def _looks_idle(self, time_left_s: float) -> bool:
        if self._find_busy(self._candidates(), time_left_s):
            return False
        waits = [self._in_settled_loop(thread_id, time_left_s) for thread_id in [*self._loops]]
        self.has_late_timer = any(each.has_late_timer for each in waits if each)
        blocked_threads = sum(owner is self for owner in [*_in_operation.values()])
        awaited_threads = sum(each.threads for each in waits if each)
        return awaited_threads <= blocked_threads and not any(
            each and each.is_active for each in waits
        )

    def _candidates(self) -> set[int]:
        """Return the known threads, and those that may yet reach an operation.

        Daemon threads outside of pools are left out, because libraries keep them running forever.
        """
        candidates = set(self._threads)
        if self._job.task is not None and not self._is_alone:
            return candidates  # the others belong to other calls, unless a task awaits them
        for thread in threading.enumerate():
            is_new = thread.ident not in self._job.earlier_threads
            is_pooled = _may_be_pooled(thread)
            if (is_pooled and (is_new or self._is_alone)) or (is_new and not thread.daemon):
                candidates.add(thread.ident or 0)
        return candidates

    def _find_busy(self, thread_ids: set[int], time_left_s: float) -> set[int]:
        """Return the threads that are running, or wait for I/O or a timeout. Ignores loops."""
        if not (pending := thread_ids - _in_operation.keys() - self._running_loops()):
            return set()
        frames = sys._current_frames()
        busy = {0} & pending  # a thread that hasn't started yet
        while pending:
            if (frame := frames.get(thread_id := pending.pop())) is None:
                continue
            if not _is_blocked(frame, time_left_s):
                busy.add(thread_id)
            elif (joined := _joined_thread(frame)) and joined not in thread_ids:
                thread_ids.add(joined)
                pending |= {joined} - _in_operation.keys()
        return busy

    def _running_loops(self) -> set[int]:
        return {thread_id for thread_id, (loop, _) in [*self._loops.items()] if loop.is_running()}

    def _in_settled_loop(self, thread_id: int, time_left_s: float | None) -> Waits | None:
        """Wait until a loop has run the job's ready callbacks. Given a time, return its waits.

        Returns None if the loop has stopped, or a synchronous call blocks it.
        """
        from funker_runtime.workflow import tasks

        loop, is_own = self._loops[thread_id]
        answers: list[Waits | None] = []
        is_answered = threading.Event()

        def probe(iteration: int) -> None:
            is_ready = tasks.has_ready_callbacks(loop, is_own)
            if is_ready and iteration < LOOP_SETTLE_LIMIT:
                loop.call_soon(probe, iteration + 1, context=Context())
                return
            answer = None
            try:
                if time_left_s is not None:
                    answer = tasks.Waits(is_active=True)
                    if not (is_ready and hasattr(loop, "_ready")):
                        answer = tasks.waits(loop, is_own, self.futures, time_left_s)
            finally:
                answers.append(answer)
                is_answered.set()

        if thread_id not in _in_operation:
            call_in_loop(loop, probe, 0, context=Context())
        while loop.is_running() and thread_id not in _in_operation:
            if is_answered.wait(SAMPLE_INTERVAL_S * 5):
                return answers[0]
            frame = sys._current_frames().get(thread_id)
            if frame is None or (_is_blocked(frame, 0.0) and _in_operation):
                break
        return None


def call_in_loop(
    loop: AbstractEventLoop, callback: Callable[..., object], *args: Any, context: Context
) -> None:
    """Schedule a callback from another thread, unless the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(callback, *args, context=context)


def _always(_: Context) -> bool:
    return True


def _may_be_pooled(thread: threading.Thread) -> bool:
    if not hasattr(threading.main_thread(), "_target"):  # this Python keeps it elsewhere
        return True
    return getattr(getattr(thread, "_target", None), "__module__", "") == _POOL_MODULE


def _is_blocked(frame: FrameType, time_left_s: float) -> bool:
    """Whether a thread with this innermost frame waits for another one, at least that long.

    A frame that isn't recognized counts as busy, which only delays the job's suspension.
    """
    module, function = frame.f_globals.get("__name__"), frame.f_code.co_name
    if (module, function) == (_POOL_MODULE, "_worker"):
        return "work_queue" in frame.f_locals and bool(frame.f_locals["work_queue"].empty())
    if module != "threading":
        return False
    variables = frame.f_locals
    timeout = variables.get("timeout")
    if timeout is not None and 0 <= timeout < time_left_s:
        return False
    if function == "wait":  # `notify` removes the waiter before the thread wakes up
        return variables.get("waiter") in getattr(variables.get("self"), "_waiters", ())
    return _joined_thread(frame) in sys._current_frames()


def _joined_thread(frame: FrameType) -> int | None:
    if frame.f_code.co_name not in ("join", "_wait_for_tstate_lock"):
        return None
    return getattr(frame.f_locals.get("self"), "ident", None)
