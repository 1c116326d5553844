"""`funker adopt`: says which existing services can sleep, and with which labels."""

from __future__ import annotations

import os
import shutil
import sys
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format
from funker.cli.session import backend_of

if TYPE_CHECKING:
    from funker.adoption.inventory import Inventory

#: The width of the table in characters, unless a terminal is narrower.
_MAX_WIDTH = 110
_MAX_LISTED_VARIABLES = 8


def adopt(
    ctx: typer.Context,
    sources: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="STACK | FILE",
            help="A deployed stack, or stack files, which are merged as by `docker stack deploy`. "
            "`-` reads a file from stdin. Default: all services of the swarm.",
        ),
    ] = None,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Show which existing services can sleep, and the labels to add. Changes nothing."""
    from funker.adoption.advice import advise
    from funker.adoption.stack_file import UNKNOWN_STACK
    from funker.cli.views.adoption_advice import AdviceView
    from funker.project.stack_files import read_stack_files

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    stack = sources[0] if sources and len(sources) == 1 and _is_stack_name(sources[0]) else None
    is_file = bool(sources) and stack is None
    if sources and is_file:
        inventory, unset_variables, warnings = read_stack_files(sources, os.environ)
        stack = UNKNOWN_STACK
        for warning in (*warnings, *_unset_warnings(unset_variables)):
            output.warn(warning)
    else:
        inventory = backend_of(ctx).inventory()
        if stack is not None:
            _require_stack(stack, inventory)
        services = advise(inventory, stack=stack).services
        if apps := [each.item.name for each in services if each.can_sleep and each.kind == "web"]:
            inventory = backend_of(ctx).inventory(inspected=apps)
    view = AdviceView(advise(inventory, stack=stack), inventory, stack=stack, is_file=is_file)
    if output_format is Format.NAME:
        output.data("".join(f"{name}\n" for name in view.names()))
    elif output_format is not Format.TABLE:
        output.data(output.as_data(view.as_data(), output_format))
    elif view.names():
        columns = shutil.get_terminal_size().columns if sys.stdout.isatty() else _MAX_WIDTH
        output.data(view.as_text(width=min(columns, _MAX_WIDTH)))
    else:
        output.note("there are no services besides Funker's own")


def _is_stack_name(text: str) -> bool:
    # A stack often has a directory of the same name.
    is_file = os.path.exists(text) and not os.path.isdir(text)  # noqa: PTH110, PTH112  # no errors
    looks_like_file = text == "-" or "/" in text or text.lower().endswith((".yml", ".yaml"))
    return not (is_file or looks_like_file)


def _require_stack(name: str, inventory: Inventory) -> None:
    if name and any(item.description.stack == name for item in inventory.items):
        return
    stacks = {item.description.stack for item in inventory.items if item.is_adoptable}
    names = ", ".join(sorted(filter(None, stacks)))
    raise UsageError(
        f"there is no stack or file named {name}",
        hint=f"The swarm's stacks are: {names}." if names else "Give the path of a stack file.",
    )


def _unset_warnings(names: list[str]) -> list[str]:
    if not names:
        return []
    listed = ", ".join(names[:_MAX_LISTED_VARIABLES])
    if omitted := names[_MAX_LISTED_VARIABLES:]:
        listed += f" and {len(omitted)} more"
    return [f"unset variables, whose values may change this advice: {listed}"]
