"""Options shared by several commands. See `function_options` for function settings."""

from __future__ import annotations

import contextlib
import math
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import typer

from funker.cli.environment_guard import note_functions
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format
from funker.cli.session import Session
from funker.protocol.errors import FunkerError
from funker.spec.settings_table import SETTINGS


def complete_functions(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete function names for the shell."""
    return _complete(ctx, incomplete, with_adopted=False)


def complete_services(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete the names of functions and adopted services for the shell."""
    return _complete(ctx, incomplete, with_adopted=True)


def _complete(ctx: typer.Context, incomplete: str, *, with_adopted: bool) -> list[str]:
    try:
        with contextlib.closing(Session.of(ctx)) as session:
            backend = session.backend()
            functions = [*backend.functions(), *(backend.adopted() if with_adopted else ())]
    except FunkerError:  # completion can't show errors
        return []
    return sorted(function.name for function in functions if function.name.startswith(incomplete))


#: The default metavar of an option, by the `unit` of its setting.
_METAVARS = {"count": "N", "duration": "DURATION", "size": "BYTES"}


def setting_option(name: str, help: str = "") -> Any:
    """Return the typer option for a function setting. `help` overrides its help text."""
    setting = SETTINGS[name]
    flag = f"{setting.flag}/--no-{setting.flag[2:]}" if setting.unit == "switch" else setting.flag
    return typer.Option(
        *filter(None, (setting.short, flag)),
        envvar=setting.envvar,
        metavar=setting.metavar or _METAVARS.get(setting.unit),
        min=setting.minimum,
        help=help or setting.help,
        rich_help_panel=setting.group,
    )


def function_argument(help: str, *, metavar: str = "NAME", with_adopted: bool = False) -> Any:
    """Return the typer argument for the names of deployed functions."""
    return typer.Argument(
        metavar=metavar,
        help=help,
        autocompletion=complete_services if with_adopted else complete_functions,
        callback=note_functions,
    )


Function = Annotated[str, function_argument("The function.")]
Functions = Annotated[list[str], function_argument("The functions.")]
MaybeFunction = Annotated[str | None, function_argument("The function. Default: all.")]
MaybeFunctions = Annotated[list[str] | None, function_argument("The functions.")]
Service = Annotated[str, function_argument("The function or adopted service.", with_adopted=True)]
Services = Annotated[
    list[str], function_argument("The functions or adopted services.", with_adopted=True)
]
MaybeService = Annotated[
    str | None,
    function_argument("The function or adopted service. Default: all.", with_adopted=True),
]
Arguments = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="X=VALUE",
        help="Named arguments. A value is parsed as JSON if possible, otherwise sent as a "
        "string. X=@FILE reads a file, or uploads it for a "
        "parameter that is a funker.File. Repeat it for a list of files.",
    ),
]
Data = Annotated[
    str | None,
    typer.Option(
        "-d", "--data", metavar="DATA|@FILE|-", help="The request body: text, a file, or stdin."
    ),
]
SaveTo = Annotated[
    Path | None,
    typer.Option(
        metavar="DIRECTORY",
        help="Save each file of a result into this directory, and print its path in its place.",
    ),
]
ContentType = Annotated[
    str | None,
    typer.Option(
        "-H",
        "--content-type",
        metavar="TYPE",
        help="The body's content type. Default: guessed from the body.",
    ),
]
Router = Annotated[
    str | None,
    typer.Option(
        "--router",
        envvar="FUNKER_ROUTER",
        metavar="HOST:PORT",
        help="Connect directly to this router, without Docker. Uses the key in FUNKER_KEY_FILE.",
    ),
]
Timeout = Annotated[
    str | None,
    typer.Option(
        envvar="FUNKER_TIMEOUT",
        metavar="DURATION",
        help="Execution timeout of the call, such as 5 or 1m30s.",
    ),
]
Environment = Annotated[list[str] | None, setting_option("env")]
Base = Annotated[str | None, setting_option("base")]
Port = Annotated[int | None, setting_option("port")]
Handler = Annotated[str | None, setting_option("handler")]
Runtime = Annotated[str | None, setting_option("runtime")]
Command = Annotated[str | None, setting_option("command")]
Update = Annotated[
    bool,
    typer.Option(
        "-u",
        "--update",
        help="If SRC is a git URL, fetch its latest commit.",
        rich_help_panel="Source and build",
    ),
]
Yes = Annotated[bool, typer.Option("-y", "--yes", help="Don't ask for confirmation.")]
UrlCheck = Annotated[
    bool,
    typer.Option(
        "--url-check/--no-url-check",
        help="Request a web app's URL from a new replica, and keep the old ones if it is broken. "
        "This is the default, unless the app's last deploy has skipped the check.",
        show_default=False,
    ),
]
DryRun = Annotated[
    bool,
    typer.Option(
        "--dry-run",
        help="Show what would change, and exit with status 3 if anything would. Still builds "
        "images.",
        rich_help_panel="Rollout",
    ),
]
Check = Annotated[
    list[str] | None,
    typer.Option(
        metavar="CALL",
        help="Smoke test: a call that a new version must pass before it gets traffic, such "
        "as 'x=1 y=2 => 3'.",
        rich_help_panel="Rollout",
    ),
]
Canary = Annotated[
    str | None,
    typer.Option(
        metavar="SHARE",
        help="Canary deploy: send this fraction of calls to the new version, such as 10%. It "
        "is promoted if it does well, and removed if its share of errors or of 4xx responses "
        "is higher than the current version's.",
        rich_help_panel="Rollout",
    ),
]
DeployKey = Annotated[
    str | None,
    typer.Option(
        "--key",
        metavar="FILE",
        help="Deploy with this key instead of access to the Docker engine. The key needs "
        "`funker.fleet:deploy`, or `:preview` to deploy a preview. A build requires --registry.",
        rich_help_panel="Network and security",
    ),
]
Unset = Annotated[
    list[str] | None,
    typer.Option(
        metavar="OPTION[=NAME]",
        help="Remove an option that the function has, such as timeout, env=NAME or mount=/data.",
        rich_help_panel="Rollout",
    ),
]
Message = Annotated[
    str | None,
    typer.Option(
        "-m",
        "--message",
        metavar="TEXT",
        help="A note on this deploy, shown next to the git commit in `funker versions`.",
        rich_help_panel="Rollout",
    ),
]
ProjectFile = Annotated[
    Path | None,
    typer.Option(
        "-f",
        "--file",
        envvar="FUNKER_FILE",
        metavar="FILE",
        help="The project file. Default: funker.yaml in this or a parent directory.",
        rich_help_panel="Project",
    ),
]
ProjectEnvironment = Annotated[
    str | None,
    typer.Option(
        "--environment",
        envvar="FUNKER_ENVIRONMENT",
        metavar="NAME",
        help="An environment from the project file, or `preview/BRANCH`.",
        rich_help_panel="Project",
    ),
]


def _table_option(help: str) -> Any:
    """Return `-o` for commands that print a table by default."""
    return typer.Option("-o", "--output", envvar="FUNKER_OUTPUT", metavar="FORMAT", help=help)


Output = Annotated[Format | None, _table_option("Output format: table, json, yaml or name.")]
#: `-o` for commands whose full table is too wide for a terminal.
WideOutput = Annotated[
    Format | None,
    _table_option("Output format: table, wide (a table with URLs), json, yaml or name."),
]
#: `-o` for commands that print a bare name or text. It ignores FUNKER_OUTPUT, because scripts parse
#: the output.
BareOutput = Annotated[
    Format | None,
    typer.Option("-o", "--output", metavar="FORMAT", help="Output format: json, yaml or name."),
]
ShowSecrets = Annotated[
    bool,
    typer.Option(
        "--show-secrets",
        help="Print the values that came from .env, an env file or the shell, instead of masks.",
    ),
]
Json = Annotated[bool, typer.Option("--json", help="Short for -o json.")]


def resolve_format(
    format: Format | None, json: bool, *, default: Format, has_wide: bool = False
) -> Format:
    """Return the requested output format. Raises `UsageError` if `--json` conflicts with `-o`."""
    if not json:
        return Format.TABLE if format is Format.WIDE and not has_wide else format or default
    if format not in (None, Format.JSON):
        raise UsageError(f"--json and -o {format} exclude each other")
    return Format.JSON


def without_none(**flags: Any) -> dict[str, Any]:
    """Return the flags that aren't None."""
    return {name: value for name, value in flags.items() if value is not None}


def parse_since(text: str, *, now: float) -> float:
    """Parse `--since` into a Unix time: a duration before `now`, a Unix time, or a date and time.

    As in Docker, a date without a time zone is local time.
    """
    from funker.spec.parse.values import SpecError, parse_duration

    if text.replace(".", "", 1).isdecimal() and math.isfinite(float(text)):
        return float(text)
    try:
        return now - parse_duration(text, field="since")
    except SpecError:
        pass
    try:
        return datetime.fromisoformat(text).astimezone(UTC).timestamp()
    except ValueError, OverflowError:
        raise UsageError(
            f"--since: {text!r} isn't a time",
            hint="Write how long ago (`10m`, `1h30m`), or a time (`2026-01-31T12:00:00`).",
        ) from None
