"""The entry point of `funker`: runs one command line, and returns its exit code.

Only `run` converts uncaught exceptions into error messages and exit codes.
"""

from __future__ import annotations

import contextlib
import gc
import itertools
import os
import signal
import sys
from collections.abc import Sequence
from types import FrameType
from typing import NoReturn

import typer

from funker.cli import exit_codes, output
from funker.cli.command_tree import COMMANDS, GLOBAL_OPTIONS, root_command
from funker.cli.given_values import (
    Given,
    as_usage_error,
    given_values,
    overridden_values,
    with_flag,
)
from funker.protocol.errors import FunkerError
from funker.util.interrupt_guard import active_warnings

#: Net allocations between garbage collections. Imports create many objects and no garbage.
_GC_THRESHOLD = 300_000


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """Run the command line and exit. Tracebacks are shown only with `--debug`."""
    argv = hoist_global_options(sys.argv[1:] if arguments is None else arguments)
    _interrupt_on_signals()
    gc.set_threshold(_GC_THRESHOLD)
    code = run(argv)
    with contextlib.suppress(BrokenPipeError):
        sys.stdout.flush()
    gc.freeze()  # the collections at exit would visit every imported module's objects
    sys.exit(code)


def run(argv: Sequence[str]) -> int:
    """Run one command, print any error, and return the exit code."""
    debug = "--debug" in argv or os.environ.get("FUNKER_DEBUG", "") not in ("", "0", "false")
    is_help_command = _command_name(argv) == "help"
    argv = _expand_help(argv)
    name = _command_name(argv)
    given: list[Given] = []
    output.hide(())
    output.set_sources(())
    try:
        is_about_funker = len(argv) == 1 and argv[0] in ("-h", "--help", "--version")
        command = root_command(
            name, only_summaries=is_about_funker, has_complete_help=is_help_command
        )
        given += given_values(command, argv)
        for warning in overridden_values(given):
            output.warn(warning)
        result = command(list(argv) or ["--help"], prog_name="funker", standalone_mode=False)
    except KeyboardInterrupt, typer.Abort:
        return exit_codes.INTERRUPTED
    except output.ReaderGone:  # as in `funker logs -f | head -1`
        return exit_codes.OK
    except SystemExit as error:
        # Typer converts a BrokenPipeError into SystemExit.
        if not isinstance(cause := error.__context__, BrokenPipeError):
            raise
        if {"-h", "--help"} & {*argv} or not argv:  # typer prints help itself
            output.discard(sys.stdout)
            return exit_codes.OK
        return _report_bug(cause, debug=debug)
    except typer.TyperException as error:
        if type(error).__name__ == "NoArgsIsHelpError":  # typer has no public name for it
            output.data(f"{error.format_message()}\n")
            return exit_codes.OK
        from funker.cli.help.usage_errors import from_parser

        message = from_parser(error, argv, global_options=GLOBAL_OPTIONS)
        return _report_error(message, error, debug=debug, code=error.exit_code)
    except FunkerError as error:
        reported = with_flag(error, given)
        if error.exit_code == exit_codes.USAGE and name in COMMANDS:
            from funker.cli.help.usage_errors import misused_option

            reported = misused_option(given, command.commands[name]) or reported
        return _report_error(reported, error, debug=debug, code=error.exit_code)
    except Exception as error:  # noqa: BLE001  # last resort: report a bug in one line too
        if usage_error := as_usage_error(error, given):
            return _report_error(usage_error, error, debug=debug, code=exit_codes.USAGE)
        return _report_bug(error, debug=debug)
    return result if isinstance(result, int) else exit_codes.OK


def hoist_global_options(argv: Sequence[str]) -> list[str]:
    """Move the global options to the start of the arguments, where typer expects them."""
    global_args: list[str] = []
    other_args: list[str] = []
    remaining = iter(argv)
    for arg in remaining:
        option, equals, _ = arg.partition("=")
        takes_value = GLOBAL_OPTIONS.get(option)
        if arg == "--":
            other_args += [arg, *remaining]
        elif takes_value is None or (equals and not takes_value):
            other_args.append(arg)
        else:
            global_args.append(arg)
            if takes_value and not equals:
                if (value := next(remaining, None)) is None:
                    return global_args  # the parser reports the missing value
                global_args.append(value)
    return global_args + other_args


def _expand_help(argv: Sequence[str]) -> Sequence[str]:
    """Rewrite `help COMMAND` and `--help COMMAND` as `COMMAND --help`."""
    start = 0
    while start < len(argv) and argv[start].partition("=")[0] in GLOBAL_OPTIONS:
        start += 2 if GLOBAL_OPTIONS.get(argv[start]) else 1
    first, *rest = argv[start:] or [""]
    # Options are dropped: one could take `--help` as its value, and the command would run.
    words = list(itertools.takewhile(lambda word: not word.startswith("-"), rest))
    if first == "help":
        return [*argv[:start], *(word for word in words if word != "help"), "--help"]
    if first in ("-h", "--help") and words and words[0] in COMMANDS:
        return [*argv[:start], *words, first]
    return argv


def _command_name(argv: Sequence[str]) -> str:
    """Return the first argument that is neither an option nor the value of a global option."""
    remaining = iter(argv)
    for arg in remaining:
        if GLOBAL_OPTIONS.get(arg):
            next(remaining, None)
        elif not arg.startswith("-"):
            return arg
    return ""


def _report_bug(error: Exception, *, debug: bool) -> int:
    bug = FunkerError(
        f"unexpected {type(error).__name__}: {error}", hint="`--debug` shows the traceback."
    )
    return _report_error(bug, error, debug=debug, code=exit_codes.INFRASTRUCTURE_ERROR)


def _report_error(error: FunkerError, cause: Exception, *, debug: bool, code: int) -> int:
    if debug:
        import traceback

        traceback.print_exception(cause)
    output.fail(error)
    return code


def _interrupt_on_signals() -> None:
    """Treat SIGTERM and SIGHUP like a first Ctrl-C.

    Only a second Ctrl-C interrupts the cleanup, because a logout may send both SIGTERM and SIGHUP.
    During an `interrupt_guard`, the first signal only prints a warning.
    """
    is_shutting_down = has_warned = False

    def warn(warnings: list[str]) -> None:
        text = "".join(f"warning: {warning}\n" for warning in warnings)
        with contextlib.suppress(OSError):  # `sys.stderr` isn't reentrant
            os.write(2, f"\n{text}Continuing. Press Ctrl-C again to quit.\n".encode())

    def interrupt(signum: int, _: FrameType | None) -> None:
        nonlocal is_shutting_down, has_warned
        if not has_warned and (warnings := active_warnings()):
            has_warned = True
            warn(warnings)
        elif signum == signal.SIGINT or not is_shutting_down:
            is_shutting_down = True
            raise KeyboardInterrupt

    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # Leave ignored signals ignored: SIGHUP under `nohup`, and SIGINT after a script's `&`.
        if signum == signal.SIGTERM or signal.getsignal(signum) is not signal.SIG_IGN:
            signal.signal(signum, interrupt)


if __name__ == "__main__":
    main()
