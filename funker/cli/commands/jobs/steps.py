"""`funker jobs steps` and `funker jobs signal`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from json import dumps
from typing import Annotated, Any

import typer

from funker.cli import options, output
from funker.cli.commands.jobs.group import Id, app, ask, whole_id
from funker.cli.output import Format, age, columns_of, milliseconds, render
from funker.client import jobs_api
from funker.client.call_encoding import encode_value
from funker.protocol import arguments

#: Maximum number of characters of a step's result in the table.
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
    found = ask(ctx, way, jobs_api.steps(whole_id(ctx, way, id)))
    rows = [_row(step) for step in found] if form is Format.TABLE else found
    columns = {"STEP": "name", **columns_of("state", "failures", "took", "due", "answer")}
    output.data(render(rows, form, columns=columns))


@app.command("answer", help="Alias for `funker jobs signal`.")
@app.command()
def signal(
    ctx: typer.Context,
    id: Id,
    name: Annotated[str, typer.Argument(metavar="STEP", help="The name of the wait or step.")],
    value: Annotated[str, typer.Argument(metavar="VALUE", help="JSON, or else a string.")] = "null",
    way: options.Router = None,
) -> None:
    """Send a signal to a waiting job.

    The job's `wait_for(STEP)` returns VALUE. For a step that may have run, VALUE is recorded as
    its result. Only the first signal for each name counts.
    """
    content_type, body = encode_value(arguments.value(value))
    told = ask(ctx, way, jobs_api.complete_step(whole_id(ctx, way, id), name, content_type, body))
    if not told["is_new"]:
        output.warn(f"{name} has already finished, so this signal is ignored")
    elif not told["kind"]:
        output.note(f"The job hasn't reached {name} yet, and will get the signal there.")
    if told["job_state"] in ("dead", "lost"):
        output.note(f"`funker jobs retry {id}` resumes the job.")


def _row(step: Mapping[str, Any]) -> dict[str, Any]:
    from datetime import datetime

    begun, ended, until = (
        step[at] and datetime.fromisoformat(step[at]).timestamp()
        for at in ("begun_at", "ended_at", "until")
    )
    said = dumps(step["value"], ensure_ascii=False) if "value" in step else step.get("content_type")
    said = step["failure"].get("message", "").partition("\n")[0] if "failure" in step else said
    return {
        **step,
        "took": milliseconds(1000 * (ended - begun)) if ended else None,
        "due": f"in {age(max(until - time.time(), 0))}" if step["state"] == "waiting" else None,
        "answer": said and said[:_SHOWN],
    }
