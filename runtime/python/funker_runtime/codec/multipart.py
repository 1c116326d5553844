"""Parses multipart forms (file uploads), from browsers and `curl -F`."""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping
from email.parser import HeaderParser
from typing import Any

from funker.protocol import values
from funker.protocol.arguments import group_by_name, json_or_text
from funker.protocol.messages import BYTES
from funker_runtime.codec.parameters import Parameters

#: Stands for a file input in which the user selected no file.
_NO_FILE_SELECTED = object()


class File(bytes):
    """The content of an uploaded file, with the name and content type that the client sent."""

    name: str
    content_type: str
    #: The offset of the file in the call's body.
    start: int


class OpenFile(io.BytesIO):
    """A `File` as a file object, for a parameter that is annotated as one."""

    def __init__(self, file: File) -> None:
        super().__init__(file)
        self.name = file.name
        self.content_type = file.content_type


def as_file(value: Any) -> io.BytesIO | None:
    """Return an argument as a file object. Text is encoded, and any other value becomes JSON."""
    if value is None:
        return None
    if isinstance(value, File):
        return OpenFile(value)
    if isinstance(value, bytes | bytearray):
        return io.BytesIO(value)
    return io.BytesIO(value.encode() if isinstance(value, str) else values.split(value)[0])


def read(call: Mapping[str, Any], body: bytes, parameters: Parameters) -> dict[str, Any] | None:
    """Return a form's fields as keyword arguments, or None if the handler takes the whole body.

    Raises `ValueError` for a truncated form, and for names or fields that aren't UTF-8.
    """
    boundary = HeaderParser().parsestr(f"content-type: {call['content_type']}").get_boundary()
    delimiter = f"--{boundary}".encode()
    if not boundary or delimiter not in body:
        return None
    fields = [*_fields(body, delimiter)]
    if not parameters.accepts_fields({name for name, _ in fields}):
        return None
    fields = [field for field in fields if field[1] is not _NO_FILE_SELECTED]
    if call.get("http"):
        return parameters.from_fields(fields)
    # The form of a tool call, in which the gateway has encoded all other arguments as JSON.
    return group_by_name(
        (name, data if isinstance(data, File) else json_or_text(data, parameters.max_safe_integer))
        for name, data in fields
    )


def _fields(body: bytes, delimiter: bytes) -> Iterator[tuple[str, Any]]:
    offset = body.index(delimiter) + len(delimiter)
    while not body.startswith(b"--", offset):
        start = body.find(b"\r\n\r\n", offset) + 4
        end = body.find(b"\r\n" + delimiter, start)
        if start < 4 or end < 0:
            raise ValueError("the form is cut off: its closing boundary is missing")
        try:
            headers = HeaderParser().parsestr(body[offset:start].decode().lstrip())
            name = str(headers.get_param("name", "", "content-disposition"))
            file_name = headers.get_filename()
            if file_name is None:
                yield name, body[start:end].decode()
            elif not file_name and end == start:
                yield name, _NO_FILE_SELECTED
            else:
                file = File(body[start:end])
                file.name = file_name.replace(
                    "%22", '"'
                )  # browsers and curl escape quotes this way
                file.content_type = headers.get("content-type", BYTES)
                file.start = start
                yield name, file
        except UnicodeDecodeError:
            raise ValueError("the form's field names and text values must be UTF-8") from None
        offset = end + 2 + len(delimiter)
