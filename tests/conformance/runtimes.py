"""The runtimes under test, one entry for each (internals/runtimes.md).

A new runtime needs an entry here, and a function in its language that implements the actions of
`acts/python/handler.py`. Fields that differ from the defaults below are documented differences.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HANDLERS_DIR = Path(__file__).parent / "acts"


@dataclass(frozen=True)
class Runtime:
    """How to start a replica of a runtime with one isolation, and how the runtime differs."""

    name: str
    isolation: str
    #: Starts a replica, in a directory with the files of `handler_dirs`.
    command: tuple[str, ...]
    #: Directories in `acts/`.
    handler_dirs: tuple[str, ...]
    #: The variable for the handler, with the values for a handler that raises while loading, and
    #: for a missing one.
    handler_variable: str
    broken: str
    absent: str
    environment: Mapping[str, str] = field(default_factory=dict)
    #: Another entry has the same main process, and runs the tests of the main process.
    shares_main_process: bool = False
    #: A program needed besides the command; without it, the runtime is skipped.
    required_program: str = ""
    #: The content type of a result follows from the returned value.
    has_typed_results: bool = True
    #: Errors have the exception's name and stack.
    has_exceptions: bool = True
    #: The error code after the handler exits with a status other than 0.
    exit_error_code: str = "function_crashed"
    #: An exit with status 0 before the result is an error.
    early_exit_is_a_crash: bool = True
    #: The tests to pass; none: all tests.
    required_tests: frozenset[str] = frozenset()

    @property
    def id(self) -> str:
        return f"{self.name}-{self.isolation}"

    @property
    def is_single_use(self) -> bool:
        """One call, then the replica exits."""
        return self.isolation == "container"

    @property
    def kills_child_processes(self) -> bool:
        """All processes of a call end with the call."""
        return self.isolation != "none"

    def missing_program(self) -> str:
        """A program missing on this machine, or an empty string."""
        for program in (self.command[0], self.required_program):
            if program and shutil.which(program) is None:
                return f"there is no {program}: scripts/test installs it"
        return ""


def _python(isolation: str) -> Runtime:
    return Runtime(
        name="python",
        isolation=isolation,
        command=(sys.executable, "-m", "funker_runtime"),
        environment={"PYTHONPATH": f"{ROOT}:{ROOT / 'runtime' / 'python'}"},
        handler_dirs=("python",),
        handler_variable="FUNKER_HANDLER",
        broken="broken:handle",
        absent="absent:handle",
    )


def _exec(isolation: str) -> Runtime:
    python = _python(isolation)
    return replace(
        python,
        name="exec",
        shares_main_process=True,
        environment={**python.environment, "FUNKER_COMMAND": "./act"},
        handler_dirs=("python", "exec"),
        handler_variable="FUNKER_COMMAND",
        broken="./broken",
        absent="./absent",
        has_typed_results=False,  # a program's output is always bytes
        has_exceptions=False,
        exit_error_code="function_error",
        early_exit_is_a_crash=False,
    )


_BUNDLED = Path(sys.executable).with_name("node")  # scripts/test installs Node.js
_NODE = str(_BUNDLED) if _BUNDLED.exists() else "node"


def _node(isolation: str) -> Runtime:
    python = _python(isolation)
    return replace(
        python,
        name="node",
        shares_main_process=True,
        environment={**python.environment, "FUNKER_JAVASCRIPT": _NODE},
        handler_dirs=("node",),
        required_program=_NODE,
    )


def _example() -> Runtime:
    """The example in internals/runtimes.md: no handler, and the result is the body."""
    return replace(
        _python("container"),
        name="example",
        command=(_NODE, str(ROOT / "examples" / "replica" / "replica.mjs")),
        environment={},
        required_tests=frozenset(
            {
                "test_other_bodies_than_json_reach_the_handler_unchanged",
                "test_the_replica_waits_for_an_unacknowledged_bye_and_then_exits",
                "test_a_body_and_a_result_of_64_mib_arrive_unchanged",
                "test_a_signal_ends_an_idle_replica_with_a_bye",
                "test_an_outcome_is_held_until_it_is_acknowledged",
                "test_a_replica_reports_its_names_and_refuses_stale_misdirected_and_expired_calls",
                "test_other_peers_that_saw_the_replica_idle_get_a_bye_when_it_takes_a_call",
            }
        ),
    )


def _service() -> Runtime:
    """The platform's functions: calls come only through a router, and the handler is Funker's."""
    return replace(
        _python("process"),
        name="service",
        command=(sys.executable, "serve.py"),
        handler_dirs=("python", "service"),
        required_tests=frozenset(
            {
                "test_a_replica_reconnects_to_a_router_that_stops_responding",
                "test_a_replica_retries_a_router_that_refused_its_key",
                "test_a_replica_registers_again_with_its_open_calls_if_the_router_does_not_know_it",
                "test_a_restarted_router_gets_the_outcome_of_a_call_during_its_outage",
                "test_pings_echo_the_stamp_of_the_last_pong",
                "test_sigterm_sends_bye_to_the_router",
            }
        ),
    )


#: For a language and an isolation that both pass all tests in other entries. These tests show how
#: the handler's process starts, gets its body, reports and ends.
_COMBINATION_TESTS = frozenset(
    {
        "test_a_body_and_a_result_of_64_mib_arrive_unchanged",
        "test_a_request_body_can_be_uploaded_in_chunks",
        "test_each_chunk_is_sent_as_soon_as_it_is_yielded",
        "test_each_line_of_the_log_names_its_call",
        "test_ulimits_apply_to_the_handler_s_process",
        "test_callers_get_init_failed_if_the_handler_cannot_be_loaded",
        "test_a_crash_is_reported_with_the_end_of_the_output",
        "test_a_call_that_takes_too_long_is_killed",
        "test_cancel_stops_the_call_and_what_it_started",
        "test_each_call_has_a_process_of_its_own",
        "test_concurrent_calls_are_limited_by_the_slots",
        "test_a_call_s_scratch_directory_is_removed_after_the_call",
        "test_a_daemon_started_by_a_call_is_killed_after_the_call",
    }
)

RUNTIMES = [
    _python("container"),
    _python("process"),
    _python("none"),
    _exec("container"),
    replace(_exec("process"), required_tests=_COMBINATION_TESTS),
    replace(_node("container"), required_tests=_COMBINATION_TESTS),
    replace(_node("process"), required_tests=_COMBINATION_TESTS),
    _node("none"),
    _example(),
    _service(),
]
