"""The last calls of each function, with their output. Pure.

Each call passes through `CallLog.add`, so the log keeps raw records and renders them on request.
When the log is full, the oldest calls go first, and the functions that were quiet longest.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any

from funker.protocol.call_record import CallRecord
from funker.protocol.key_permissions import is_reserved
from funker.protocol.messages import Error
from funker.protocol.status import FunctionStatus
from funker.router.core.fast_codec import read_figures
from funker.router.core.state.open_calls import OpenCall, Phase
from funker.router.core.state.replicas import Replica
from funker.router.core.stats.call_statistics import Totals
from funker.router.core.stats.outbox import Handover
from funker.router.core.stats.records import OUTPUT, ContentsRow, MinuteRow, RawContents, Receipt
from funker.telemetry.payload_samples import CallContents
from funker.telemetry.rollups import MINUTE_S, CallMinute

#: How many calls of each function, and how many functions, the log remembers.
CALLS, FUNCTIONS = 200, 1000
#: Approximate bytes of all calls together.
BYTES = 64 << 20
#: How many of the last calls tell how many cores a call needs.
_LAST = 20
_NO_FIGURES: Mapping[str, int] = {}
#: Phases of a call that a replica has had.
_GIVEN = frozenset({Phase.SENT, Phase.ASKED, Phase.RUNNING})


def record(
    call: OpenCall,
    error: Error | None,
    replica: Replica | None,
    now: float,
    *,
    source: str = "call",
    frames: Sequence[bytes] = (),
) -> CallRecord:
    """Return what became of a call. `replica` and `frames` are the source of the outcome, if any.

    The log adds the time of day. Of an answer it reads the use of CPU and memory only on request.
    """
    sent = now
    if call.replica is not None or call.phase in _GIVEN:
        sent = call.queued_at if call.sent_at is None else call.sent_at
    # Without an ACCEPT, as for a short call, all the time counts as run time. A start before `sent`
    # belongs to an earlier attempt.
    started = max(sent, call.started_at or sent)
    run_ms = round((now - started) * 1000)
    if call.sent_at is None and error is None and frames:
        # An earlier router handed out the call, so only the replica knows the run time.
        run_ms = read_figures("times", frames[1]).get("run", run_ms)
    process = _NO_FIGURES if error is None else error.process
    # By position, three times faster than by name: each call passes here.
    return CallRecord._make(
        (
            call.id,
            call.function,
            "ok" if error is None else error.code,
            "" if replica is None else replica.ready.replica,
            None,
            round((sent - call.queued_at) * 1000),
            round((started - sent) * 1000),
            run_ms,
            call.attempt,
            "" if error is None else error.message,
            "" if error is None else error.output_tail,
            call.caller_name,
            source,
            None if replica is None else replica.ready.image,
            call.body_size,
            len(frames[2]) if len(frames) > 2 else 0,
            process.get("cpu_us"),
            process.get("memory"),
            process.get("exit"),
            call.message.parent,
            replica and replica.pool.cold_ms(call.queued_at, sent),
        )
    )


class CallLog:
    def __init__(
        self,
        calls: int = CALLS,
        functions: int = FUNCTIONS,
        size: int = BYTES,
        *,
        first: int = 1,
    ) -> None:
        """`first` is the first number of a `Handover`."""
        #: What the jobs process has not stored yet, by the name of the question.
        self.handovers = {
            "receipts": Handover(first, CallRecord._fields, name="calls"),
            "minutes": Handover(first, CallMinute._fields),
            "contents": Handover(first, CallContents._fields),
        }
        self.receipts = self.handovers["receipts"]
        # The reconciler's last reports.
        self._told: Mapping[str, Mapping[str, Any]] = {}
        # The present minute, in minutes since 1970.
        self._minute = 0
        self._calls = calls
        self._most_functions = functions
        self._most_bytes = size
        # The function that was quiet longest comes first.
        self._functions: OrderedDict[str, deque[Receipt]] = OrderedDict()
        # The oldest call comes first. A call that came back has only its newer entry here.
        self._by_id: OrderedDict[str, Receipt] = OrderedDict()
        self._size = 0
        self.totals: dict[str, Totals] = {}

    def add(
        self,
        record: CallRecord,
        *,
        at: float,
        header: bytes = b"",
        others: Mapping[str, int] = _NO_FIGURES,
        contents: RawContents | None = None,
    ) -> None:
        """Add an ended call. `at` is the wall clock, in seconds since 1970.

        `others` are the milliseconds in calls of other functions, by name.
        """
        entry = Receipt(record, at, header)
        if not is_reserved(record.function):  # calls of Funker's own functions are not stored
            self.receipts.add(entry)
            if contents is not None:
                self.handovers["contents"].add(ContentsRow(record, at, header, contents))
        calls = self._functions.get(record.function)
        if calls is None:
            calls = self._functions[record.function] = deque()
        else:
            self._functions.move_to_end(record.function)
        if record.id in self._by_id:
            self._drop(self._by_id[record.id])
        calls.append(entry)
        self._by_id[record.id] = entry
        self._size += entry.size
        self.count(record, at=at, header=header, others=others)
        self._hold_bounds(calls)

    def count(
        self,
        record: CallRecord,
        *,
        at: float,
        header: bytes = b"",
        number: int = 1,
        others: Mapping[str, int] = _NO_FIGURES,
    ) -> None:
        """Count ended calls without keeping them."""
        self.end_minute(at)
        self._functions.setdefault(record.function, deque())
        if record.function not in self.totals:
            self.totals[record.function] = Totals()
            self._is_told(record.function)
        self.totals[record.function].add(record, header, number, others)

    def end_minute(self, at: float, *, is_last: bool = False) -> None:
        """Hand over the counts of the last minute if `at` is in another minute, or `is_last`."""
        if (minute := int(at // MINUTE_S)) != self._minute or is_last:
            for name, totals in self.totals.items():
                self._hand_over(name, totals)
            self._minute = minute

    def _hand_over(self, function: str, totals: Totals) -> None:
        for counted in totals.take_minutes(function, self._minute):
            if not is_reserved(function):
                self.handovers["minutes"].add(MinuteRow(counted))

    def learn(self, functions: Mapping[str, Mapping[str, Any]]) -> None:
        """Take in which versions run now. `functions` has the reconciler's reports."""
        self._told = functions
        for name in self.totals:
            self._is_told(name)

    def on_joined(self, function: str, image: str) -> None:
        """Note a new replica. During a rollout, replicas of the version before start, too."""
        if function in self.totals and not self._told.get(function, {}).get("updating"):
            self.totals[function].on_joined(image)

    def _is_told(self, name: str) -> None:
        if told := self._told.get(name):
            totals = self.totals[name]
            if totals.is_namesake(told["created"]):
                self._hand_over(name, totals)  # the calls until now
            totals.is_now(told["image"], told["created"], told["version"], told["digest"])

    def add_to(self, functions: Mapping[str, FunctionStatus], at: float) -> None:
        """Fill in how the functions' calls have ended. `at` is the wall clock."""
        self.end_minute(at)
        for name, status in functions.items():
            if (totals := self.totals.get(name)) is None:
                continue
            status.calls = totals.calls
            status.errors = totals.errors
            status.faults = totals.faults
            status.recent = totals.recent(self._minute)
            if status.queued:
                status.recent = replace(status.recent, cores=self._cores(name))

    def _cores(self, function: str) -> float | None:
        """Return how many cores a running call of the function keeps busy, by its last calls."""
        entries = islice(reversed(self._functions[function]), _LAST)
        records = [entry.render() for entry in entries]
        run_ms = sum(record.run_ms or 0 for record in records if record.cpu_us is not None)
        cpu_us = sum(record.cpu_us or 0 for record in records)
        return round(cpu_us / 1000 / run_ms, 3) if run_ms else None

    def _hold_bounds(self, calls: deque[Receipt]) -> None:
        if len(calls) > self._calls:
            self._drop(calls[0])
        if len(self._functions) > self._most_functions:
            function, dropped = next(iter(self._functions.items()))
            for entry in list(dropped):
                self._drop(entry)
            del self._functions[function], self.totals[function]
        while self._size > self._most_bytes:
            self._drop(next(iter(self._by_id.values())))

    def _drop(self, entry: Receipt) -> None:
        self._functions[entry.record.function].remove(entry)
        del self._by_id[entry.record.id]
        self._size -= entry.size

    def printed(self, id: str, text: str) -> None:
        """Add the output of an ended call, which arrives after the outcome."""
        if (entry := self._by_id.get(id)) is not None:
            before = len(entry.output)
            entry.output = text[-OUTPUT:]
            more = len(entry.output) - before
            entry.size += more
            self._size += more
            self.receipts.size += more * entry.kept
            if entry.is_told and text:
                self.receipts.add(entry)

    def function(self, id: str) -> str:
        entry = self._by_id.get(id)
        return entry.record.function if entry else ""

    def find(self, id: str) -> CallRecord | None:
        entry = self._by_id.get(id)
        return entry.render() if entry else None

    def last(self, function: str = "") -> Iterator[CallRecord]:
        """Return the function's last calls, newest first.

        Without a name, return those of all functions but Funker's own: asking is itself such a
        call.
        """
        entries = self._functions.get(function, ()) if function else self._by_id.values()
        for entry in reversed(entries):
            if function or not is_reserved(entry.record.function):
                yield entry.render()
