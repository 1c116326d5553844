"""Mapping errors to messages, hints and exit codes."""

from __future__ import annotations

import pytest

from funker.backends.errors import DeployFailed, EngineUnavailable, UnknownContext
from funker.cli import exit_codes
from funker.cli.exit_codes import UsageError
from funker.protocol import errors as rpc_errors
from funker.spec.parse.values import SpecError


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (rpc_errors.FunctionError("x"), 1),
        (rpc_errors.FunctionCrashed("x"), 1),
        (rpc_errors.InitFailed("x"), 1),
        (rpc_errors.Cancelled("x"), 1),
        (DeployFailed("x"), 1),
        (UsageError("x"), 2),
        (SpecError("timeout", "x"), 2),
        (rpc_errors.PayloadTooLarge("x"), 2),
        (rpc_errors.AmbiguousFunction("x"), 2),
        (rpc_errors.Unauthorized("x"), 4),
        (rpc_errors.FunctionTimeout("x"), 124),
        (rpc_errors.DeadlineExceeded("x"), 124),
        (rpc_errors.ReplicaLost("x"), 125),
        (rpc_errors.QueueFull("x"), 125),
        (rpc_errors.ProtocolError("x"), 125),
        (rpc_errors.RouterUnavailable("x"), 125),
        (EngineUnavailable("x"), 125),
        (UnknownContext("x"), 125),
        (rpc_errors.FunctionNotFound("x"), 127),
    ],
)
def test_each_error_has_its_exit_code(error, code):
    assert error.exit_code == code


def test_a_failed_call_shows_code_message_replica_traceback_output_and_hint():
    error = rpc_errors.FunctionError(
        "ValueError: too big",
        hint="Send less.",
        replica="add.1",
        traceback="Traceback (most recent call last):\n  ...\nValueError: too big\n",
        output_tail="starting\n",
    )
    assert list(exit_codes.describe(error)) == [
        ("error", "function_error: ValueError: too big"),
        ("detail", "replica: add.1"),
        ("detail", "Traceback (most recent call last):"),
        ("detail", "  ..."),
        ("detail", "ValueError: too big"),
        ("detail", "last output:"),
        ("detail", "starting"),
        ("hint", "Send less."),
    ]


def test_a_traceback_that_is_in_the_output_as_well_is_shown_once():
    traceback = "Traceback (most recent call last):\nImportError: nothing there\n"
    error = DeployFailed("ImportError", traceback=traceback, output_tail=f"starting\n{traceback}")
    shown = [line for _, line in exit_codes.describe(error)]
    assert shown == ["ImportError", *traceback.splitlines(), "last output:", "starting"]
    error.output_tail = traceback
    assert [line for _, line in exit_codes.describe(error)] == shown[:3]


@pytest.mark.parametrize(
    ("message", "flag"),
    [
        ("OSError: [Errno 30] Read-only file system: '/app/cache'", "--no-read-only"),
        ("Error: EROFS: read-only file system, open '/app/cache'", "--no-read-only"),
        ("PermissionError: [Errno 13] Permission denied: '/tmp/tool'", "--no-read-only"),
        ("PermissionError: [Errno 1] Operation not permitted", "--cap-add"),
        ("RuntimeError: can't start new thread", "--limit-pids"),
    ],
)
def test_a_permission_error_gets_a_hint_with_the_flag_that_lifts_the_restriction(message, flag):
    failed = rpc_errors.FunctionError(message, traceback=f"Traceback:\n{message}\n")
    assert flag in dict(exit_codes.describe(failed))["hint"]
    exited = rpc_errors.FunctionError("./run exited with status 1", output_tail=f"{message}\n")
    assert flag in dict(exit_codes.describe(exited))["hint"]
    assert "hint" not in dict(exit_codes.describe(SpecError("env", message)))


@pytest.mark.parametrize(
    ("message", "file"),
    [
        ("ModuleNotFoundError: No module named 'flask'", "requirements.txt or pyproject.toml"),
        ("server.rb:1:in `require': cannot load such file -- sinatra (LoadError)", "the Gemfile"),
    ],
)
def test_a_missing_package_gets_a_hint_with_the_dependency_file(message, file):
    exited = rpc_errors.InitFailed("the process exited with status 1", traceback=f"{message}\n")
    assert file in dict(exit_codes.describe(exited))["hint"]
    message_with_advice = f"{message}\nIf it is a third-party package, list it in Pipfile there."
    assert "hint" not in dict(
        exit_codes.describe(rpc_errors.InitFailed(message_with_advice, traceback=message))
    )


def test_the_first_line_of_an_error_stands_alone():
    lines = list(exit_codes.describe(SpecError("env", "first\nsecond", hint="one\n  two")))
    assert lines == [("error", "env: first"), ("detail", "second"), ("hint", "one two")]
