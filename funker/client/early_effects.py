"""Remembers the effects of a job that isn't a workflow yet. Pure, and thread-safe.

Most jobs never take a step, so nothing is sent anywhere. The first step or wait of a job closes
this list, and copies it into the job's journal.
"""

from __future__ import annotations

from _thread import allocate_lock
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from funker.protocol.messages import Error, Result

#: Limit on the remembered outcomes. A journal has the same one, and they go there in one request.
MAX_BYTES = 8 * 1024 * 1024
#: What an effect counts in addition to its outcome's body.
OVERHEAD_BYTES = 256


class Effect(NamedTuple):
    """Something that a handler has Funker do outside of a step."""

    #: A verb and its target, such as `call pay`.
    action: str
    #: Bytes that are the same only for the same arguments.
    input: bytes = b""
    #: Whether sending it again with the same key changes nothing.
    is_repeatable: bool = False
    #: The file and line in the handler's code.
    where: str = ""


class EarlyEffect:
    def __init__(self, effect: Effect, begun_after: int) -> None:
        self.effect = effect
        #: These two numbers are as in a journal. `sequence` is 0 until the effect has ended.
        self.begun_after = begun_after
        self.sequence = 0
        #: Stays None if the effect is cancelled.
        self.outcome: Result | Error | None = None
        #: The workflow's operation, if the effect was under way when the list was closed.
        self.operation: Any = None
        self.on_end: Callable[[], object] | None = None


class EarlyEffects:
    def __init__(self) -> None:
        self.is_open = True
        #: Why the job can't become a workflow, or "".
        self.problem = ""
        #: In the order in which they began. Emptied once there is a `problem`.
        self.items: list[EarlyEffect] = []
        self.ended = 0
        self.lock = allocate_lock()
        self._size = 0

    def add(self, effect: Effect) -> EarlyEffect | None:
        """Note that an effect begins. Returns None if the list is closed."""
        with self.lock:
            if not self.is_open:
                return None
            item = EarlyEffect(effect, self.ended)
            if not self.problem:
                self.items.append(item)
            return item

    def end(self, item: EarlyEffect, outcome: Result | Error | None, size: int) -> None:
        with self.lock:
            self.ended += 1
            item.sequence = self.ended
            item.outcome = outcome
            self._size += size + OVERHEAD_BYTES
            on_end = item.on_end
        if on_end:
            on_end()
        if self._size > MAX_BYTES:
            reason = f"the results of the job's calls exceed {MAX_BYTES >> 20} MiB"
            self.refuse(unrecordable(item.effect, reason))

    def when_ended(self, item: EarlyEffect, callback: Callable[[], object]) -> None:
        with self.lock:
            item.on_end = callback
            has_ended = item.sequence > 0
        if has_ended:
            callback()

    def refuse(self, problem: str) -> bool:
        """Note an effect that no journal can hold. Returns False if the list is closed."""
        with self.lock:
            if self.is_open:
                self.problem = self.problem or problem
                self.items = []
            return self.is_open


def unrecordable(effect: Effect, reason: str) -> str:
    """Return the message of the error that ends a workflow with such an effect."""
    place = f"{effect.where}: " if effect.where else ""
    return (
        f"{place}a workflow can't record `{effect.action}`, because {reason}. Do it in a step, and "
        "return only what the workflow needs"
    )
