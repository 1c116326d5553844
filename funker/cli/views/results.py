"""Prints the result of a call, buffered or streamed."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from funker.cli import output
from funker.cli.call_body import as_value, for_pipe, for_terminal
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, as_data, as_json, as_yaml
from funker.protocol.call_record import CLIENT_ERROR, SERVER_ERROR
from funker.protocol.errors import FunctionError

if TYPE_CHECKING:
    from funker.client.transport.base import Transport
    from funker.protocol.messages import Call, Part, Result


class ServerError(FunctionError):
    """Raised for a response with a status of 500 or above."""

    code = SERVER_ERROR


class ClientError(FunctionError):
    """Raised for a response with a status from 400 to 499."""

    code = CLIENT_ERROR


def check_status(response: Result | Part, function: str) -> None:
    """Raise `FunctionError` for an HTTP status of 400 or more."""
    if response.http and (status := response.http["status"]) >= 400:
        error_class = ClientError if status < 500 else ServerError
        message = f"{function} responded with status {status}"
        raise error_class(message, id=response.id, replica=response.replica)


def print_result(body: bytes, content_type: str, output_format: Format) -> None:
    if output_format in (Format.JSON, Format.YAML):
        output.data(as_data(as_value(body, content_type), output_format))
    elif not sys.stdout.isatty():
        output.data_bytes(for_pipe(body, content_type))
    elif (text := for_terminal(body, content_type)) is not None:
        output.data(text)
    else:
        output.warn(f"the response is {len(body)} bytes of {content_type}: redirect it to a file")


def print_stream(
    transport: Transport, call: Call, output_format: Format, *, body: Iterable[bytes] | None = None
) -> Result | Part:
    """Make a streaming call and print each chunk as it arrives. Return the first message.

    Text and bytes are printed unchanged, and other values one per line. `body` is the streamed
    request body of a call with `upload`. Raises `CallError`.
    """
    from funker.client.call_encoding import result_of
    from funker.client.transport.stream import ChunkDecoder
    from funker.client.transport.stream_reader import StreamReader
    from funker.protocol.flow_control import WINDOW_BYTES
    from funker.protocol.framing import ChunkReader

    response = transport.begin(call.replace(stream=WINDOW_BYTES), body=body)
    if not isinstance(response, StreamReader):
        result = result_of(response)
        if result.items:
            for value in json.loads(result.body or b"[]"):
                _print_chunk(value, output_format, is_item=True)
        else:
            print_result(result.body or b"", result.content_type, output_format)
        return result
    if output_format is Format.TABLE and not response.head.items and not sys.stdout.isatty():
        # Don't decode, since later chunks may not be text.
        reader = ChunkReader()
        for data in response:
            pieces = [piece for piece, _ in reader.fragments(data)]
            output.data_bytes(b"".join(pieces), needs_reader=True)
        return response.head
    decoder = ChunkDecoder(response.head)
    chunk = None
    try:
        for data in response:
            for chunk in decoder.feed(data):
                _print_chunk(chunk, output_format, is_item=response.head.items)
        decoder.put()
    finally:
        if isinstance(chunk, str) and not chunk.endswith("\n") and sys.stdout.isatty():
            output.data("\n")
    return response.head


def _print_chunk(chunk: Any, output_format: Format, *, is_item: bool) -> None:
    if isinstance(chunk, bytes):
        if output_format is not Format.TABLE or sys.stdout.isatty():
            raise UsageError(
                "the response is binary",
                hint="Leave out -o, and redirect the output to a file.",
            )
        output.data_bytes(chunk, needs_reader=True)
    elif output_format is Format.YAML:
        output.data(f"---\n{as_yaml(chunk)}", needs_reader=True)
    elif output_format is Format.TABLE and not is_item:
        output.data(chunk, needs_reader=True)
    else:
        output.data(as_json(chunk, indent=None), needs_reader=True)
