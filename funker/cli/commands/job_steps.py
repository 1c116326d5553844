"""`funker jobs steps` and `funker jobs answer`."""

from __future__ import annotations

import time
from json import dumps
from typing import Annotated, Any

import typer

from funker.cli import options, output
from funker.cli.commands.jobs import Id, app, ask, whole_id
from funker.cli.output import Format, age, columns_of, milliseconds, render
from funker.rpc import arguments

#: Characters of an answer in the table.
_SHOWN = 60


@app.command()
def steps(
    ctx: typer.Context,
    id: Id,
    way: options.Router = None,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """List a job's workflow steps, and what it is waiting for."""
    form = options.chosen(format, json, default=Format.TABLE)
    found = ask(ctx, way, {"do": "steps", "id": whole_id(ctx, way, id)})
    rows = [_row(step) for step in found] if form is Format.TABLE else found
    columns = {"STEP": "name", **columns_of("state", "failures", "took", "due", "answer")}
    output.data(render(rows, form, columns=columns))


@app.command()
def answer(
    ctx: typer.Context,
    id: Id,
    name: Annotated[str, typer.Argument(metavar="STEP", help="What the job waits for.")],
    value: Annotated[str, typer.Argument(metavar="VALUE", help="JSON, or a text.")] = "null",
    way: options.Router = None,
) -> None:
    """Answer what a job waits for, or a step that may have run. The first answer counts."""
    fields = {"id": whole_id(ctx, way, id), "name": name, "value": arguments.value(value)}
    told = ask(ctx, way, {"do": "answer", **fields})
    if not told["is_new"]:
        output.warn(f"{name} has ended before, so this answer doesn't count")
    elif not told["kind"]:
        output.note(f"The job hasn't come to {name} yet, and gets the answer there.")
    if told["job_state"] in ("dead", "lost"):
        output.note(f"`funker jobs retry {id}` lets the job go on.")


def _row(step: dict[str, Any]) -> dict[str, Any]:
    from datetime import datetime

    begun, ended, until = (
        step[at] and datetime.fromisoformat(step[at]).timestamp()
        for at in ("begun_at", "ended_at", "until")
    )
    said = dumps(step["value"], ensure_ascii=False) if "value" in step else step.get("content_type")
    said = step["failure"].get("message", "").partition("\n")[0] if "failure" in step else said
    return step | {
        "took": milliseconds(1000 * (ended - begun)) if ended else None,
        "due": f"in {age(max(until - time.time(), 0))}" if step["state"] == "waiting" else None,
        "answer": said and said[:_SHOWN],
    }
