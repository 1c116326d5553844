"""Records the work that Funker accepted from the simulated users, and the faults during the run.

All times are Unix times in seconds.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Self


@dataclass
class Operation:
    """Work that the product has accepted."""

    user: str
    key: str
    at: float
    #: How often functions have to note the key. None: no function notes anything.
    runs: int | None = 1
    #: Whether the work may run again after a fault.
    idempotent: bool = False
    #: Whether the work may be missing, because the request for it has failed.
    optional: bool = False
    #: When the work may start.
    due: float = 0.0
    #: The ids of the jobs that do the work, if the product has named them.
    jobs: list[str] = field(default_factory=list)
    ended: float = math.inf
    #: Why the user got no answer, or a wrong one, and its class from `symptoms`.
    error: str = ""
    symptom: str = ""
    #: The error's cause lies between this time and `ended`. 0: between `at` and `ended`.
    since: float = 0.0


@dataclass
class Fault:
    """Something that users or operators did to functions, nodes or processes."""

    #: A key of `judge.COSTS`, or `judge.BAD_VERSION`.
    kind: str
    #: The node or the function.
    target: str
    began: float
    ended: float = math.inf
    #: When a deploy began to replace a bad version. It takes effect before the command exits.
    repair_began: float = math.inf


@dataclass(frozen=True)
class Call:
    """A call that has reached its function."""

    function: str
    at: float
    failed: bool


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


@dataclass(frozen=True)
class Listing:
    """The output of one `funker ls -o json`, and when the command started and exited."""

    began: float
    ended: float
    functions: list[dict[str, Any]]


@dataclass(frozen=True)
class Usage:
    """The resources that one process holds."""

    at: float
    module: str
    pid: int
    #: The replicas of all functions at this time. For an engine, the containers of its node.
    replicas: int
    #: By the keys of `growth.SLACK`.
    held: dict[str, float]
    #: The functions in the latest listing, including sleeping ones.
    functions: int = 0
    #: Whether the process is a router that waits to take over.
    is_standby: bool = False


@dataclass(frozen=True, order=True)
class Violation:
    """A promise that wasn't kept."""

    at: float
    user: str
    #: A column of the table at the end.
    kind: str
    message: str
