"""The progress messages that commands print or log."""

from __future__ import annotations

import logging
import threading

import pytest

from funker.progress_log import (
    progress_handler,
    progress_prefix,
    report_note,
    report_progress,
    report_warning,
)


def test_steps_of_all_threads_are_shown() -> None:
    messages: list[str] = []
    report_progress("before")
    with progress_handler(messages.append):
        report_progress("building 100 % of add")
        thread = threading.Thread(target=report_progress, args=["pulling add"])
        thread.start()
        thread.join()
    report_progress("after")
    assert messages == ["building 100 % of add", "pulling add"]


def test_functions_that_are_deployed_at_once_have_their_names_before_their_steps() -> None:
    messages: list[str] = []
    barrier = threading.Barrier(2, timeout=60)

    def deploy(name: str) -> None:
        with progress_prefix(name):
            barrier.wait()
            report_progress("  step 1/2: FROM python")
            report_progress(f"{name}: 1 of 1 replicas up")
            barrier.wait()

    with progress_handler(messages.append):
        threads = [threading.Thread(target=deploy, args=[name]) for name in ("add", "mail")]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        report_progress("done")
    assert sorted(messages[:-1]) == [
        "add: 1 of 1 replicas up",
        "add: step 1/2: FROM python",
        "mail: 1 of 1 replicas up",
        "mail: step 1/2: FROM python",
    ]
    assert messages[-1] == "done"


def test_a_process_with_a_log_logs_the_steps(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "funker"), progress_prefix("add"):
        report_progress("updating the service add")
    (record,) = caplog.records
    assert (record.getMessage(), vars(record)["function"]) == (
        "add: updating the service add",
        "add",
    )


def test_warnings_go_to_their_own_handler_if_there_is_one() -> None:
    everything: list[str] = []
    steps: list[str] = []
    warnings: list[str] = []
    with (
        progress_handler(everything.append),
        progress_handler(steps.append, warn=warnings.append),
        progress_prefix("add"),
    ):
        report_warning("100 % full")
        report_progress("building")
    assert everything == ["add: warning: 100 % full", "add: building"]
    assert (steps, warnings) == (["add: building"], ["add: 100 % full"])


def test_a_note_is_shown_apart_from_the_progress() -> None:
    progress: list[str] = []
    notes: list[str] = []
    with progress_handler(progress.append, note=notes.append):
        report_note("3 jobs are outside the sample")
    assert (progress, notes) == ([], ["3 jobs are outside the sample"])
