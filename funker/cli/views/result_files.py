"""Saves or prints the files in a result."""

from __future__ import annotations

import contextlib
import filecmp
import itertools
import json
import sys
from pathlib import Path
from typing import Any

from funker.cli import output
from funker.cli.call_body import is_json
from funker.cli.call_files import Connect
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format
from funker.cli.views.results import print_result


class Saver:
    """Saves the files of results into a directory, or none if that is None."""

    def __init__(self, directory: Path | None, connect: Connect) -> None:
        self._directory = directory
        self._connect = connect
        self._saved: set[Path] = set()
        #: Where a file was saved, by the path that another file had before the command.
        self._displaced: dict[Path, Path] = {}

    def decode(self, body: bytes, index: int = 0) -> Any:
        """Parse a JSON result, with the path of each saved file in its place."""
        return json.loads(body, object_hook=lambda fields: self._save(fields, index))

    def require_own_names(self) -> None:
        """Raise `UsageError` if an older file could be taken for a result."""
        for taken, path in self._displaced.items():
            raise UsageError(
                f"{taken} exists with other content, so the result is in {path}",
                hint="The output has the path of each result. Next time, use an empty directory.",
            )

    def _save(self, fields: dict[str, Any], index: int) -> Any:
        from funker.client.files import File
        from funker.protocol.file_references import is_reference

        if self._directory is None or not is_reference(fields):
            return fields
        with self._connect() as run:
            file = File._restore(fields, run)
            try:
                self._directory.mkdir(parents=True, exist_ok=True)
                name = file.name or str(index)
                # Results may share a name, and nothing is overwritten. After a retry of a group,
                # the earlier results are there already.
                path = own_path = self._directory / name
                numbers = itertools.count(index)
                while path in self._saved or (
                    path.exists() and not filecmp.cmp(file, path, shallow=False)
                ):
                    path = path.with_name(f"{next(numbers)}-{name}")
                if path != own_path and own_path not in self._saved:
                    self._displaced.setdefault(own_path, path)
                self._saved.add(path)
                return str(path if path.exists() else file.save(path))
            except OSError as error:
                raise UsageError(f"can't save into {self._directory}: {error.strerror}") from None


def print_with_files(
    body: bytes, content_type: str, output_format: Format, connect: Connect, save_to: Path | None
) -> None:
    """Print a result. Saves its files with `save_to`, or else prints a file's content."""
    has_files = is_json(content_type) and b"$file" in body
    saver = Saver(save_to, connect)
    if has_files and save_to:
        with contextlib.suppress(ValueError, RecursionError):  # a handler's own content type
            body = json.dumps(saver.decode(body)).encode()
    elif save_to:
        output.warn("the result has no file to save")
    elif has_files and _print_if_file(body, output_format, connect):
        return
    print_result(body, content_type, output_format)
    saver.require_own_names()


def _print_if_file(body: bytes, output_format: Format, connect: Connect) -> bool:
    """Write the content of a result that is one file, and return whether it is."""
    if output_format is not Format.TABLE:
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
