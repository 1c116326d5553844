"""Parses multipart forms (file uploads), from browsers and `curl -F`."""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping
from email.parser import HeaderParser
from typing import TYPE_CHECKING, Any

from funker.protocol import values
from funker.protocol.arguments import group_by_name, json_or_text
from funker.protocol.messages import BYTES
from funker_runtime.codec.parameters import Parameters

if TYPE_CHECKING:
    from funker_runtime.codec.large_uploads import SpooledBody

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


def read(
    call: Mapping[str, Any], body: bytes | SpooledBody, parameters: Parameters
) -> dict[str, Any] | None:
    """Return a form's fields as keyword arguments, or None if the handler takes the whole body.

    Raises `ValueError` for a truncated form, and for names or fields that aren't UTF-8.
    """
    boundary = HeaderParser().parsestr(f"content-type: {call['content_type']}").get_boundary()
    delimiter = f"--{boundary}".encode()
    if not boundary or body.find(delimiter) < 0:
        return None
    fields = [*_fields(body, delimiter, parameters)]
    # A form is never the content of a `funker.File`, whatever its fields are called.
    if not (parameters.stored_files or parameters.accepts_fields({name for name, _ in fields})):
        return None
    fields = [field for field in fields if field[1] is not _NO_FILE_SELECTED]
    if call.get("http"):
        return parameters.from_fields(fields)
    # The form of a tool call, in which the gateway has encoded all other arguments as JSON.
    return group_by_name(
        (name, json_or_text(data, parameters.max_safe_integer) if isinstance(data, str) else data)
        for name, data in fields
    )


def _fields(
    body: bytes | SpooledBody, delimiter: bytes, parameters: Parameters
) -> Iterator[tuple[str, Any]]:
    offset = body.find(delimiter) + len(delimiter)
    while body[offset : offset + 2] != b"--":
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
                file_name = file_name.replace("%22", '"')  # as browsers and curl escape quotes
                content_type = headers.get("content-type", BYTES)
                if isinstance(body, bytes) or name not in parameters.stored_files:
                    file = File(body[start:end])
                    file.name = file_name
                    file.content_type = content_type
                    file.start = start
                    yield name, file
                else:
                    yield name, body.file(start, end, file_name, content_type)
        except UnicodeDecodeError:
            raise ValueError("the form's field names and text values must be UTF-8") from None
        offset = end + 2 + len(delimiter)
