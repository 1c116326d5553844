"""Decides which outcome a workflow's handler sees next, and which steps may begin. Pure.

node/replay.mjs has the same rules, and internals/workflows.md explains them.
"""

from __future__ import annotations

import heapq
import itertools
import math
import re
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from funker.protocol.errors import FunkerError

#: A step in the journal, as in `jobs_api.JournalEntry`.
Entry = Mapping[str, Any]

#: Separates the action from the digest in the name of an effect. See `effect_steps`.
DIGEST_MARK = " #"

_is_generated_name = re.compile(r"sleep( after .*| \(\d+\))?").fullmatch


class ReplayDiverged(FunkerError):
    """Raised when a handler takes another path than its journal has recorded."""


class ReplayUnverified(FunkerError):
    """Raised in a replay check for a difference that stops no job, but may give a wrong result."""


class ReplayCaveat(FunkerError):
    """Raised at the end of a replay check that passes, with something that the user should know."""


#: By the `if_omitted` of an open entry, the worst first: the error, and the end of its message.
_OMISSIONS = {
    "diverged": (ReplayDiverged, ""),
    "unknown": (ReplayUnverified, ". That is harmless only if it has lost a race"),
    "compatible": (ReplayCaveat, ". The job isn't waiting for it at present"),
}


class Operation:
    """A step, sleep, wait or child job that the handler has reached."""

    def __init__(
        self,
        name: str,
        kind: str,
        *,
        is_unnamed: bool = False,
        starts: Mapping[str, str] | None = None,
        **fields: Any,
    ) -> None:
        self.name = name
        self.kind = kind
        self.is_unnamed = is_unnamed
        #: If the step starts children: their `function`, and the `digest` of a single one's input.
        self.starts = starts
        #: The other fields of the request that begins the operation.
        self.fields = fields
        #: Sends an effect once it has begun. A step's function is called by its branch instead.
        self.launch: Callable[[], object] | None = None
        #: None until the job service knows the operation.
        self.entry: Entry | None = None
        #: The highest sequence number that existed when the handler reached the operation.
        self.begun_after = 0
        #: The highest sequence number that the handler had seen by then.
        self.passed = 0
        #: When a waiting operation is due, by the clock of `now`.
        self.due_at = math.inf
        self.is_begun = False
        #: Whether it is new code that a person has skipped, by recording its result.
        self.is_skipped = False
        self.is_delivered = False
        self.is_cancelled = False

    @property
    def is_effect(self) -> bool:
        """Whether it is one of Funker's own effects, outside of a step."""
        return "effect" in self.fields


#: An operation with its `_outcome_order`, and its place in the order of arrival.
_Outcome = tuple[tuple[float, float], int, Operation]


class Replay:
    """The state of one run of a handler. Not thread-safe.

    Queues are `OrderedDict`s, because iterating over a `dict` also visits its deleted items.
    """

    def __init__(self, job_id: str) -> None:
        self._job_id = job_id
        #: All operations that the handler has reached, by the names that it gave them.
        self.reached: dict[str, Operation] = {}
        #: The operations that are neither delivered nor cancelled.
        self.open: dict[str, Operation] = OrderedDict()
        #: Those of them that may have a `due_at`. A child job has none.
        self.timed: dict[str, Operation] = OrderedDict()
        #: Name, sequence number and cancellation of the outcomes that aren't recorded yet.
        self.seen: list[tuple[str, int, bool]] = []
        #: The sequence number of the latest signal that the handler has got in this run.
        self.last_signal = 0
        #: Set if the handler has reached an operation that isn't the recorded one of its name.
        self.mismatch: ReplayDiverged | None = None
        #: Set if a child's input differs. That alone is no mismatch: it may hold a timestamp.
        self.changed_input: ReplayUnverified | None = None
        self._entries: dict[str, Entry] = {}
        #: The names of the steps that have started a child, by the digest of its input.
        self._starts_by_digest: dict[str, str] = {}
        self._early_signals: set[str] = set()
        #: The recorded effects whose outcomes have gone to effects with another input.
        self._reused_effects: set[str] = set()
        #: The recorded outcomes that remain to be replayed, by sequence number.
        self._expected: dict[str, Entry] = {}
        #: The recorded operations that the handler hasn't reached, in the order they began.
        self._missing: dict[str, Entry] = {}
        #: Those missing operations that the replay still waits for.
        self._blockers: dict[str, Entry] = {}
        #: Open operations with an outcome that has no place in the recorded order.
        self._finished: dict[str, Operation] = {}
        #: Heaps of the finished operations, by `_is_unordered`. They may have outdated items.
        self._outcomes: dict[bool, list[_Outcome]] = {False: [], True: []}
        self._arrivals = itertools.count()
        #: Open operations that need a request to begin, now or after a backoff.
        self._unbegun: dict[str, Operation] = OrderedDict()
        self._last_sequence = 0
        self._passed = 0
        #: The highest position of an operation that the replay has stopped waiting for.
        self._last_dropped = 0

    def load(self, entries: Iterable[Entry], now: float) -> None:
        """Load the journal. The handler may have reached operations already."""
        for entry in entries:
            if entry["kind"]:
                due_in = entry["due_in"]
                due_at = math.inf if due_in is None else now + due_in
                self._entries[entry["name"]] = {**entry, "due_at": due_at}
                self._last_sequence = max(self._last_sequence, entry["sequence"])
                if (starts := entry.get("starts")) and starts["digest"]:
                    self._starts_by_digest[starts["digest"]] = entry["name"]
            elif entry["state"] == "done":
                self._early_signals.add(entry["name"])
        ordered = [entry for entry in self._entries.values() if entry["begun_after"] is not None]
        ordered.sort(key=lambda entry: entry["sequence"])
        self._expected = OrderedDict((each["name"], each) for each in ordered if each["sequence"])
        ordered.sort(key=lambda entry: (entry["begun_after"], entry["position"]))
        self._missing = OrderedDict((entry["name"], entry) for entry in ordered)
        self._blockers = OrderedDict(self._missing)
        for operation in self.reached.values():
            self._attach(operation)
            if operation.is_cancelled:
                self.cancel(operation)

    def reach(self, operation: Operation) -> None:
        self.reached[operation.name] = operation
        if operation.name in self._reused_effects:
            self.mismatch = self.mismatch or self._changed_effects(operation)
        self._attach(operation)

    def continue_after(self, sequence: int) -> None:
        """Begin a new journal after outcomes that the handler has seen without one."""
        self._last_sequence = self._passed = sequence

    def has_recorded(self, name: str) -> bool:
        return name in self._entries and not _begins_anew(self._entries[name])

    def _attach(self, operation: Operation) -> None:
        name = operation.name
        operation.begun_after = self._last_sequence
        operation.passed = self._passed
        self.open[name] = self._unbegun[name] = operation
        if operation.kind != "child":
            self.timed[name] = operation
        self._missing.pop(name, None)
        self._blockers.pop(name, None)
        if (entry := self._entries.get(name)) is None:
            return
        operation.entry = entry
        operation.due_at = entry["due_at"]
        if not _begins_anew(entry) and (difference := self._compare(operation, entry)):
            self.mismatch = self.mismatch or ReplayDiverged(
                f"{difference}. Deploy code that matches the job's steps. Then run "
                f"`funker jobs retry {self._job_id}`"
            )
        if entry["may_rerun"]:
            return
        if _has_outcome(entry):
            del self._unbegun[name]
            if name not in self._expected and not entry["is_cancelled"]:
                self._finish(operation)
        elif entry["kind"] != "step" and entry["begun_after"] is not None:
            del self._unbegun[name]

    def _compare(self, operation: Operation, entry: Entry) -> str:
        """Return why an entry's outcome would be wrong for the operation of its name, or ""."""
        name, starts, recorded = operation.name, operation.starts, entry.get("starts")
        # Up to release 0.2.0-5, only the entry for its result shows that a step started a child.
        child = self._entries.get(f"result of {name}", {}).get("child")
        has_started = recorded or (child and child == entry.get("value"))
        kind = "child job" if starts else operation.kind
        if entry["kind"] != operation.kind or (has_started and not starts):
            recorded_kind = "child job" if has_started else entry["kind"]
            return f"{name!r} is a {kind} now, but the job has recorded a {recorded_kind}"
        if not (starts and recorded) or starts == recorded:
            return ""
        if starts["function"] != recorded["function"]:
            return (
                f"the child {name!r} runs {starts['function']} now, but the job has started "
                f"{recorded['function']}"
            )
        if other := self._starts_by_digest.get(starts["digest"]):
            return f"the child {name!r} has the input now that the job has given to {other!r}"
        self.changed_input = self.changed_input or ReplayUnverified(
            f"the child {name!r} has another input now, and would get the result for the old one. "
            "If the input holds changing data, read that in a step"
        )
        return ""

    def update(self, entry: Entry, now: float) -> Operation | None:
        """Take in a step's new state. Returns its operation if the handler waits for it."""
        if (operation := self.open.get(entry["name"])) is None or entry["name"] in self._expected:
            return None
        operation.entry = entry
        operation.due_at = math.inf if entry["due_in"] is None else now + entry["due_in"]
        if _has_outcome(entry):
            self._unbegun.pop(operation.name, None)
            self._finish(operation)
        elif (entry["kind"], entry["state"]) == ("step", "waiting"):
            self._unbegun[operation.name] = operation
        return operation

    def _finish(self, operation: Operation) -> None:
        self._finished[operation.name] = operation
        outcome = (_outcome_order(operation), next(self._arrivals), operation)
        heapq.heappush(self._outcomes[_is_unordered(operation)], outcome)

    @property
    def is_live(self) -> bool:
        """Whether the handler has caught up with its journal."""
        return self._next_expected() is None and not self._blockers

    @property
    def last_departure(self) -> int:
        """The highest position of an operation that the handler hasn't reached in turn, or 0."""
        positions: list[int] = [entry["position"] for entry in self._blockers.values()]
        return max([self._last_dropped, *positions])

    @property
    def has_cancelled(self) -> bool:
        """Whether a cancellation remains to be recorded."""
        return any(is_cancelled for _, _, is_cancelled in self.seen)

    def deliver(self) -> Operation | None:
        """Close and return the operation whose outcome the handler must see now, if any."""
        if self.mismatch or (operation := self._next_outcome()) is None:
            return None
        assert operation.entry is not None
        self._close(operation)
        operation.is_delivered = True
        if not operation.entry["sequence"]:
            self._record(operation)
            if (operation.kind, operation.entry["state"]) == ("wait", "done"):
                self.last_signal = operation.entry["sequence"]
        if operation.entry["begun_after"] is not None:
            self._passed = max(self._passed, operation.entry["sequence"])
        return operation

    def _next_outcome(self) -> Operation | None:
        heaps = [*self._outcomes.values()] if self.is_live else [self._outcomes[True]]
        for heap in heaps:
            while heap and heap[0][2].name not in self._finished:
                heapq.heappop(heap)
        if firsts := [heap[0] for heap in heaps if heap]:
            return min(firsts)[2]
        expected = self._next_expected()
        if expected is None or expected["is_cancelled"] or self._blocker():
            return None
        return self.open[expected["name"]]

    def _next_expected(self) -> Entry | None:
        for name, entry in self._expected.items():
            is_ignored = name in self._missing and name not in self._blockers
            if not (is_ignored or entry["may_rerun"]):
                return entry
        return None

    def _blocker(self) -> Entry | None:
        """Return an operation that the handler must reach before it sees its next outcome."""
        expected = self._next_expected()
        first = next(iter(self._blockers.values()), None)
        if first and expected and first["begun_after"] >= expected["sequence"]:
            return None
        return first

    def cancel(self, operation: Operation) -> None:
        """Record that the handler has seen a cancellation, even of a delivered outcome."""
        self._close(operation)
        operation.is_cancelled = True
        entry = operation.entry
        is_recorded = entry and entry["is_cancelled"] and not entry["may_rerun"]
        if (entry or operation.is_begun) and not is_recorded:
            self._record(operation)

    def _close(self, operation: Operation) -> None:
        for operations in (self.open, self.timed, self._finished, self._unbegun, self._expected):
            operations.pop(operation.name, None)

    def _record(self, operation: Operation) -> None:
        sequence = operation.entry["sequence"] if operation.entry else 0
        if not sequence:
            sequence = self._last_sequence = self._last_sequence + 1
        if operation.entry:
            operation.entry = {**operation.entry, "sequence": sequence}
        self.seen.append((operation.name, sequence, operation.is_cancelled))

    def ready_to_begin(self, now: float) -> list[Operation]:
        """Return the operations that may begin. Raises `ReplayDiverged`."""
        if self.mismatch:
            raise self.mismatch
        if not self.is_live:
            return [operation for operation in self._unbegun.values() if operation.is_skipped]
        for operation in self._new_operations():
            if not self._reuse_sleep(operation):
                self._check_new(operation)
        self._check_all_reached()
        return [
            operation
            for operation in self._unbegun.values()
            if operation.kind != "step" or not now < operation.due_at < math.inf
        ]

    def begin(self, operation: Operation) -> dict[str, Any]:
        """Return the fields that begin an operation. Pass the response to `update`."""
        del self._unbegun[operation.name]
        self._expected.pop(operation.name, None)
        operation.is_begun = True
        if operation.entry:
            operation.entry = {**operation.entry, "sequence": 0, "is_cancelled": False}
        identity = {"name": operation.name, "kind": operation.kind}
        starts = {"starts": operation.starts} if operation.starts else {}
        return identity | {"begun_after": operation.begun_after} | starts | operation.fields

    def unblock(self) -> None:
        """Resolve a replay that is stuck, although the handler is idle. Raises `ReplayDiverged`."""
        if (blocker := self._blocker()) is None:
            expected = self._next_expected()
            assert expected is not None
            raise ReplayDiverged(
                f"the handler cancelled the step {expected['name']!r} earlier, but not in this "
                f"replay. If the step may run again, run `funker jobs retry {self._job_id}`"
            )
        new_operations = self._new_operations()
        if self._keep_failure(blocker) or any(map(self._reuse_sleep, new_operations)):
            return
        if blocker.get("effect") and self._reuse_effect(blocker):
            return
        for operation in new_operations:
            if operation.name in self._early_signals:
                operation.is_skipped = True
                return
        if _has_effect(blocker):
            for operation in new_operations:
                self._check_new(operation)
            self._check_removed(blocker)
        del self._blockers[blocker["name"]]
        self._last_dropped = max(self._last_dropped, blocker["position"])

    def _new_operations(self) -> list[Operation]:
        return [operation for operation in self._unbegun.values() if operation.entry is None]

    def _keep_failure(self, blocker: Entry) -> bool:
        """After `jobs retry`, replay a failure instead of retrying it if later steps need it."""
        for name, entry in reversed(self._expected.items()):
            is_held = entry["may_rerun"] and not entry["is_cancelled"] and name in self.open
            is_same_kind = is_held and self.open[name].kind == entry["kind"]
            if is_same_kind and entry["sequence"] <= blocker["begun_after"]:
                self._expected[name] = {**entry, "may_rerun": False}
                self._record(self._unbegun.pop(name))
                return True
        return False

    def _reuse_sleep(self, operation: Operation) -> bool:
        """Match an unnamed sleep with its entry, if a deploy has changed the step before it."""
        is_sleep = operation.kind == "sleep"
        for name, entry in self._missing.items() if operation.is_unnamed and is_sleep else ():
            is_passed = 0 < entry["sequence"] <= operation.passed
            if entry["kind"] == "sleep" and _is_generated_name(name) and not is_passed:
                self._close(operation)
                operation.name = name
                self._attach(operation)
                return True
            if _has_effect(entry) and entry["begun_after"] >= operation.passed:
                break
        return False

    def _reuse_effect(self, missing: Entry) -> bool:
        """Match a missing effect with the same action at its place, whose input has changed.

        The input may hold a timestamp. Raises `ReplayDiverged` unless the match is certain.
        """
        action = missing["name"].rpartition(DIGEST_MARK)[0]
        similar = [
            operation
            for operation in self.open.values()
            if operation.is_effect and operation.name.rpartition(DIGEST_MARK)[0] == action
        ]
        if not similar:
            return False
        new = [operation for operation in similar if operation.entry is None]
        if len(new) != 1:
            raise self._changed_effects(similar[0])
        self._close(new[0])
        new[0].name = missing["name"]
        self._attach(new[0])
        self._reused_effects.add(missing["name"])
        self.changed_input = self.changed_input or ReplayUnverified(
            f"`{action}` at {new[0].fields['effect']} has another input now, and would "
            "get the result for the old one. If the input holds changing data, read that in a step"
        )
        return True

    def _changed_effects(self, operation: Operation) -> ReplayDiverged:
        action = operation.name.rpartition(DIGEST_MARK)[0]
        return ReplayDiverged(
            f"`{action}` at {operation.fields['effect']} doesn't have the inputs that "
            "the job has recorded, or not in their order. Read the time, random numbers and other "
            "changing data in steps, or deploy the earlier code. Then run "
            f"`funker jobs retry {self._job_id}`"
        )

    def _check_new(self, operation: Operation) -> None:
        """Refuse a new operation that may be a recorded one under another name."""
        if operation.name in self._early_signals:
            return
        for name, entry in self._missing.items():
            may_repeat = _has_effect(entry) or entry["kind"] == operation.kind == "sleep"
            if may_repeat and entry["begun_after"] >= operation.passed:
                raise ReplayDiverged(
                    f"the step {operation.name!r} is new, but the job has already done {name!r}, "
                    "which now comes later or has another name. Deploy code that begins with the "
                    f"same steps, or skip the new one with `funker jobs record {self._job_id} "
                    f"{operation.name!r}`. Then run `funker jobs retry {self._job_id}`"
                )

    def _check_all_reached(self) -> None:
        """Report code that omits an open operation. Only the replay check marks any."""
        for verdict, (error, remark) in _OMISSIONS.items():
            for entry in self._missing.values():
                if entry.get("if_omitted") == verdict:
                    raise error(
                        f"the job has begun the {entry['kind']} {entry['name']!r}, but the handler "
                        f"no longer reaches it, and would ignore its outcome{remark}"
                    )

    def _check_removed(self, missing: Entry) -> None:
        """Accept a missing operation only if the handler has reached one that began no earlier."""
        for operation in self.open.values():
            begun_after = operation.entry and operation.entry["begun_after"]
            if begun_after is None or begun_after >= missing["begun_after"]:
                return
        raise ReplayDiverged(
            f"the job has already done {missing['name']!r}, but this replay took another path. "
            "Read the time, random numbers and other changing data in steps, or deploy the "
            f"earlier code. Then run `funker jobs retry {self._job_id}`"
        )


def _has_outcome(entry: Entry) -> bool:
    return entry["state"] in ("done", "dead", "cancelled")


def _begins_anew(entry: Entry) -> bool:
    """Whether `jobs retry` has discarded a failure, so that other code may take its name."""
    return bool(entry["may_rerun"] and entry["state"] != "done")


def _has_effect(entry: Entry) -> bool:
    """Whether something would be repeated or lost if the operation began again under a new name."""
    if entry["kind"] == "wait":
        # The replay check sets `is_awaited`, to learn what happens once the signal has arrived.
        return bool(entry["sequence"] or entry["state"] == "done" or entry.get("is_awaited"))
    return bool(entry["kind"] == "step")


def _is_unordered(operation: Operation) -> bool:
    assert operation.entry is not None
    return operation.is_skipped or operation.entry["begun_after"] is None


def _outcome_order(operation: Operation) -> tuple[float, float]:
    assert operation.entry is not None
    return operation.entry["sequence"] or math.inf, operation.entry["ended_at"] or 0.0
