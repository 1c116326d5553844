"""`--help` for commands with many options: the options in groups, followed by examples."""

from __future__ import annotations

from typing import Any, get_args

from typer.core import TyperCommand, TyperOption

from funker.backends import controller_settings
from funker.spec import settings_table

#: The group of options that don't set `rich_help_panel`.
GENERAL = "General"
#: All option groups, in the order in which `--help` lists them.
GROUPS: tuple[str, ...] = (
    *get_args(settings_table.Group),
    *get_args(controller_settings.Group),
    GENERAL,
)
#: Width of the column of option names, so that all groups line up.
_NAME_WIDTH = 24

#: Usage examples by command name. Commands listed here also get grouped options.
EXAMPLES = {
    "run": """\
# Make one call and exit
funker run ./hello --call '{"name": "Ada"}'
# Keep serving calls, each in a fresh process
funker run ./hello -r --isolation process
# Serve with environment variables from a file
funker run ./hello -r --env-file .env""",
    "dev": """\
# Reload one function when its source changes
funker dev ./hello
# Run all functions in funker.yaml
funker dev
# Run them with the settings of an environment
funker dev --environment staging""",
    "deploy": """\
# Deploy a function from a directory
funker deploy ./hello
# Deploy a public web app from an image, with scale to zero
funker deploy --image traefik/whoami web --port 80 --public --min 0
# Deploy the functions in funker.yaml to an environment
funker deploy --environment staging""",
    "up": """\
# Run the controller on this machine, without Docker
funker up --backend local
# Serve functions over HTTP on a swarm
funker up --backend swarm --http 8080
# Enable HTTPS, and give the dashboard a host name
funker up --https --dashboard-host funker.example.com""",
}


class GroupedCommand(TyperCommand):
    """A command whose help groups the options. Typer's own grouping needs rich, a slow import.

    The methods' parameters are untyped because typer has no public names for their classes.
    """

    def format_options(self, ctx: Any, formatter: Any) -> None:
        arguments: list[tuple[str, str]] = []
        groups: dict[str, list[tuple[str, str]]] = {group: [] for group in GROUPS}
        for parameter in self.get_params(ctx):
            if (row := parameter.get_help_record(ctx)) is None:
                continue
            if isinstance(parameter, TyperOption):
                groups[parameter.rich_help_panel or GENERAL].append(row)
            else:
                arguments.append(row)
        if arguments:
            with formatter.section("Arguments"):
                formatter.write_dl(arguments)
        # One section without blank lines, as in other commands, because scripts parse it.
        with formatter.section("Options"):
            for group, rows in groups.items():
                if rows:
                    formatter.write(f" {group} ".ljust(formatter.width, "-") + "\n")
                    padded = [(name.ljust(_NAME_WIDTH), text) for name, text in rows]
                    formatter.write_dl(padded, col_max=_NAME_WIDTH)

    def format_epilog(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002
        """Write the examples without wrapping, so that they can be copied."""
        with formatter.section("Examples"):
            for line in (self.epilog or "").splitlines():
                formatter.write(f"  {line}\n")
