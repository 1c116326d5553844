"""An in-memory log of each function's recent calls, with their output. Pure.

`CallLog.add` is on the hot path, so the log stores raw records and renders them on demand. When the
log is full, it evicts the oldest calls and the least recently called functions.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any

from funker.protocol.call_record import MAX_PATH_CHARS, CallRecord, outcome_of_status, stack_frames
from funker.protocol.errors import CODES, BadRequest, CallError, Cancelled
from funker.protocol.key_permissions import is_reserved
from funker.protocol.messages import Denied, Error
from funker.protocol.status import FunctionStatus
from funker.router.core.fast_codec import http_status, read_stats
from funker.router.core.state.open_calls import OpenCall, Phase
from funker.router.core.state.replicas import Replica
from funker.router.core.stats.call_statistics import Totals
from funker.router.core.stats.outbox import Outbox
from funker.router.core.stats.records import (
    MAX_OUTPUT_CHARS,
    CallRow,
    PayloadSampleRow,
    RawPayloadSample,
    ReplicaChangeRow,
    RollupRow,
)
from funker.telemetry.payload_samples import PayloadSample
from funker.telemetry.replica_counts import ReplicaChange
from funker.telemetry.rollups import MINUTE_S, Rollup

#: Maximum number of logged calls per function.
MAX_CALLS_PER_FUNCTION = 200
#: Maximum number of functions in the log.
MAX_FUNCTIONS = 1000
#: Approximate limit on the total size of the log.
MAX_LOG_BYTES = 64 << 20
#: Number of recent calls from which the CPU usage per call is estimated.
_CPU_SAMPLE_CALLS = 20
_NO_STATS: Mapping[str, int] = {}
#: Phases in which a call has been dispatched to a replica.
_DISPATCHED_PHASES = frozenset({Phase.SENT, Phase.QUERIED, Phase.RUNNING})


def build_record(
    call: OpenCall,
    error: Error | None,
    replica: Replica | None,
    now: float,
    *,
    source: str = "call",
    frames: Sequence[bytes] = (),
) -> CallRecord:
    """Build a finished call's record. `replica` and `frames` are the outcome's source, if any.

    The log adds the timestamp, and parses a result's CPU and memory usage only on demand.
    """
    sent = now
    if call.replica is not None or call.phase in _DISPATCHED_PHASES:
        sent = call.queued_at if call.sent_at is None else call.sent_at
    # Short calls have no ACCEPT, so all their time counts as run time. A start before `sent`
    # belongs to an earlier attempt.
    started = max(sent, call.started_at or sent)
    run_ms = round((now - started) * 1000)
    if call.sent_at is None and error is None and frames:
        # A previous router dispatched the call, so only the replica has measured the run time.
        run_ms = read_stats("times", frames[1]).get("run", run_ms)
    process = _NO_STATS if error is None else error.process
    outcome, message = ("ok", "") if error is None else (error.code, error.message)
    if error is not None and error.invalid_arguments:
        outcome = BadRequest.code
    status = http_status(frames[1]) if frames and error is None else None
    if status is not None:
        outcome, message = outcome_of_status(status)
    method = path = None
    if (http := call.message.http) is not None:
        method = http["method"][:MAX_PATH_CHARS]
        path = http["path"][:MAX_PATH_CHARS] or "/"
        status = status or (error and error.status) or gateway_status(outcome)
    # Positional construction is three times faster than keywords, and this is the hot path.
    return CallRecord._make(
        (
            call.id,
            call.function,
            outcome,
            "" if replica is None else replica.ready.replica,
            None,
            round((sent - call.queued_at) * 1000),
            round((started - sent) * 1000),
            run_ms,
            call.attempt,
            message,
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
            method,
            path,
            status,
            None if call.streaming_since is None else round((now - call.streaming_since) * 1000),
            None if error is None else stack_frames(error.traceback),
        )
    )


def gateway_status(outcome: str) -> int | None:
    """Return the status that a gateway sends for an outcome. None if the client has gone."""
    if outcome == Cancelled.code:
        return None
    return 200 if outcome == "ok" else CODES.get(outcome, CallError).status


class CallLog:
    def __init__(
        self,
        calls: int = MAX_CALLS_PER_FUNCTION,
        functions: int = MAX_FUNCTIONS,
        size: int = MAX_LOG_BYTES,
        *,
        first: int = 1,
    ) -> None:
        """`first` is the initial sequence number of each `Outbox`."""
        #: Rows that the job service hasn't stored yet, by the `what` of the query that fetches
        #: them.
        self.outboxes = {
            "receipts": Outbox(first, CallRecord._fields, name="calls"),
            "minutes": Outbox(first, Rollup._fields),
            "contents": Outbox(first, PayloadSample._fields),
            "replicas": Outbox(first, ReplicaChange._fields),
        }
        self.record_outbox = self.outboxes["receipts"]
        # The reconciler's last reports.
        self._reports: Mapping[str, Mapping[str, Any]] = {}
        self._replica_counts: dict[str, int] = {}
        # The current minute, counted from the Unix epoch.
        self._minute = 0
        self._max_calls = calls
        self._max_functions = functions
        self._max_bytes = size
        # The least recently called function comes first.
        self._functions: OrderedDict[str, deque[CallRow]] = OrderedDict()
        # Oldest first. A call that was logged twice has only its newer entry here.
        self._by_id: OrderedDict[str, CallRow] = OrderedDict()
        self._size = 0
        self.totals: dict[str, Totals] = {}

    def add(
        self,
        record: CallRecord,
        *,
        at: float,
        header: bytes = b"",
        downstream_ms: Mapping[str, int] = _NO_STATS,
        sample: RawPayloadSample | None = None,
        age_s: float = 0.0,
        has_failed_step: bool = False,
    ) -> None:
        """Add a call that finished `age_s` before the current Unix time `at`.

        `downstream_ms` is the time spent calling other functions, by function name.
        """
        entry = CallRow(record, at - age_s, header)
        if not is_reserved(record.function):  # calls to built-in functions aren't stored
            self.record_outbox.add(entry)
            if sample is not None:
                self.outboxes["contents"].add(PayloadSampleRow(record, entry.at, header, sample))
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
        self.count(record, at=at, downstream_ms=downstream_ms, has_failed_step=has_failed_step)
        self._evict(calls)

    def count(
        self,
        record: CallRecord,
        *,
        at: float,
        number: int = 1,
        downstream_ms: Mapping[str, int] = _NO_STATS,
        has_failed_step: bool = False,
    ) -> None:
        """Add finished calls to the statistics without logging them."""
        self.end_minute(at)
        totals = self.totals.get(record.function) or self._new_totals(record.function)
        totals.add(record, number, downstream_ms, has_failed_step=has_failed_step)

    def count_refusals(self, report: Denied, *, at: float) -> None:
        if report.function in self._reports:
            self.end_minute(at)
            totals = self.totals.get(report.function) or self._new_totals(report.function)
            totals.add_refusals(report)

    def _new_totals(self, function: str) -> Totals:
        self._functions.setdefault(function, deque())
        self.totals[function] = Totals()
        self._apply_report(function)
        return self.totals[function]

    def end_minute(self, at: float, *, is_last: bool = False) -> None:
        """Move the current rollups to the outbox if `at` is in another minute, or if `is_last`."""
        if (minute := int(at // MINUTE_S)) != self._minute or is_last:
            for name, totals in self.totals.items():
                self._flush_rollups(name, totals)
            self._minute = minute

    def _flush_rollups(self, function: str, totals: Totals) -> None:
        for rollup in totals.take_rollups(function, self._minute):
            if not is_reserved(function):
                self.outboxes["minutes"].add(RollupRow(rollup))

    def record_replica_counts(
        self, counts: Mapping[str, int], at: float, *, is_complete: bool = True
    ) -> None:
        """Record which desired replica counts have changed. `at` is a Unix timestamp."""
        for name, count in counts.items():
            if (before := self._replica_counts.get(name, count)) != count:
                change = ReplicaChange(name, round(at, 3), before, count)
                self.outboxes["replicas"].add(ReplicaChangeRow(change))
        if is_complete:
            self._replica_counts.clear()
        self._replica_counts.update(counts)

    def update(
        self, functions: Mapping[str, Mapping[str, Any]], changed: Iterable[str] | None = None
    ) -> None:
        """Update the current version of the `changed` functions, or of all, from their reports."""
        self._reports = functions
        for name in self.totals if changed is None else changed:
            if name in self.totals:
                self._apply_report(name)

    def on_joined(self, function: str, image: str) -> None:
        """Record a new replica, except during a rollout, when old replicas may also start."""
        if function in self.totals and not self._reports.get(function, {}).get("updating"):
            self.totals[function].on_joined(image)

    def _apply_report(self, name: str) -> None:
        if report := self._reports.get(name):
            totals = self.totals[name]
            if totals.is_recreated(report["created"]):
                self._flush_rollups(name, totals)  # the calls of the removed function
            totals.set_version(
                report["image"], report["created"], report["version"], report["digest"]
            )

    def add_to(self, functions: Mapping[str, FunctionStatus], at: float) -> None:
        """Fill in the functions' call statistics. `at` is a Unix timestamp."""
        self.end_minute(at)
        for name, status in functions.items():
            if (totals := self.totals.get(name)) is None:
                continue
            status.calls = totals.calls
            status.errors = totals.errors
            status.faults = totals.faults
            status.client_errors = totals.client_errors
            status.step_failures = totals.step_failures
            status.unanswered = totals.unanswered
            status.refusals = dict(totals.refusals)
            status.recent = totals.recent(self._minute)
            if status.recent.errors and status.replicas:
                errors = totals.recent_errors_by_replica(self._minute)
                for replica in status.replicas:
                    replica.errors = errors[replica.replica]
            if status.queued:
                status.recent = replace(status.recent, cores=self._cores(name))

    def _cores(self, function: str) -> float | None:
        """Estimate how many CPU cores a running call uses, from the function's recent calls."""
        entries = islice(reversed(self._functions[function]), _CPU_SAMPLE_CALLS)
        records = [entry.render() for entry in entries]
        run_ms = sum(record.run_ms or 0 for record in records if record.cpu_us is not None)
        cpu_us = sum(record.cpu_us or 0 for record in records)
        return round(cpu_us / 1000 / run_ms, 3) if run_ms else None

    def _evict(self, calls: deque[CallRow]) -> None:
        if len(calls) > self._max_calls:
            self._drop(calls[0])
        if len(self._functions) > self._max_functions:
            function, dropped = next(iter(self._functions.items()))
            for entry in list(dropped):
                self._drop(entry)
            del self._functions[function], self.totals[function]
        while self._size > self._max_bytes:
            self._drop(next(iter(self._by_id.values())))

    def _drop(self, entry: CallRow) -> None:
        self._functions[entry.record.function].remove(entry)
        del self._by_id[entry.record.id]
        self._size -= entry.size

    def add_output(self, id: str, text: str) -> None:
        """Attach output to a finished call. The output arrives after the outcome."""
        if (entry := self._by_id.get(id)) is not None:
            before = len(entry.output)
            entry.output = text[-MAX_OUTPUT_CHARS:]
            growth = len(entry.output) - before
            entry.size += growth
            self._size += growth
            self.record_outbox.size += growth * entry.ref_count
            if entry.is_sent and text:
                self.record_outbox.add(entry)

    def function(self, id: str) -> str:
        entry = self._by_id.get(id)
        return entry.record.function if entry else ""

    def find(self, id: str) -> CallRecord | None:
        entry = self._by_id.get(id)
        return entry.render() if entry else None

    def last(self, function: str = "") -> Iterator[CallRecord]:
        """Yield the function's recent calls, newest first.

        Without a name, yields the calls of all functions except built-in ones, because requesting
        this list is itself a call to a built-in function.
        """
        entries = self._functions.get(function, ()) if function else self._by_id.values()
        for entry in reversed(entries):
            if function or not is_reserved(entry.record.function):
                yield entry.render()
