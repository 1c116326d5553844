"""The commands of `funker` and its global options, and the parser that is built from them."""

from __future__ import annotations

import functools
import importlib
from collections.abc import Callable
from typing import Annotated, Any

import typer

from funker import __version__
from funker.cli import output
from funker.cli.environment_guard import require_unambiguous
from funker.cli.function_options import expand_options
from funker.cli.help.examples import EXAMPLES
from funker.cli.help.formatting import Command, Group, RootGroup
from funker.cli.session import BackendName, Session

#: The commands by heading, in the order of `funker help`. `funker --help` describes only the first
#: group. Each is a `MODULE:NAME` in `funker.cli.commands`, and is imported only when it is needed.
COMMAND_GROUPS = {
    "Common": {
        "new": "new:new",
        "dev": "dev:dev",
        "up": "up:up",
        "deploy": "deploy:deploy",
        "call": "call:call",
        "logs": "logs:logs",
        "ls": "functions:list_functions",
        "open": "open_dashboard:open_page",
        "rm": "functions:remove",
        "down": "up:down",
    },
    "Projects and images": {
        "init": "project:init",
        "config": "project:config",
        "run": "run:run",
        "build": "build:build",
        "push": "build:push",
    },
    "Versions and scaling": {
        "update": "update:update",
        "versions": "rollback:versions",
        "diff": "rollback:diff",
        "rollback": "rollback:rollback",
        "rebuild": "rebuild:rebuild",
        "scale": "scaling.scale:scale",
        "wake": "scaling.wake:wake",
        "sleep": "scaling.sleep:sleep",
        "restart": "scaling.scale:restart",
    },
    "Jobs and events": {
        "submit": "jobs.group:submit",
        "map": "jobs.map:map_inputs",
        "publish": "jobs.group:publish",
        "jobs": "jobs.steps:app",
    },
    "Troubleshooting": {
        "inspect": "functions:inspect",
        "top": "scaling.top:top",
        "exec": "exec_command:execute",
        "calls": "calls:calls",
        "replay": "replay:replay",
        "nodes": "placement.nodes:nodes",
    },
    "Secrets and access": {
        "secret": "secret:app",
        "keys": "keys:app",
        "invite": "invite:invite",
        "mcp": "mcp:mcp",
    },
    "Backups and migration": {
        "volume": "placement.volume:app",
        "backup": "backup:backup",
        "restore": "backup:restore",
        "adopt": "adopt:adopt",
        "import": "import_stack:import_stack",
    },
}
COMMANDS = {name: target for group in COMMAND_GROUPS.values() for name, target in group.items()}
_HEADINGS = {name: heading for heading, group in COMMAND_GROUPS.items() for name in group}

#: The commands that work with a controller of another release. Any other command needs its own
#: release there. Those that only read or call come first, then those that an upgrade needs.
FOR_ANY_RELEASE = frozenset(
    {"new", "init", "config", "build", "push", "adopt", "import"}
    | {"ls", "inspect", "logs", "calls", "top", "nodes", "versions", "diff"}
    | {"jobs ls", "jobs inspect", "jobs result", "jobs steps"}
    | {"secret ls", "keys ls", "keys shared", "volume ls"}
    | {"call", "submit", "publish"}
    | {"up", "down", "backup", "restore", "rebuild", "keys init"}
)

#: Options that are accepted before or after the command name, and whether each takes a value.
GLOBAL_OPTIONS = {"--backend": True, "--context": True, "--debug": False}


class _Command(Command):
    def invoke(self, ctx: Any) -> Any:
        session: Session = ctx.obj
        command = ctx.command_path.partition(" ")[2]
        session.needs_same_release = command not in FOR_ANY_RELEASE
        require_unambiguous(ctx, command)
        return super().invoke(ctx)


def _print_version(is_requested: bool) -> None:
    if is_requested:
        from funker.images.runtime import program_version
        from funker.packaged import source_commit

        output.data(f"funker {__version__}\n")
        # On stderr, so that scripts get only the version on stdout.
        output.note(f"commit {source_commit.find() or 'unknown'}, code {program_version()}")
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
    debug: Annotated[  # noqa: ARG001  # `main.run` checks it, so that it covers parse errors too
        bool, typer.Option("--debug", envvar="FUNKER_DEBUG", help="Show tracebacks for errors.")
    ] = False,
    version: Annotated[  # noqa: ARG001  # handled by its callback
        bool,
        typer.Option(
            "--version",
            callback=_print_version,
            is_eager=True,
            help="Show the version and the commit, and exit.",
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
        cls=RootGroup,
        rich_markup_mode=None,  # importing rich takes longer than everything else
        pretty_exceptions_enable=False,
        suggest_commands=False,  # `help.suggestions` suggests commands and options
        context_settings={"help_option_names": ["-h", "--help"]},
    )
    app.callback()(_global_options)
    for command_name in [name] if name in COMMANDS else COMMANDS:
        command = _import_command(command_name)
        register = functools.partial(
            app.command, command_name, cls=_Command, rich_help_panel=_HEADINGS[command_name]
        )
        if only_summaries:
            summary = command.info.help if isinstance(command, typer.Typer) else command.__doc__
            register(help=summary)(lambda: None)
        elif isinstance(command, typer.Typer):
            for subcommand in command.registered_commands:
                subcommand.cls = _Command
            app.add_typer(
                command, name=command_name, cls=Group, rich_help_panel=_HEADINGS[command_name]
            )
        else:
            register(epilog=EXAMPLES.get(command_name))(expand_options(command))
    return app


def _import_command(name: str) -> Callable[..., None] | typer.Typer:
    module, _, attribute = COMMANDS[name].partition(":")
    imported = importlib.import_module(f"funker.cli.commands.{module}")
    command: Callable[..., None] | typer.Typer = getattr(imported, attribute)
    return command


def root_command(
    name: str = "", *, only_summaries: bool = False, has_complete_help: bool = False
) -> Any:
    """Return the command tree of `parser`. Typer has no public name for its class."""
    root: Any = typer.main.get_command(parser(name, only_summaries=only_summaries))
    root.has_complete_help = has_complete_help
    # Typer moves commands with subcommands to the end.
    root.commands = {each: root.commands[each] for each in COMMANDS if each in root.commands}
    return root
