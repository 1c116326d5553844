"""Waits for a group of jobs with a progress bar, and prints its results as JSON Lines."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Sequence
from typing import Any

from funker.cli import output
from funker.cli.call_body import as_value
from funker.cli.exit_codes import UsageError
from funker.cli.progress_bar import progress_bar
from funker.cli.views.result_files import Saver
from funker.client.groups import Group
from funker.client.jobs import decode_job_result, encoded_content
from funker.protocol.errors import CallError, FunctionError
from funker.protocol.messages import BYTES


def print_group(
    group: Group, saver: Saver, *, paths: Sequence[str] = (), timeout: float | None = None
) -> None:
    """Print a line for each input, in order. Raises `FunctionError` if any of the jobs has failed.

    `paths` has each input's file, if the inputs are files.
    """
    size = group.progress()["size"]
    deadline = math.inf if timeout is None else time.monotonic() + timeout
    replies = {}
    with progress_bar(lambda done: f"{done} of {size}") as show:
        show(0, size)
        for reply in group._as_completed(deadline):
            replies[reply["index"]] = reply
            show(len(replies), size)
    failed = 0
    for index in sorted(replies):
        line = {"index": index, "input": paths[index]} if paths else {"index": index}
        line |= {"id": replies[index]["id"], **_outcome(replies[index], saver)}
        failed += "error" in line
        output.data(
            f"{json.dumps(line, ensure_ascii=False)}\n".encode(errors="backslashreplace").decode()
        )
    if failed:
        hint = f"`funker jobs retry {group.id}` runs them again, and `funker jobs result` waits."
        raise FunctionError(f"{failed} of {size} jobs have failed", hint=hint)
    saver.require_own_names()


def _outcome(reply: dict[str, Any], saver: Saver) -> dict[str, Any]:
    if "failure" in reply or not ("value" in reply or "body" in reply):
        try:
            decode_job_result(reply)
        except CallError as error:
            return {"error": f"{error.code}: {error.message}"}
    content_type, body = encoded_content(reply)
    if "value" in reply:
        return {"value": saver.decode(body, reply["index"])}
    try:
        return {"value": as_value(body, content_type)}
    except UsageError:  # binary, which JSON carries as a data URL
        return {"value": f"data:{BYTES};base64,{reply['body']}"}
