"""Uploads the files in a command's arguments, such as `photo=@scan.tiff`."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

from funker.cli.exit_codes import UsageError

if TYPE_CHECKING:
    from funker.client.file_transfer import Run

#: Opens a connection to the router.
Connect = Callable[[], AbstractContextManager["Run"]]
#: A function's parameters for a `funker.File`, each with whether it takes several.
FileParameters = Mapping[str, bool]

_is_file_type = re.compile(r"\bFile\b").search
_is_collection = re.compile(r"(?i)(list|tuple|set|sequence|collection|iterable)\[").search


def names_files(words: Sequence[str]) -> bool:
    return any(word.partition("=")[2].startswith("@") for word in words)


def with_uploads(words: Sequence[str], parameters: FileParameters, connect: Connect) -> list[str]:
    """Replace `X=@FILE` with the uploaded file, or those for one X with a list of them."""
    others = []
    paths: dict[str, list[str]] = {}
    for word in words:
        name, _, text = word.partition("=")
        if name not in parameters or not text.startswith("@"):
            others.append(word)
        elif name in paths and not parameters[name]:
            raise UsageError(f"the argument {name!r} is given twice, but takes one file")
        else:
            paths.setdefault(name, []).append(text[1:])
    for name, own_paths in paths.items():
        with connect() as run:
            others.append(upload_argument(run, name, own_paths, parameters))
    return others


def file_parameters(signature: Mapping[str, Any]) -> FileParameters:
    """Return the parameters in the JSON of a `Signature` whose annotation names `File`."""
    types = {each["name"]: each["type"] for each in signature["parameters"] or ()}
    return {name: bool(_is_collection(type)) for name, type in types.items() if _is_file_type(type)}


def upload_argument(run: Run, name: str, paths: Sequence[str], parameters: FileParameters) -> str:
    """Upload a parameter's files, and return `NAME=JSON`. Raises `UsageError` or `CallError`."""
    from funker.client.files import File

    references = []
    for path in paths:
        try:
            references.append(File(path).reference(run))
        except OSError as error:
            raise UsageError(f"can't read {path!r}: {error.strerror}") from None
    return f"{name}={json.dumps(references if parameters[name] else references[0])}"
