"""The ledger: files in which callers and functions record each call, one line of JSON per event.

Each line is appended with a single system call. A killed process therefore leaves only complete
lines, and loses none.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

#: The file of the callers, and the file of the functions.
CALLS, RUNS = "calls.jsonl", "runs.jsonl"


@dataclass(frozen=True, kw_only=True)
class Made:
    """A caller is about to make a call. In all events, `at` is the Unix time in seconds."""

    key: str
    function: str
    idempotent: bool
    text: str
    at: float


@dataclass(frozen=True, kw_only=True)
class Ended:
    """A caller has an outcome: `ok` with a value, or an error's code."""

    key: str
    code: str
    at: float
    value: Any = None
    message: str = ""
    replica: str = ""
    retry_safe: bool = False


@dataclass(frozen=True, kw_only=True)
class Started:
    """A handler has started a call. `run` is a random ID."""

    key: str
    run: str
    at: float
    node: str = ""
    replica: str = ""


@dataclass(frozen=True, kw_only=True)
class Finished:
    """A handler is about to answer."""

    key: str
    run: str
    at: float


@dataclass(frozen=True, kw_only=True)
class Requested:
    """A request to the job service that may use a ticket has got its outcome."""

    used_ticket: bool


@dataclass(frozen=True, kw_only=True)
class Injected:
    """A fault that has happened."""

    kind: str
    target: str
    began: float
    ended: float
    #: The replica with the killed process, or the node without a network.
    replica: str = ""
    node: str = ""
    #: The most calls that the fault may have hit.
    calls: int = 1
    #: For this many seconds after its end, the fault may still hit new calls.
    unnoticed_s: float = 0.0
    #: The error of a failed deploy or scaling.
    failed: str = ""


@dataclass(frozen=True)
class Ledger:
    made: list[Made] = field(default_factory=list)
    ended: list[Ended] = field(default_factory=list)
    started: list[Started] = field(default_factory=list)
    finished: list[Finished] = field(default_factory=list)
    requested: list[Requested] = field(default_factory=list)


def read(directory: Path) -> Ledger:
    """Return all events so far. Skips a last line that isn't complete yet."""
    ledger = Ledger()
    kinds: dict[str, tuple[type[Any], list[Any]]] = {
        "made": (Made, ledger.made),
        "ended": (Ended, ledger.ended),
        "started": (Started, ledger.started),
        "finished": (Finished, ledger.finished),
        "requested": (Requested, ledger.requested),
    }
    for name in (CALLS, RUNS):
        file = directory / name
        written = file.read_text().rpartition("\n")[0] if file.exists() else ""
        for line in written.splitlines():
            event = json.loads(line)
            cls, events = kinds.get(event.pop("what"), (None, []))
            if cls is not None:
                events.append(cls(**event))
    return ledger


def answer(key: str, text: str) -> str:
    """Return the correct answer of the function `program/handler.py`."""
    return f"{key} {text[::-1]}"
