"""`funker volume`: shows and changes which node has a volume."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated

import typer

from funker.cli import options, output
from funker.cli.output import Format
from funker.cli.progress_bar import progress_bar
from funker.cli.session import backend_of

app = typer.Typer(
    help="Show and change which node has a volume. Whatever mounts it runs there, or waits.",
    rich_markup_mode=None,
    suggest_commands=False,
    no_args_is_help=True,
)

_Name = Annotated[
    str, typer.Argument(metavar="NAME", help="The volume, as `funker volume ls` lists it.")
]
_Node = Annotated[str, typer.Argument(metavar="NODE", help="A node's host name or ID.")]
_COLUMNS = {
    "NAME": "name",
    "HOME": "homes",
    "USERS": "users",
    "OTHER COPIES": "copies",
    "STATUS": "status",
}


@app.command("ls")
def list_volumes(
    ctx: typer.Context, format: options.Output = None, json: options.Json = False
) -> None:
    """List the volumes, with their homes, users and other copies."""
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    reports = backend_of(ctx).volumes()
    items = [asdict(report) for report in reports]
    if output_format is Format.TABLE:
        for item in items:
            item["copies"] = [f"{node} ({age})" for node, age in item["copy_ages"].items()]
            for column in ("homes", "users", "copies"):
                item[column] = ", ".join(item[column]) or None
    output.data(output.render(items, output_format, columns=_COLUMNS))
    for report in reports:
        if report.problem:
            output.warn(report.problem)


@app.command()
def home(
    ctx: typer.Context,
    name: _Name,
    node: _Node,
    empty: Annotated[
        bool, typer.Option("--empty", help="Use a node without data, and leave the users stopped.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Leave a home that is still in the swarm, or use an older copy."
        ),
    ] = False,
) -> None:
    """Use a node's copy of a volume, as after the loss of a disk.

    Nothing is copied or deleted, so you can switch back to the previous node.
    """
    with output.progress():
        change = backend_of(ctx).set_volume_home(name, node, empty=empty, force=force)
    output.data(f"the home of {name} is {node}\n")
    if change.previous:
        output.note(f"Its data on {' and '.join(change.previous)} stays there, unused")
    if change.start_commands:
        commands = " && ".join(change.start_commands)
        output.note(f"Its users are stopped. Restore any files, and then run `{commands}`")


@app.command()
def move(
    ctx: typer.Context,
    name: _Name,
    node: _Node,
    replace: Annotated[
        bool, typer.Option("--replace", help="Delete the files of the node's own copy first.")
    ] = False,
    yes: options.Yes = False,
) -> None:
    """Move a volume and its users to another node.

    Their other volumes move, too. The users are stopped until the copy is verified. The original is
    never deleted, and it stays the home if the move fails or is interrupted.
    """
    if replace:
        output.confirm(f"Delete what {node} has of {name} and its users' other volumes", yes=yes)
    with progress_bar() as on_progress:
        moved = backend_of(ctx).move_volume(name, node, replace=replace, on_progress=on_progress)
    output.data("".join(f"moved {volume} to {node}\n" for volume in moved))
    if moved:
        output.note(f"The old node keeps its copy until `docker volume rm {' '.join(moved)}` there")
    else:
        output.note(f"{name} is on {node} already")
