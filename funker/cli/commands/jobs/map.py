"""`funker map`: submits a job for each of many inputs, as one group."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from funker.cli import call_files, options, output
from funker.cli.call_body import Payload, from_arguments
from funker.cli.commands.call import file_parameters_of, files_connector, full_name_of
from funker.cli.commands.jobs.group import send_request
from funker.cli.exit_codes import UsageError
from funker.cli.views import result_files
from funker.client import jobs_api
from funker.protocol.arguments import parse_json
from funker.protocol.messages import JSON


def map_inputs(
    ctx: typer.Context,
    name: options.Function,
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="FILE|X=VALUE",
            help="The files, each for the function's first funker.File parameter that no X=VALUE "
            "names, and the arguments that all jobs get. Without any, each line of stdin is the "
            "JSON input of one job.",
        ),
    ] = None,
    save_to: options.SaveTo = None,
    detach: Annotated[
        bool, typer.Option("--detach", help="Print the group's id instead of waiting for it.")
    ] = False,
    retries: Annotated[
        int | None,
        typer.Option(
            metavar="N", min=0, help="Retry a failed job up to N times. It may run more than once."
        ),
    ] = None,
    idempotency_key: Annotated[
        str | None,
        typer.Option(metavar="KEY", help="Continue the group with this key, if there is one."),
    ] = None,
    router: options.Router = None,
) -> None:
    """Submit a job for each input, wait, and print the results.

    Prints a line of JSON for each input, in order. The jobs go on if you interrupt the command.
    `funker jobs result`, `retry` and `cancel` take the group's id.
    """
    from funker.cli.views.group_results import print_group
    from funker.client import groups

    if detach and save_to:
        raise UsageError("--detach and --save-to exclude each other")
    function = full_name_of(ctx, name, router)
    connect = files_connector(ctx.obj, router)
    arguments = [word for word in words or () if _is_argument(word)]
    paths = [word for word in words or () if not _is_argument(word)]
    if ambiguous := next((word for word in arguments if Path(word).is_file()), None):
        hint = f"For the file, write ./{ambiguous}. For the argument, use another directory."
        raise UsageError(f"{ambiguous!r} is both a file and an argument", hint=hint)
    if words:
        inputs = _from_files(paths, arguments, file_parameters_of(ctx, function, router), connect)
    else:
        inputs = _from_lines()
    if not inputs:
        hint = "Name files, or pipe JSON Lines to the command and give it no X=VALUE."
        raise UsageError("there are no inputs", hint=hint)
    submit = partial(jobs_api.submit, function, retries=retries, idempotency_key=idempotency_key)
    requests = [submit(each.body, each.content_type) for each in inputs]
    group = groups.submit(requests, partial(send_request, ctx, router))
    if detach:
        output.data(f"{group.id}\n")
        return
    output.note(f"Submitted the group {group.id}.")
    print_group(group, result_files.Saver(save_to, connect), paths=paths)


def _is_argument(word: str) -> bool:
    return "=" in word and word.partition("=")[0].isidentifier()


def _from_lines() -> list[Payload]:
    inputs = []
    for number, line in enumerate(() if sys.stdin.isatty() else sys.stdin.buffer, 1):
        try:
            if text := line.decode("utf-8-sig").strip():
                parse_json(text)
                inputs.append(Payload(text.encode(), JSON))
        except (ValueError, RecursionError) as error:
            raise UsageError(f"line {number} of stdin isn't JSON: {error}") from None
    return inputs


def _from_files(
    paths: Sequence[str],
    arguments: Sequence[str],
    parameters: call_files.FileParameters,
    connect: call_files.Connect,
) -> list[Payload]:
    from funker.cli.progress_bar import progress_bar

    if missing := next((path for path in paths if not Path(path).is_file()), None):
        raise UsageError(f"{missing!r} isn't a file")
    named = {word.partition("=")[0] for word in arguments}
    free = [name for name in parameters if name not in named]
    if paths and not free:
        hint = "Annotate one as `funker.File`, or pipe JSON Lines to the command."
        raise UsageError("the function has no parameter for these files", hint=hint)
    arguments = call_files.with_uploads(arguments, parameters, connect)
    from_arguments(arguments)  # raises its errors before a long upload
    inputs = []
    with connect() as run, progress_bar(lambda done: f"{done} of {len(paths)} uploaded") as show:
        for path in paths:
            uploaded = call_files.upload_argument(run, free[0], [path], parameters)
            inputs.append(from_arguments([uploaded, *arguments]))
            show(len(inputs), len(paths))
    return inputs
