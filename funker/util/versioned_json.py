"""Reads a JSON file whose `format` field names its format version."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

_T = TypeVar("_T")


class UnreadableFile(Exception):
    """The file is missing, damaged, or has another format version. The message says which."""


def read(path: Path, version: int, parse: Callable[[Mapping[str, Any]], _T]) -> _T:
    """Return what `parse` makes of the file's fields. Raises `UnreadableFile`."""
    try:
        fields = json.loads(path.read_bytes())
        if fields["format"] != version:
            raise UnreadableFile("it has the format of another release")
        return parse(fields)
    except OSError as error:
        raise UnreadableFile(error.strerror) from None
    except (ValueError, KeyError, TypeError):
        raise UnreadableFile("it is damaged") from None
