"""The entry point of `funker`: global options, command dispatch and exit codes.

Only `run` converts uncaught exceptions into error messages and exit codes.
"""

from __future__ import annotations

import contextlib
import difflib
import gc
import importlib
import os
import signal
import sys
from collections.abc import Callable, Sequence
from types import FrameType
from typing import Annotated, Any, NoReturn

import typer

from funker import __version__
from funker.cli import exit_codes, output
from funker.cli.exit_codes import UsageError
from funker.cli.function_options import expand_options
from funker.cli.given_values import (
    Given,
    as_usage_error,
    given_values,
    overridden_values,
    with_flag,
)
from funker.cli.grouped_help import EXAMPLES, GroupedCommand
from funker.cli.session import BackendName, Session
from funker.protocol.errors import FunkerError
from funker.util.interrupt_guard import active_warnings

#: Commands and command groups, in the order in which `funker --help` lists them. Each is a
#: `MODULE:NAME` in `funker.cli.commands`, and is imported only when it is needed.
COMMANDS = {
    "new": "new:new",
    "run": "run:run",
    "dev": "dev:dev",
    "build": "build:build",
    "push": "build:push",
    "adopt": "adopt:adopt",
    "import": "import_stack:import_stack",
    "init": "project:init",
    "config": "project:config",
    "deploy": "deploy:deploy",
    "versions": "rollback:versions",
    "diff": "rollback:diff",
    "rollback": "rollback:rollback",
    "rebuild": "rebuild:rebuild",
    "call": "call:call",
    "submit": "jobs.group:submit",
    "publish": "jobs.group:publish",
    "ls": "functions:list_functions",
    "inspect": "functions:inspect",
    "logs": "logs:logs",
    "calls": "calls:calls",
    "replay": "replay:replay",
    "scale": "scale:scale",
    "rm": "functions:remove",
    "nodes": "nodes:nodes",
    "open": "open_dashboard:open_page",
    "invite": "invite:invite",
    "mcp": "mcp:mcp",
    "up": "up:up",
    "down": "up:down",
    "backup": "backup:backup",
    "restore": "backup:restore",
    "secret": "secret:app",
    "jobs": "jobs.steps:app",
    "keys": "keys:app",
}
#: Net allocations between garbage collections. Imports create many objects and no garbage.
_GC_THRESHOLD = 100_000

#: Options that are accepted before or after the command name, and whether each takes a value.
_GLOBAL_OPTIONS = {"--backend": True, "--context": True, "--debug": False}


#: Strips the braces that typer puts around required arguments, to match Docker's usage lines.
_STRIP_BRACES = str.maketrans("", "", "{}")

#: Options of similar tools, and Funker's equivalents, for the hint about an unknown option.
_OPTION_SYNONYMS = {
    "--cors": "--allow-origin",
    "--cron": "--schedule",
    "--entry-point": "--handler",
}


def _print_version(is_requested: bool) -> None:
    if is_requested:
        output.data(f"funker {__version__}\n")
        raise typer.Exit


def _global_options(
    ctx: typer.Context,
    backend: Annotated[  # noqa: ARG001  # `Session.of` reads the value and its source
        BackendName | None,
        typer.Option(
            envvar="FUNKER_BACKEND",
            help="Where functions run. Default: local if this machine has a local controller, "
            "otherwise swarm.",
        ),
    ] = None,
    context: Annotated[  # noqa: ARG001
        str | None,
        typer.Option(
            envvar="FUNKER_CONTEXT",
            metavar="NAME",
            help="The Docker context. Default: DOCKER_HOST, DOCKER_CONTEXT or the current context.",
        ),
    ] = None,
    debug: Annotated[  # noqa: ARG001  # `run` checks it, so that it covers parse errors too
        bool, typer.Option("--debug", envvar="FUNKER_DEBUG", help="Show tracebacks for errors.")
    ] = False,
    version: Annotated[  # noqa: ARG001  # handled by its callback
        bool,
        typer.Option(
            "--version", callback=_print_version, is_eager=True, help="Show the version and exit."
        ),
    ] = False,
) -> None:
    session = Session.of(ctx)
    ctx.obj = session
    ctx.call_on_close(session.close)


def parser(name: str = "", *, only_summaries: bool = False) -> typer.Typer:
    """Build the typer app with only the named command, or with all if the name is unknown.

    Typer takes a few milliseconds per command. Registering all would double the startup time. With
    `only_summaries`, the commands can be listed, but have no options and do nothing.
    """
    app = typer.Typer(
        name="funker",
        help="Run functions and web apps on Docker Swarm, with autoscaling and scale to zero.",
        epilog="Start with: funker new hello",
        rich_markup_mode=None,  # importing rich takes longer than everything else
        pretty_exceptions_enable=False,
        suggest_commands=False,  # `_usage_error` suggests commands and options
        context_settings={"help_option_names": ["-h", "--help"]},
    )
    app.callback()(_global_options)
    for command_name in [name] if name in COMMANDS else COMMANDS:
        command = _import_command(command_name)
        if only_summaries:
            summary = command.info.help if isinstance(command, typer.Typer) else command.__doc__
            app.command(command_name, help=summary)(lambda: None)
        elif isinstance(command, typer.Typer):
            app.add_typer(command, name=command_name)
        elif command_name in EXAMPLES:
            app.command(command_name, cls=GroupedCommand, epilog=EXAMPLES[command_name])(
                expand_options(command)
            )
        else:
            app.command(command_name)(expand_options(command))
    return app


def _import_command(name: str) -> Callable[..., None] | typer.Typer:
    module, _, attribute = COMMANDS[name].partition(":")
    command: Callable[..., None] | typer.Typer
    command = getattr(importlib.import_module(f"funker.cli.commands.{module}"), attribute)
    return command


def root_command(name: str = "", *, only_summaries: bool = False) -> Any:
    """Return the command tree of `parser`. Typer has no public name for its class."""
    return typer.main.get_command(parser(name, only_summaries=only_summaries))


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
    given: list[Given] = []
    try:
        is_about_funker = len(argv) == 1 and argv[0] in ("-h", "--help", "--version")
        command = root_command(_command_name(argv), only_summaries=is_about_funker)
        given += given_values(command, argv)
        for warning in overridden_values(given):
            output.warn(warning)
        result = command(list(argv) or ["--help"], prog_name="funker", standalone_mode=False)
    except (KeyboardInterrupt, typer.Abort):
        return exit_codes.INTERRUPTED
    except (BrokenPipeError, SystemExit) as error:
        # Typer converts a BrokenPipeError into SystemExit.
        if not isinstance(error.__context__ or error, BrokenPipeError):
            raise
        # The reader closed the pipe, as in `funker ls | head -1`.
        output.discard_stdout()
        return exit_codes.OK
    except typer.TyperException as error:
        if type(error).__name__ == "NoArgsIsHelpError":  # typer has no public name for it
            output.data(f"{error.format_message()}\n")
            return exit_codes.OK
        return _report_error(_usage_error(error), error, debug=debug, code=error.exit_code)
    except FunkerError as error:
        return _report_error(with_flag(error, given), error, debug=debug, code=error.exit_code)
    except Exception as error:  # noqa: BLE001  # last resort: report a bug in one line too
        if usage_error := as_usage_error(error, given):
            return _report_error(usage_error, error, debug=debug, code=exit_codes.USAGE)
        bug = FunkerError(
            f"unexpected {type(error).__name__}: {error}", hint="`--debug` shows the traceback."
        )
        return _report_error(bug, error, debug=debug, code=exit_codes.INFRASTRUCTURE_ERROR)
    return result if isinstance(result, int) else exit_codes.OK


def hoist_global_options(argv: Sequence[str]) -> list[str]:
    """Move the global options to the start of the arguments, where typer expects them."""
    global_args: list[str] = []
    other_args: list[str] = []
    remaining = iter(argv)
    for arg in remaining:
        option, equals, _ = arg.partition("=")
        takes_value = _GLOBAL_OPTIONS.get(option)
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


def _command_name(argv: Sequence[str]) -> str:
    """Return the first argument that is neither an option nor the value of a global option."""
    remaining = iter(argv)
    for arg in remaining:
        if _GLOBAL_OPTIONS.get(arg):
            next(remaining, None)
        elif not arg.startswith("-"):
            return arg
    return ""


def _report_error(error: FunkerError, cause: Exception, *, debug: bool, code: int) -> int:
    if debug:
        import traceback

        traceback.print_exception(cause)
    output.fail(error)
    return code


#: Command names from other tools, mapped to ours. Fuzzy matching would suggest the wrong command.
_COMMAND_SYNONYMS = {
    "delete": "rm",
    "remove": "rm",
    "get": "result",
    "ps": "ls",
    "invoke": "call",
    "describe": "inspect",
}


def _usage_error(error: typer.TyperException) -> FunkerError:
    """Convert a typer error into a one-line `UsageError` with a suggestion."""
    message = error.format_message()
    context = getattr(error, "ctx", None)
    if context is None:
        return UsageError(_simplify_message(message))
    command = context.command_path
    hint = f"See `{command} --help`."
    option = getattr(error, "option_name", None)
    is_unknown_command = message.startswith("No such command ")
    if is_unknown_command:
        unknown_name = message.removeprefix("No such command ").rstrip(".").strip("'\"")
        commands = context.command.commands
        suggestions = [name for name in (_COMMAND_SYNONYMS.get(unknown_name),) if name in commands]
        suggestions = suggestions or difflib.get_close_matches(unknown_name, commands, cutoff=0.5)
        message = f"no such command: {unknown_name}"
        hint = f"Did you mean `{command} {suggestions[0]}`?" if suggestions else hint
    elif option and hasattr(error, "possibilities"):
        message = f"{command}: no such option: {option}"
        names = [name for parameter in context.command.params for name in parameter.opts]
        suggestions = [*(error.possibilities or ()), *difflib.get_close_matches(option, names)]
        if _OPTION_SYNONYMS.get(option) in names:
            suggestions = [_OPTION_SYNONYMS[option]]
        parameters = {
            parameter.name: parameter.param_type_name for parameter in context.command.params
        }
        if parameters.get(option.lstrip("-")) == "argument":
            hint = context.get_usage().translate(_STRIP_BRACES)
        elif suggestions:
            hint = f"Did you mean {suggestions[0]}?"
        elif command == "funker call":
            hint = f"To pass it to the function: {option.lstrip('-')}=VALUE"
    else:
        message = f"{command}: {_simplify_message(message)}"
        hint = context.get_usage().translate(_STRIP_BRACES)
    return UsageError(message, hint=" ".join(hint.split()))


def _simplify_message(message: str) -> str:
    """Strip pydantic's additions, the initial capital and the period from a typer message."""
    message = message.replace("Value error, ", "").partition(", unable to parse")[0]
    return message[:1].lower() + message[1:].rstrip(".")


def _interrupt_on_signals() -> None:
    """Treat SIGTERM and SIGHUP like a first Ctrl-C.

    Only a second Ctrl-C interrupts the cleanup, because a logout may send both SIGTERM and SIGHUP.
    During an `interrupt_guard`, the first signal only prints a warning.
    """
    is_shutting_down = has_warned = False

    def interrupt(signum: int, _: FrameType | None) -> None:
        nonlocal is_shutting_down, has_warned
        if not has_warned and (warnings := active_warnings()):
            has_warned = True
            text = "".join(f"warning: {warning}\n" for warning in warnings)
            with contextlib.suppress(OSError):  # `sys.stderr` isn't reentrant
                os.write(2, f"\n{text}Continuing. Press Ctrl-C again to quit.\n".encode())
        elif signum == signal.SIGINT or not is_shutting_down:
            is_shutting_down = True
            raise KeyboardInterrupt

    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # Leave ignored signals ignored: SIGHUP under `nohup`, and SIGINT after a script's `&`.
        if signum == signal.SIGTERM or signal.getsignal(signum) is not signal.SIG_IGN:
            signal.signal(signum, interrupt)


if __name__ == "__main__":
    main()
