"""The ledger: the records of a test run, which the judge checks. Times are Unix times in seconds.

Each record is a line of JSON. Callers and functions append theirs with a single system call, so a
killed process leaves only complete lines, and loses none.
"""

from __future__ import annotations

import dataclasses
import json
import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any, Self

#: The file of the callers, and the file of the functions.
CALLS, RUNS = "calls.jsonl", "runs.jsonl"
#: The code of a successful outcome.
OK = "ok"


@dataclass(kw_only=True)
class Operation:
    """Work that a user is about to request: a call, a job, a command, or several of these."""

    key: str
    at: float
    user: str = ""
    #: Empty if unknown, or if the operation involves several functions.
    function: str = ""
    #: How many runs with this key functions have to record.
    runs: int = 1
    #: Whether the work may run again after a fault.
    idempotent: bool = False
    #: Whether the runs may be missing, because the request for them has failed.
    optional: bool = False
    #: The correct result. None if the user checks the result, and records an error otherwise.
    expected: str | None = None
    #: When the work may start, if that is later than `at`.
    due: float = 0.0
    #: The IDs of the jobs that do the work, if they are known.
    jobs: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.key} of {self.function}" if self.function else self.key


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """How an operation has ended for its user."""

    key: str
    at: float
    #: `OK`, or the error's symptom (see `symptoms`).
    code: str = OK
    value: Any = None
    message: str = ""
    #: The replica that the error names.
    replica: str = ""
    #: Whether the error reports that the function hasn't started.
    retry_safe: bool = False
    #: The earliest time at which the error's cause can have hit. 0: the operation's start.
    since: float = 0.0


@dataclass(frozen=True, kw_only=True)
class Run:
    """A handler has started the work of an operation."""

    key: str
    id: str
    at: float
    node: str = ""
    replica: str = ""


@dataclass(frozen=True, kw_only=True)
class RunEnd:
    """A handler is about to return."""

    key: str
    id: str
    at: float


@dataclass(frozen=True, kw_only=True)
class JobRequest:
    """A request to the job service that may use a ticket has got its outcome."""

    used_ticket: bool


@dataclass(kw_only=True)
class Fault:
    """A fault that a test has injected."""

    #: A constant of `kinds`.
    kind: str
    began: float
    ended: float = math.inf
    #: The function, the replica and the node that were hit. Empty if the fault isn't limited so.
    function: str = ""
    replica: str = ""
    node: str = ""
    #: What the node was at that time, as constants of `kinds`.
    roles: Sequence[str] = ()
    #: The slots of the replicas that were hit: in total, and by function if that is known.
    slots: int = 0
    slots_by_function: Mapping[str, int] | None = None
    #: How many further calls these replicas may have been sent.
    sent_ahead: int = 0
    #: The most requests that all callers together can have open.
    callers: int = 0
    #: For this many seconds after its end, a kill may still hit new calls.
    unnoticed_s: float = 0.0
    #: For a deploy or scaling: its error, if it has failed.
    error: str = ""
    #: For a bad version: when its repair began, which takes effect before the command exits.
    repair_began: float = math.inf

    def __str__(self) -> str:
        return " ".join(filter(None, [self.kind, self.function, self.replica, self.node]))


@dataclass(frozen=True)
class CallResult:
    """A call has reached its function. `funker ls` has to count it."""

    function: str
    at: float
    failed: bool


@dataclass(frozen=True)
class FunctionUser:
    """A user calls a function, so the user's errors may show in the function's status."""

    function: str
    user: str


@dataclass(frozen=True)
class Job:
    """A job of `funker jobs ls`."""

    id: str
    function: str
    state: str
    error: str = ""
    started: float = 0.0
    ended: float = math.inf
    #: The beginning of the input.
    input: str = ""
    source: str = ""
    has_callback: bool = False

    @classmethod
    def from_json(cls, job: Mapping[str, Any]) -> Self:
        started, ended = job["started_at"] or job["created_at"], job["ended_at"]
        return cls(
            job["id"],
            job["function"],
            job["state"],
            job["error"],
            datetime.fromisoformat(started).timestamp(),
            datetime.fromisoformat(ended).timestamp() if ended else math.inf,
            job["brief"],
            job["source"],
            bool(job["callback"]),
        )

    @property
    def has_failed(self) -> bool:
        return self.state in ("lost", "dead")


@dataclass(frozen=True)
class Listing:
    """The output of one `funker ls -o json`, and when the command started and exited."""

    began: float
    ended: float
    functions: list[dict[str, Any]]


@dataclass(frozen=True)
class Notification:
    """A message that the controller has sent to a webhook."""

    at: float
    body: str


@dataclass(frozen=True)
class Usage:
    """The resources that one process holds."""

    at: float
    module: str
    pid: int
    #: The replicas of all functions at this time. For an engine, the containers of its node.
    replicas: int
    #: By the keys of `judge.leaks.SLACK`.
    held: dict[str, float]
    #: The functions in the latest listing, including sleeping ones.
    functions: int = 0
    #: Whether the process is a router that waits to take over.
    is_standby: bool = False


@dataclass(frozen=True)
class Ledger:
    """A test fills only the lists that its checks need."""

    operations: list[Operation] = field(default_factory=list)
    outcomes: list[Outcome] = field(default_factory=list)
    runs: list[Run] = field(default_factory=list)
    run_ends: list[RunEnd] = field(default_factory=list)
    job_requests: list[JobRequest] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    call_results: list[CallResult] = field(default_factory=list)
    function_users: list[FunctionUser] = field(default_factory=list)
    #: At least the jobs that aren't done.
    jobs: list[Job] = field(default_factory=list)
    listings: list[Listing] = field(default_factory=list)
    notifications: list[Notification] = field(default_factory=list)
    usage: list[Usage] = field(default_factory=list)
    #: The lines of the controller's logs. They have files of their own, which `read` ignores.
    controller_log: list[str] = field(default_factory=list)


#: By a line's field `what`: the record's class, its list in the ledger, and its file.
_RECORDS: dict[str, tuple[type[Any], str, str]] = {
    "operation": (Operation, "operations", CALLS),
    "outcome": (Outcome, "outcomes", CALLS),
    "job request": (JobRequest, "job_requests", CALLS),
    "run": (Run, "runs", RUNS),
    "run end": (RunEnd, "run_ends", RUNS),
    "fault": (Fault, "faults", "faults.jsonl"),
    "call result": (CallResult, "call_results", "call_results.jsonl"),
    "function user": (FunctionUser, "function_users", "function_users.jsonl"),
    "job": (Job, "jobs", "jobs.jsonl"),
    "listing": (Listing, "listings", "ls.jsonl"),
    "notification": (Notification, "notifications", "notifications.jsonl"),
    "usage": (Usage, "usage", "usage.jsonl"),
}


def read(directory: Path) -> Ledger:
    """Return all records so far. Skips a last line that isn't complete yet."""
    ledger = Ledger()
    for name in dict.fromkeys(name for _, _, name in _RECORDS.values()):
        file = directory / name
        complete = file.read_text().rpartition("\n")[0] if file.exists() else ""
        for line in complete.splitlines():
            fields = json.loads(line)
            if (what := fields.pop("what")) in _RECORDS:
                cls, attribute, _ = _RECORDS[what]
                getattr(ledger, attribute).append(cls(**fields))
    return ledger


def write(ledger: Ledger, directory: Path) -> None:
    """Replace the ledger's files in a directory."""
    lines: defaultdict[str, list[str]] = defaultdict(list)
    for what, (_, attribute, name) in _RECORDS.items():
        for_file = lines[name]
        for record in getattr(ledger, attribute):
            for_file.append(json.dumps({"what": what, **dataclasses.asdict(record)}) + "\n")
    for name, for_file in lines.items():
        (directory / name).write_text("".join(for_file))
