"""The record of one call, and its JSON form. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple


class CallRecord(NamedTuple):
    """The history of one call. `outcome` is the phase if the call hasn't ended."""

    id: str
    function: str
    #: "ok", the code of an error, or a phase.
    outcome: str
    #: The replica behind the outcome. Empty: the router decided.
    replica: str | None = None
    #: When the call ended, in seconds since 1970.
    at: float | None = None
    #: Milliseconds in the queue, until ACCEPT, and running.
    queue_ms: int | None = None
    start_ms: int | None = None
    run_ms: int | None = None
    attempt: int | None = None
    #: The message of the error, and the last output of the call.
    message: str | None = None
    output: str | None = None
    #: The name of the caller's key, and the origin of the call: `call`, `http`, or the kind and id
    #: of a job, as in `schedule:4f0b…`.
    caller: str | None = None
    source: str | None = None
    #: The replica's version: a digest, an ID or a hash.
    image: str | None = None
    #: Bytes of the body and of the answer.
    body_size: int | None = None
    answer_size: int | None = None
    #: CPU time (microseconds) and memory (bytes) of the process, and the exit status if it died.
    cpu_us: int | None = None
    memory: int | None = None
    exit: int | None = None
    #: The id of the call whose function made this call.
    parent: str | None = None
    #: The part of `queue_ms` in which the function's first replica started.
    cold_ms: int | None = None

    @property
    def took_ms(self) -> int:
        """Milliseconds from the call's arrival at the router to its outcome."""
        return (self.queue_ms or 0) + (self.start_ms or 0) + (self.run_ms or 0)

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> CallRecord:
        return cls(**{name: fields[name] for name in cls._fields if name in fields})

    def to_json(self) -> dict[str, Any]:
        """Return the known fields only."""
        return {name: value for name, value in self._asdict().items() if value is not None}
