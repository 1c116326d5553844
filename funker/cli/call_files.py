"""The files of `funker call` and `submit`: arguments such as `photo=@scan.tiff`, and results."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from funker.cli import output
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format

if TYPE_CHECKING:
    from funker.client.file_transfer import Run

#: Opens a connection to the router.
Connect = Callable[[], AbstractContextManager["Run"]]

#: Calls work without the job service, which knows the signatures.
SIGNATURES_TIMEOUT_S = 10.0

_is_file_type = re.compile(r"\bFile\b").search


def names_files(words: Sequence[str]) -> bool:
    return any(word.partition("=")[2].startswith("@") for word in words)


def with_uploads(words: Sequence[str], function: str, connect: Connect) -> list[str]:
    """Replace `X=@FILE` with the uploaded file, for each parameter that is a `funker.File`."""
    with connect() as run:
        parameters = file_parameters(run, function)
        return [
            f"{name}={json.dumps(upload(run, text[1:]))}"
            if name in parameters and text.startswith("@")
            else word
            for word in words
            for name, _, text in [word.partition("=")]
        ]


def file_parameters(run: Run, function: str) -> Collection[str]:
    """Return the parameters of a function whose annotation names `File`."""
    from funker.admin import dashboard_api
    from funker.names.lookup import resolve_name
    from funker.protocol.errors import CallError
    from funker.spec import signature

    request = dashboard_api.signatures()
    try:
        listed = request.result(run(request.call(deadline=SIGNATURES_TIMEOUT_S)))["functions"]
        labels = {each["name"]: each["label"] for each in listed}
        label = labels[resolve_name(function, dict.fromkeys(labels, ""))]
    except CallError:  # the call itself reports an unknown function or a missing router
        return ()
    parameters = signature.read({signature.LABEL: label}).parameters or ()
    return [parameter.name for parameter in parameters if _is_file_type(parameter.type)]


def upload(run: Run, path: str) -> object:
    """Upload a file, and return its reference. Raises `UsageError` or `CallError`."""
    from funker.client.files import File

    try:
        return File(path).reference(run)
    except OSError as error:
        raise UsageError(f"can't read {path!r}: {error.strerror}") from None


def print_if_file(body: bytes, output_format: Format, connect: Connect) -> bool:
    """Write the content of a result that is one file, and return whether it is."""
    if output_format is not Format.TABLE or not body.startswith(b"{") or b"$file" not in body:
        return False
    from funker.client.files import File
    from funker.protocol.file_references import CHUNK_BYTES, is_reference

    try:
        reference = json.loads(body)
    except ValueError, RecursionError:
        return False
    if not is_reference(reference):
        return False
    if sys.stdout.isatty():
        output.warn(f"the result is {File._restore(reference)!r}: redirect it to a file")
        return True
    with connect() as run, File._restore(reference, run).open() as stream:
        while data := stream.read(CHUNK_BYTES):
            output.data_bytes(data, needs_reader=True)
    return True
