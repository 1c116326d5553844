"""The layout of help pages: `--help` fits on one screen, and `funker help` shows everything.

Typer's own grouping needs rich, a slow import. Contexts, formatters and parameters are untyped
because typer has no public names for their classes.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping, Sequence
from typing import Any, get_args

from typer.core import TyperCommand, TyperGroup, TyperOption

from funker.backends import controller_settings
from funker.cli.help.common_options import COMMON_OPTIONS
from funker.spec import settings_table

#: Maximum number of lines of `--help`, at 80 columns.
SCREEN_LINES = 30
#: The group of options that don't set `rich_help_panel`.
GENERAL = "General"
#: All option groups, in the order in which the complete help lists them.
GROUPS: tuple[str, ...] = (
    *get_args(settings_table.Group),
    *get_args(controller_settings.Group),
    GENERAL,
)
#: Width of the column of option names, so that all groups line up.
_NAME_WIDTH = 24

#: A name and its description.
Row = tuple[str, str]


class Command(TyperCommand):
    """A command without subcommands. One with examples also has its options in groups."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Omit the braces that typer puts around required arguments, as Docker does."""
        pieces = super().collect_usage_pieces(ctx)
        return [re.sub(r"[{}]|\[(?=\[)|(?<=\])\]", "", piece) for piece in pieces]

    def get_help(self, ctx: Any) -> str:
        complete = super().get_help(ctx)
        if ctx.find_root().command.has_complete_help or len(complete.splitlines()) <= SCREEN_LINES:
            return complete
        return self._short_help(ctx)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        _write_section(formatter, "Arguments", self._argument_rows())
        groups: dict[str, list[Row]] = {group: [] for group in GROUPS}
        for option in self.get_params(ctx):
            if isinstance(option, TyperOption) and (row := option.get_help_record(ctx)):
                group = option.rich_help_panel if self.epilog else None
                groups[group or GENERAL].append(_fitted(row, formatter.width))
        if self.epilog:
            _write_groups(formatter, "Options", groups, name_width=_NAME_WIDTH)
        else:
            _write_section(formatter, "Options", groups[GENERAL])

    def format_epilog(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002
        """Write the examples without wrapping, so that they can be copied."""
        if self.epilog:
            with formatter.section("Examples"):
                for line in self.epilog.splitlines():
                    formatter.write(f"  {line}\n")

    def _argument_rows(self) -> list[Row]:
        parameters: list[Any] = self.params
        return [
            (argument.metavar, argument.help or "")
            for argument in parameters
            if not isinstance(argument, TyperOption) and not argument.hidden
        ]

    def _short_help(self, ctx: Any) -> str:
        """Return the arguments and the common options, each with its first sentence."""
        options = [
            each for each in self.params if isinstance(each, TyperOption) and not each.hidden
        ]
        global_options = ctx.find_root().command.params
        by_flag = {flag: option for option in (*global_options, *options) for flag in option.opts}
        path = ctx.command_path.partition(" ")[2]
        common = [by_flag[flag] for flag in COMMON_OPTIONS.get(path, ())] or options
        formatter = ctx.make_formatter()
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(inspect.cleandoc(self.help or "").partition("\n\n")[0])
        arguments = [(name, _first_sentence(text)) for name, text in self._argument_rows()]
        _write_section(formatter, "Arguments", arguments)
        _write_section(formatter, "Common options", [_short_row(option) for option in common])
        formatter.write_paragraph()
        formatter.write_text(f"`funker help {path}` describes all {len(options)} options.")
        return str(formatter.getvalue().rstrip("\n"))


class Group(TyperGroup):
    """A command with subcommands, which are listed before its options."""

    def format_options(self, ctx: Any, formatter: Any) -> None:
        self.format_commands(ctx, formatter)
        rows = [row for option in self.get_params(ctx) if (row := option.get_help_record(ctx))]
        _write_section(formatter, "Options", rows)


class RootGroup(Group):
    """`funker` itself. The `rich_help_panel` of each command is the heading of its group."""

    #: Whether this command and those below it show their complete help, as for `funker help`.
    has_complete_help = False

    def format_options(self, ctx: Any, formatter: Any) -> None:
        if self.has_complete_help:
            super().format_options(ctx, formatter)
            return
        (first_heading, first_rows), *others = self._groups().items()
        _write_section(formatter, f"{first_heading} commands", first_rows)
        names = [(heading, ", ".join(name for name, _ in rows)) for heading, rows in others]
        _write_section(formatter, "Other commands", names)

    def format_commands(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002
        name_width = max(map(len, self.commands))
        _write_groups(formatter, "Commands", self._groups(), name_width=name_width)

    def format_epilog(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002
        formatter.write_paragraph()
        formatter.write_text("Start with: funker new hello")
        formatter.write_text(
            "`funker COMMAND --help` shows common options, and `funker help COMMAND` all."
        )
        if not self.has_complete_help:
            formatter.write_text(
                f"`funker help` describes all {len(self.commands)} commands and the global options."
            )

    def _groups(self) -> dict[str, list[Row]]:
        groups: dict[str, list[Row]] = {}
        commands: Mapping[str, Any] = self.commands
        for name, command in commands.items():
            row = (name, _first_sentence(command.help))
            groups.setdefault(command.rich_help_panel, []).append(row)
        return groups


def _first_sentence(text: str) -> str:
    return re.split(r"(?<=\w\.|[)`']\.) ", " ".join(text.split()), maxsplit=1)[0]


def _fitted(row: Row, width: int) -> Row:
    """Move an option's choices into its description if they are wider than the screen."""
    name, text = row
    match = re.fullmatch(r"(.*--([\w-]+)) <(.+)>", name)
    if not match or len(name) <= width:
        return row
    flags, word, choices = match.groups()
    return f"{flags} {word.upper()}", f"{text} One of: {choices.replace('|', ', ')}."


def _short_row(option: TyperOption) -> Row:
    """Return an option without its negation and its choices, and with only its first sentence."""
    name = ", ".join(sorted(option.opts, key=lambda flag: flag.startswith("--")))
    if not option.is_flag:
        name += f" {option.metavar or str(option.name).upper()}"
    return name, _first_sentence(option.help or "")


def _write_section(formatter: Any, title: str, rows: Sequence[Row]) -> None:
    if rows:
        with formatter.section(title):
            formatter.write_dl(rows)


def _write_groups(
    formatter: Any, title: str, groups: Mapping[str, Sequence[Row]], *, name_width: int
) -> None:
    # One section without blank lines, as in other commands, because scripts parse it.
    with formatter.section(title):
        for heading, rows in groups.items():
            if rows:
                formatter.write(f" {heading} ".ljust(formatter.width, "-") + "\n")
                padded = [(name.ljust(name_width), text) for name, text in rows]
                formatter.write_dl(padded, col_max=name_width)
