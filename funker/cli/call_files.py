"""The files of `funker call` and `submit`: arguments such as `photo=@scan.tiff`, and results."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

from funker.cli import output
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format

if TYPE_CHECKING:
    from funker.client.file_transfer import Run

#: Opens a connection to the router.
Connect = Callable[[], AbstractContextManager["Run"]]

_is_file_type = re.compile(r"\bFile\b").search


def names_files(words: Sequence[str]) -> bool:
    return any(word.partition("=")[2].startswith("@") for word in words)


def with_uploads(words: Sequence[str], parameters: Collection[str], connect: Connect) -> list[str]:
    """Replace `X=@FILE` with the uploaded file, if X is among the `file_parameters`."""
    replaced = [*words]
    for position, word in enumerate(words):
        name, _, text = word.partition("=")
        if name in parameters and text.startswith("@"):
            with connect() as run:
                replaced[position] = f"{name}={json.dumps(upload(run, text[1:]))}"
    return replaced


def file_parameters(signature: Mapping[str, Any]) -> list[str]:
    """Return the parameters in the JSON of a `Signature` whose annotation names `File`."""
    return [each["name"] for each in signature["parameters"] or () if _is_file_type(each["type"])]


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
