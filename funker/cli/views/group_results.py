"""Waits for a group of jobs with a progress bar, and prints its results as JSON Lines."""

from __future__ import annotations

import filecmp
import json
import math
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from funker.cli import call_files, output
from funker.cli.call_body import as_value
from funker.cli.exit_codes import UsageError
from funker.cli.progress_bar import progress_bar
from funker.client.files import File
from funker.client.groups import Group
from funker.client.jobs import decode_job_result, encoded_content
from funker.protocol.errors import CallError, FunctionError
from funker.protocol.file_references import is_reference
from funker.protocol.messages import BYTES


def print_group(
    group: Group, connect: call_files.Connect, *, save_to: Path | None, timeout: float | None = None
) -> None:
    """Print a line for each input, in order. Raises `FunctionError` if any of the jobs has failed.

    With `save_to`, each file in a result is saved into that directory, and replaced by its path.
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
    saved: set[Path] = set()
    for index in sorted(replies):
        line = _line(replies[index], _saver(save_to, index, connect, saved))
        failed += "error" in line
        output.data(
            f"{json.dumps(line, ensure_ascii=False)}\n".encode(errors="backslashreplace").decode()
        )
    if failed:
        hint = f"`funker jobs retry {group.id}` runs them again, and `funker jobs result` waits."
        raise FunctionError(f"{failed} of {size} jobs have failed", hint=hint)


def _line(reply: dict[str, Any], convert: Callable[[dict[str, Any]], Any]) -> dict[str, Any]:
    line = {"index": reply["index"], "id": reply["id"]}
    if "failure" in reply or not ("value" in reply or "body" in reply):
        try:
            decode_job_result(reply)
        except CallError as error:
            return line | {"error": f"{error.code}: {error.message}"}
    content_type, body = encoded_content(reply)
    if "value" in reply:
        return line | {"value": json.loads(body, object_hook=convert)}
    try:
        return line | {"value": as_value(body, content_type)}
    except UsageError:  # binary, which JSON carries as a data URL
        return line | {"value": f"data:{BYTES};base64,{reply['body']}"}


def _saver(
    directory: Path | None, index: int, connect: call_files.Connect, saved: set[Path]
) -> Callable[[dict[str, Any]], Any]:
    def convert(fields: dict[str, Any]) -> Any:
        if directory is None or not is_reference(fields):
            return fields
        with connect() as run:
            file = File._restore(fields, run)
            try:
                directory.mkdir(parents=True, exist_ok=True)
                path = directory / (file.name or str(index))
                # Results may share a name, and nothing is overwritten. After a retry of the group,
                # the earlier results are there already.
                while path in saved or (
                    path.exists() and not filecmp.cmp(file, path, shallow=False)
                ):
                    path = path.with_name(f"{index}-{path.name}")
                saved.add(path)
                return str(path if path.exists() else file.save(path))
            except OSError as error:
                raise UsageError(f"can't save into {directory}: {error.strerror}") from None

    return convert
