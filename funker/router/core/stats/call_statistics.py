"""A function's error counts and latencies, in total and for the last few minutes. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Mapping
from math import ceil

from funker.protocol.call_record import SERVER_ERROR, CallRecord
from funker.protocol.errors import (
    BadRequest,
    Cancelled,
    FunctionCrashed,
    FunctionError,
    FunctionNotFound,
    FunctionTimeout,
    InitFailed,
    PayloadTooLarge,
    ReplicaLost,
    RouterUnavailable,
)
from funker.protocol.messages import Denied
from funker.protocol.status import RecentCalls
from funker.router.core.state.demand import Histogram
from funker.telemetry.path_stats import PathStats, endpoint_of
from funker.telemetry.rollups import (
    COLD_START_KEY,
    MINUTE_S,
    RECENT_MINUTES,
    Rollup,
    bucket_of,
    quantile_ms,
)

#: Number of versions per function whose image is remembered.
MAX_TRACKED_VERSIONS = 8
#: Number of replicas per function whose errors are counted in one minute.
MAX_TRACKED_REPLICAS = 200
#: Used in place of an image to mean the current version, as reported by the reconciler.
_CURRENT_VERSION = ""
#: The default for `downstream_ms`: no time was spent calling other functions.
_NO_DOWNSTREAM: Mapping[str, int] = {}
#: Error messages in the status are truncated to this length.
_MAX_ERROR_CHARS = 200
#: Outcomes that are the function's fault, rather than a node's or a caller's.
_FAULTS = frozenset(
    (SERVER_ERROR, FunctionCrashed.code, FunctionError.code, FunctionTimeout.code, InitFailed.code)
)
#: Outcomes with which a function refuses a call. Over HTTP, they have a 4xx status.
_REFUSALS = frozenset((BadRequest.code, PayloadTooLarge.code))
#: Outcomes that don't count towards the function's error rate.
_NON_FAILURES = frozenset(("ok", Cancelled.code, BadRequest.code))
#: Requests with this status aren't counted by path: scanners request thousands of missing paths.
_NOT_FOUND = 404


class Totals:
    """Statistics of all finished calls of a function."""

    def __init__(self) -> None:
        self.outcomes: Counter[str] = Counter()
        #: Calls that failed because of the function, with an error or an HTTP 5xx status.
        self.faults = 0
        #: Other calls in which a workflow's step failed, and that ended without an error.
        self.step_failures = 0
        #: Calls that got a 4xx status, or that the function refused.
        self.client_errors = 0
        #: Other calls without a response of the function: their caller gave up, for example.
        self.unanswered = 0
        #: The requests that gateways have refused, by error code.
        self.refusals: Counter[str] = Counter()
        self._refusal = ""
        #: Time spent in the queue, in seconds.
        self.queued = Histogram()
        #: Time spent on a replica until the response began, in seconds, by outcome.
        self.runs: defaultdict[str, Histogram] = defaultdict(Histogram)
        # The current version's counters for this minute and recent minutes, its last error, and the
        # successes since. The reconciler may report a new version late, so calls from an image that
        # isn't known to be older also count here, under that image.
        self._this_minute: defaultdict[str, MinuteCounters] = defaultdict(MinuteCounters)
        self._recent_minutes: deque[tuple[int, Mapping[str, MinuteCounters]]] = deque(
            maxlen=RECENT_MINUTES
        )
        self._error = ""
        self._successes_since_error = 0
        # Used to detect a new version, or a recreated function.
        self._image: str | None = None
        self._created: float | None = None
        #: The version number. 0 if unknown.
        self.version = 0
        #: The image identifier that replicas of the current version report. Empty if unknown.
        self._digest = ""
        # Recent version numbers by image.
        self._versions: dict[str, int] = {}
        # This minute's counters that are no longer part of the current version's, by version.
        self._by_version: defaultdict[int, MinuteCounters] = defaultdict(MinuteCounters)
        # Images of earlier versions with which no replica has joined since they were superseded.
        self._old_images: set[str] = set()

    def add(
        self,
        record: CallRecord,
        number: int = 1,
        downstream_ms: Mapping[str, int] = _NO_DOWNSTREAM,
        *,
        has_failed_step: bool = False,
    ) -> None:
        """Add `number` identical finished calls.

        `downstream_ms` is the time spent calling other functions.
        """
        outcome = record.outcome
        queue_ms = record.queue_ms or 0
        run_ms = (record.start_ms or 0) + (record.run_ms or 0)
        if record.stream_ms:  # the client decides how long a WebSocket or a download lasts
            run_ms = max(0, run_ms - record.stream_ms)
        self.outcomes[outcome] += number
        self.queued.add(queue_ms / 1000, number)
        if record.replica:
            self.runs[outcome].add(run_ms / 1000, number)
        error = None if outcome in _NON_FAILURES else record.message or outcome
        is_step_failure = has_failed_step and outcome == "ok"
        is_abandoned_request = False
        if outcome != "ok" and _is_fault(record):
            self.faults += number
        elif is_step_failure:
            self.step_failures += number
        elif outcome in _REFUSALS or 400 <= (record.status or 0) < 500:
            self.client_errors += number
        elif outcome != "ok" and not _is_left_by_caller(record):
            self.unanswered += number
            is_abandoned_request = outcome == Cancelled.code and bool(record.method)
        if outcome != FunctionNotFound.code:  # otherwise the function didn't exist yet
            image = record.image
            if not image or not self._digest or image == self._digest:
                image = _CURRENT_VERSION
            if image in self._old_images:
                # After a deploy, replicas of the previous version still finish their calls.
                minute = self._by_version[self._versions[image]]
            else:
                minute = self._this_minute[image]
                if error is None:
                    self._successes_since_error += number
                else:
                    self._error = error
                    self._successes_since_error = 0
            minute.calls += number
            if is_step_failure:
                minute.step_failures += number
            elif is_abandoned_request:
                minute.abandoned += number
            if error is not None:
                minute.errors += number
                by_replica = minute.replica_errors
                if record.replica in by_replica or len(by_replica) < MAX_TRACKED_REPLICAS:
                    by_replica[record.replica or ""] += number
            minute.queue_ms += queue_ms * number
            minute.run_ms += run_ms * number
            buckets = minute.success_buckets if outcome == "ok" else minute.failure_buckets
            buckets[bucket_of(queue_ms + run_ms)] += number
            if record.status:
                minute.statuses[f"{record.status // 100}xx"] += number
            if record.method and record.path and record.status != _NOT_FOUND:
                minute.paths.add(
                    endpoint_of(record.method, record.path),
                    number,
                    0 if error is None else number,
                    run_ms * number,
                )
            if record.cold_ms:
                minute.downstream_ms[COLD_START_KEY] += record.cold_ms * number
            for name, ms in downstream_ms.items():
                minute.downstream_ms[name] += ms

    def add_refusals(self, report: Denied) -> None:
        self.refusals[report.code] += report.count
        self._this_minute[_CURRENT_VERSION].refused += report.count
        self._refusal = report.message[:_MAX_ERROR_CHARS]

    def set_version(
        self, image: str, created: float | None, version: int | None = None, digest: str | None = ""
    ) -> None:
        """Set the current version. Resets the recent calls if the version or function has changed.

        `digest` is the image identifier that the version's replicas report.
        """
        created = created or self._created
        version = version or self.version
        old_and_new = (
            (self._image, image),
            (self._created, created),
            (self.version or None, version),
        )
        if any(old is not None and old != new for old, new in old_and_new):
            self._keep_only(digest or "")
        self._image = image
        self._created = created
        self.version = version
        if digest:
            self._versions.pop(digest, None)
            self._versions[digest] = version
            if len(self._versions) > MAX_TRACKED_VERSIONS:
                del self._versions[next(iter(self._versions))]
        if (digest or "") != self._digest:
            self._digest = digest or ""
            self._old_images = self._versions.keys() - {digest}

    def on_joined(self, image: str) -> None:
        """Record that a replica started with this image, which may be back after a rollback."""
        self._old_images.discard(image)

    def _keep_only(self, digest: str) -> None:
        """Reset the recent calls, except those that the new version served before its report."""
        early = self._this_minute.pop(digest, None) if digest else None
        self._end_minute()
        if early is not None:
            self._this_minute[_CURRENT_VERSION] = early
        retained = [
            (at, {_CURRENT_VERSION: old[digest]})
            for at, old in self._recent_minutes
            if digest and digest in old
        ]
        self._recent_minutes = deque(retained, maxlen=RECENT_MINUTES)

    def is_recreated(self, created: float | None) -> bool:
        """Return whether the function was removed and recreated under the same name."""
        return created is not None and self._created is not None and created != self._created

    def take_rollups(self, function: str, minute: int) -> Iterator[Rollup]:
        """Yield one rollup per version for the calls since the last flush, and reset them."""
        self._recent_minutes.append((minute, self._this_minute))
        self._end_minute()
        by_version = self._by_version
        self._by_version = defaultdict(MinuteCounters)
        minute_start = minute * MINUTE_S
        # A removed function of the same name may own the part of the minute before `_created`.
        at = min(max(minute_start, ceil(self._created or 0)), minute_start + MINUTE_S - 1)
        for version, counters in by_version.items():
            counts = (
                counters.calls,
                counters.errors,
                counters.queue_ms,
                counters.run_ms,
                counters.success_buckets,
                counters.downstream_ms,
                counters.statuses,
                counters.paths.top(),
            )
            yield Rollup(function, version, at, *counts)

    def _end_minute(self) -> None:
        """Merge the current version's counters into the per-version counters of this minute."""
        for image, counts in self._this_minute.items():
            self._by_version[self._versions.get(image, self.version)].merge(counts)
        self._this_minute = defaultdict(MinuteCounters)

    def recent(self, minute: int) -> RecentCalls:
        """Summarize the current version's calls in this minute and the few minutes before it."""
        errors = 0
        client_errors = 0
        step_failures = 0
        abandoned = 0
        refused = 0
        buckets = dict[int, int]()
        paths = PathStats()
        for counts in self._recent_counters(minute):
            client_errors += counts.statuses["4xx"]
            step_failures += counts.step_failures
            abandoned += counts.abandoned
            refused += counts.refused
            if counts.errors:
                errors += counts.errors
                paths.merge(counts.paths.most_failing())
            for bucket, number in (
                *counts.success_buckets.items(),
                *counts.failure_buckets.items(),
            ):
                buckets[bucket] = buckets.get(bucket, 0) + number
        calls = sum(buckets.values())
        median, p95 = (quantile_ms(buckets, quantile) for quantile in (0.5, 0.95))
        return RecentCalls(
            calls=calls,
            errors=errors,
            client_errors=client_errors,
            step_failures=step_failures,
            abandoned=abandoned,
            refused=refused,
            refusal=self._refusal if refused else "",
            good=min(calls, self._successes_since_error),
            median_s=None if median is None else median / 1000,
            p95_s=None if p95 is None else p95 / 1000,
            error=self._error.strip().partition("\n")[0][:_MAX_ERROR_CHARS] if errors else "",
            failing_path=next(iter(paths.most_failing()), "") if errors else "",
        )

    def recent_errors_by_replica(self, minute: int) -> Counter[str]:
        """Count the errors of `recent` by the name of their replica."""
        errors: Counter[str] = Counter()
        for counts in self._recent_counters(minute):
            errors.update(counts.replica_errors)
        return errors

    def _recent_counters(self, minute: int) -> Iterator[MinuteCounters]:
        for at, by_image in (*self._recent_minutes, (minute, self._this_minute)):
            if 0 <= minute - at <= RECENT_MINUTES:  # the clock may have been set back
                yield from by_image.values()

    @property
    def calls(self) -> int:
        return self.outcomes.total()

    @property
    def errors(self) -> int:
        return self.calls - self.outcomes["ok"]

    def to_json(self) -> dict[str, object]:
        runs = {outcome: times.to_json() for outcome, times in self.runs.items()}
        return {"outcomes": self.outcomes, "queued": self.queued.to_json(), "runs": runs}


def _is_fault(record: CallRecord) -> bool:
    """Whether a call has failed because of its function."""
    if record.outcome in _FAULTS:
        return True
    if not (record.replica and record.status) or record.outcome == RouterUnavailable.code:
        return False  # the controller has ended the call
    # A web server has dropped the connection, or the client has left during a 5xx response.
    return record.outcome == ReplicaLost.code or record.status >= 500


def _is_left_by_caller(record: CallRecord) -> bool:
    """Whether the caller has ended a response that had begun, as is usual for a stream."""
    has_begun = bool(record.status) or record.stream_ms is not None
    return has_begun and record.outcome == Cancelled.code


class MinuteCounters:
    """The mutable counters from which a `Rollup` is built."""

    def __init__(self) -> None:
        self.calls = 0
        self.errors = 0
        self.queue_ms = 0
        self.run_ms = 0
        #: Latency histogram of successful calls: counts by bucket.
        self.success_buckets: Counter[int] = Counter()
        #: Latency histogram of failed and cancelled calls.
        self.failure_buckets: Counter[int] = Counter()
        #: Milliseconds spent in cold starts and in calls to other functions, by function name.
        self.downstream_ms: Counter[str] = Counter()
        #: HTTP responses by status class.
        self.statuses: Counter[str] = Counter()
        self.paths = PathStats()
        #: Errors by replica. They aren't stored, so `merge` leaves them out.
        self.replica_errors: Counter[str] = Counter()
        #: As in `RecentCalls`. They aren't stored either, except that refusals become 4xx statuses.
        self.step_failures = 0
        self.abandoned = 0
        self.refused = 0

    def merge(self, other: MinuteCounters) -> None:
        self.calls += other.calls
        self.errors += other.errors
        self.queue_ms += other.queue_ms
        self.run_ms += other.run_ms
        self.success_buckets.update(other.success_buckets)
        self.failure_buckets.update(other.failure_buckets)
        self.downstream_ms.update(other.downstream_ms)
        self.statuses += other.statuses + Counter({"4xx": other.refused})
        self.paths.merge(other.paths.top())
