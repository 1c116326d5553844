"""The program that `funker up` runs where both stores are reachable. Ends with one line of JSON.

    python -m funker.jobs.move inspect   counts the old store's unfinished jobs
    python -m funker.jobs.move check     also opens the new store, and creates its tables
    python -m funker.jobs.move move      moves the jobs, and prints lines with "progress: "

The variables OLD_STORE and NEW_STORE have the locations, because a command line would show their
passwords. OLD_STORE_FILE and NEW_STORE_FILE name files that have them.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import sqlalchemy as sa

from funker.jobs.db.database import Database, file_of, name_of
from funker.jobs.move import transfer
from funker.protocol.errors import FunkerError, QueueFull
from funker.spec.parse.store_file import read_store_location
from funker.spec.parse.text_files import TextError

#: Minimum interval between two lines about the same table.
PROGRESS_INTERVAL_S = 2.0


class _ProgressPrinter:
    def __init__(self) -> None:
        self._message = ""
        self._printed_at = 0.0

    def __call__(self, message: str, done: int) -> None:
        now = time.monotonic()
        if message != self._message or now >= self._printed_at + PROGRESS_INTERVAL_S:
            self._message = message
            self._printed_at = now
            with contextlib.suppress(BrokenPipeError):  # the move outlives a killed `funker up`
                print("progress:", message.format(done), flush=True)


def main(action: str, environ: Mapping[str, str]) -> None:
    print(json.dumps(_report(action, environ)), flush=True)


def _report(action: str, environ: Mapping[str, str]) -> dict[str, Any]:
    locations = []
    for which in ("OLD", "NEW"):
        try:
            locations.append(_location(environ, which))
        except TextError as error:
            return {"failed": which.lower(), "error": error.message, "hint": error.hint}
    return run(action, *locations)


def run(action: str, old: str, new: str) -> dict[str, Any]:
    """Return the fields of `funker.backends.job_stores.StoreReport`."""
    report: dict[str, Any] = {}
    try:
        with contextlib.ExitStack() as stack:
            _run(action, old, new, report, stack)
    except FunkerError as error:
        # The hints of transient errors describe the job service, which retries.
        hint = "" if isinstance(error, QueueFull) else error.hint
        report |= {"error": " ".join(error.message.split()), "hint": hint}
    except sa.exc.StatementError as error:  # its own text would quote the row
        report |= {"error": " ".join(str(error.orig).split())}
    return report


def _run(
    action: str, old: str, new: str, report: dict[str, Any], stack: contextlib.ExitStack
) -> None:
    def opened(location: str, *, migrates: bool) -> Database:
        return stack.enter_context(contextlib.closing(Database(location, migrates=migrates)))

    report["failed"] = "new"
    report["new"] = name_of(new)
    if action != "inspect":
        destination = opened(new, migrates=True)
    report["failed"] = "old"
    report["old"] = name_of(old)
    if _is_same_name(old, new):
        report["is_same"] = True
        return
    if (old_file := file_of(old)) and not old_file.exists():
        report["is_missing"] = True
        return
    source = opened(old, migrates=False)
    if not transfer.has_tables(source):
        report["is_missing"] = True
        return
    report["unfinished"] = transfer.count_unfinished(source)
    if action == "inspect":
        if file_of(new) is None:
            with contextlib.suppress(FunkerError):  # the count is right without the new store
                report["is_same"] = transfer.is_same_store(source, opened(new, migrates=False))
        return
    report["is_same"] = transfer.is_same_store(source, destination)
    if action == "move" and not report["is_same"]:
        source = opened(old, migrates=True)
        counts = transfer.move(source, destination, on_progress=_ProgressPrinter())
        report |= dataclasses.asdict(counts)


def _is_same_name(old: str, new: str) -> bool:
    old_file, new_file = file_of(old), file_of(new)
    if old_file is None or new_file is None:
        return name_of(old) == name_of(new)
    return old_file.exists() and new_file.exists() and old_file.samefile(new_file)


def _location(environ: Mapping[str, str], which: str) -> str:
    file = environ.get(f"{which}_STORE_FILE")
    return read_store_location(Path(file)) if file else environ[f"{which}_STORE"]
