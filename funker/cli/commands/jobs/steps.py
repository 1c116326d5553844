"""`funker jobs steps`, `funker jobs signal` and `funker jobs record`."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from json import dumps
from typing import Annotated, Any

import typer

from funker.admin import jobs_admin_api
from funker.cli import options, output
from funker.cli.commands.jobs.group import (
    Id,
    app,
    find_job,
    is_removed,
    job_label,
    resolve_job_id,
    send_request,
)
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, age, milliseconds, render
from funker.client import jobs_api
from funker.client.call_encoding import encode_value
from funker.protocol import arguments

#: Maximum number of characters of a step's result in the table.
_MAX_RESULT_LENGTH = 60
#: Python's constants, which aren't JSON. As strings, these two would mean the opposite.
_JSON_SPELLINGS = {"False": "false", "None": "null"}

Value = Annotated[str, typer.Argument(metavar="VALUE", help="JSON, or else a string.")]


@app.command()
def steps(
    ctx: typer.Context,
    id: Id,
    router: options.Router = None,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """List a job's workflow steps, and what it is waiting for."""
    from funker.client.jobs import Job

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    job = Job(
        resolve_job_id(ctx, router, id), ask=lambda request: send_request(ctx, router, request)
    )
    job_steps = job.steps()
    rows = [_row(step) for step in job_steps] if output_format is Format.TABLE else job_steps
    columns = {
        "STEP": "name",
        "STATE": "state",
        "FAILURES": "failures",
        "DURATION": "took",
        "DUE": "due",
        "RESULT": "answer",
    }
    output.data(render(rows, output_format, columns=columns))


@app.command()
def signal(
    ctx: typer.Context,
    id: Id,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The name of the wait.")],
    value: Value = "null",
    yes: options.Yes = False,
    router: options.Router = None,
) -> None:
    """Send a signal to a waiting job.

    The job's `wait_for(NAME)` returns VALUE. Only the first signal for each name counts, so the
    command asks before it sends one that looks like a mistake.
    """
    from funker.client.jobs import Job

    content_type, body = encode_value(arguments.value(value))
    job_id = resolve_job_id(ctx, router, id, to_change=True)
    job = find_job(ctx, router, job_id)  # None if the key may only send signals
    doubts = [*_value_doubts(value)]
    # A script may signal before the job waits, but a misspelled `false` would count as true.
    needs_consent = bool(doubts) or output.can_ask()
    if job and job["state"] not in ("done", "cancelled"):  # these refuse the signal
        if job.get("awaits") != name:
            job_steps = Job(job_id, ask=lambda request: send_request(ctx, router, request)).steps()
            doubts += _name_doubts(name, job_steps)
        if is_removed(ctx, job["function"], router):
            doubts.append(
                f"{job['function']} has been removed, so the job fails when it resumes. It keeps "
                f"the signal for `funker jobs retry {id}`, once you have deployed the function"
            )
    label = job_label(job) if job else f"the job {job_id}"
    for doubt in doubts:
        output.warn(doubt)
    if doubts and needs_consent:
        output.confirm(f"Send {name} to {label} anyway", yes=yes)

    result = send_request(ctx, router, jobs_api.signal(job_id, name, content_type, body))
    if not result["is_new"]:
        hint = f"`funker jobs steps {id}` shows its result."
        raise UsageError(f"{name} has already finished, so it takes no other signal", hint=hint)
    output.note(f"Sent {name} to {label}.")
    if job and job.get("is_blocked"):
        output.warn(f"the job {job['says']}")
    if not result["kind"]:
        output.note(f"The job hasn't reached {name}. It gets the signal only if it does.")
    if result["job_state"] in ("dead", "lost") and not doubts:
        output.note(f"`funker jobs retry {id}` resumes the job.")


@app.command()
def record(
    ctx: typer.Context,
    id: Id,
    name: Annotated[str, typer.Argument(metavar="STEP", help="The name of the step.")],
    value: Value = "null",
    yes: options.Yes = False,
    router: options.Router = None,
) -> None:
    """Record a step's result, so that a retry skips it.

    Use it for a step of a lost job that has had its effect. The command asks before it records a
    result for a step that hasn't begun, which the job then skips.
    """
    from funker.client.jobs import Job

    job_id = resolve_job_id(ctx, router, id, to_change=True)
    job_steps = Job(job_id, ask=lambda request: send_request(ctx, router, request)).steps()
    doubts = [*_value_doubts(value)]
    if not any(step["name"] == name and step["kind"] for step in job_steps):
        doubts.append(f"the job hasn't begun a step {name!r}: see `funker jobs steps {id}`")
    for doubt in doubts:
        output.warn(doubt)
    if doubts:
        output.confirm(f"Record the result of {name} anyway", yes=yes)
    request = jobs_admin_api.record(job_id, name, *encode_value(arguments.value(value)))
    result = send_request(ctx, router, request)
    if not result["is_new"]:
        raise UsageError(f"{name} has already finished, so its result can't change")
    output.note(f"Recorded the result of {name}.")
    if result["job_state"] in ("dead", "lost"):
        output.note(f"`funker jobs retry {id}` resumes the job.")


def _value_doubts(value: str) -> Iterator[str]:
    if value in _JSON_SPELLINGS:
        yield (
            f'{value} isn\'t JSON, so the job gets the string "{value}", which counts as true. '
            f"In JSON, write {_JSON_SPELLINGS[value]}"
        )


def _name_doubts(name: str, job_steps: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the reasons to think that the signal was meant for another step."""
    if any(step["name"] == name and step["kind"] for step in job_steps):
        return
    waits = [step for step in job_steps if (step["kind"], step["state"]) == ("wait", "waiting")]
    if names := [repr(wait["name"]) for wait in waits]:
        yield f"the job is waiting for {', '.join(names)}, not for {name!r}"


def _row(step: Mapping[str, Any]) -> dict[str, Any]:
    from datetime import datetime

    begun, ended, until = (
        step[at] and datetime.fromisoformat(step[at]).timestamp()
        for at in ("begun_at", "ended_at", "until")
    )
    text = dumps(step["value"], ensure_ascii=False) if "value" in step else step.get("content_type")
    text = step["failure"].get("message", "").partition("\n")[0] if "failure" in step else text
    is_timed = step["state"] == "waiting" and until is not None
    text = step.get("omitted", text)
    return {
        **step,
        "state": _state(step),
        "took": milliseconds(1000 * max(ended - begun, 0)) if ended else None,
        "due": f"in {age(max(until - time.time(), 0))}" if is_timed else None,
        "answer": text and text[:_MAX_RESULT_LENGTH],
    }


def _state(step: Mapping[str, Any]) -> str:
    if step.get("failure", {}).get("has_run"):
        return "has run"
    if step.get("may_be_unread"):
        return "may be unread"
    if not step.get("may_have_run"):
        return str(step["state"])
    return "may have run" if step["state"] == "running" else f"{step['state']}: may have run"
