"""Builds request bodies from the arguments of `funker call`, and formats response bodies.

    x=1 name=Ada tags='["a"]'   a JSON object: each value is JSON if it parses, else a string
    text=@notes.txt             a file's content, parsed by the same rule
    -d DATA, -d @FILE, -d -     the raw body; `-` is stdin, as is a pipe without arguments

The content type of a raw body is guessed from the file extension, or else from the content: JSON if
it parses, text if it is valid UTF-8, otherwise bytes.
"""

from __future__ import annotations

import json
import mimetypes
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple, Self

from funker.cli.exit_codes import UsageError
from funker.cli.output import as_json
from funker.protocol import arguments
from funker.protocol.errors import PayloadTooLarge
from funker.protocol.messages import BYTES, JSON, TEXT, TEXT_ARGUMENTS


class Payload(NamedTuple):
    """A request body and its content type, which determines how the runtime decodes it."""

    body: bytes
    content_type: str
    #: The body as a stream, if it is too large for one message. `body` is then empty.
    chunks: Iterator[bytes] | None = None

    def require_single_message(self) -> Self:
        """Return the payload. Raises `PayloadTooLarge` if the body exceeds one message."""
        if self.chunks is None:
            return self
        from funker.client.caller_settings import max_body

        raise PayloadTooLarge(
            f"the body has more than {max_body()} bytes",
            hint="`funker call` takes files of any size. Here, pass a reference to the file.",
        )


#: The payload of a call without arguments.
EMPTY_PAYLOAD = Payload(b"{}", JSON)


def from_arguments(words: Sequence[str]) -> Payload:
    """Build a JSON object from `x=1 y=2`. Raises `UsageError` for a malformed or repeated name."""
    values: dict[str, str] = {}
    for word in words:
        name, equals, text = word.partition("=")
        if not equals or not name:
            raise UsageError(
                f"the argument {word!r} isn't NAME=VALUE",
                hint="Name each argument (x=1 y=2), or send a raw body with -d.",
            )
        if name in values:
            raise UsageError(f"the argument {name!r} is given twice")
        _require_utf8(name if text.startswith("@") else word)  # a path may be in any encoding
        values[name] = _text_of(name, text)
    return Payload(arguments.to_json(values), TEXT_ARGUMENTS)


def from_data(data: str, *, content_type: str | None = None, flag: str = "--data") -> Payload:
    """Return the body for `-d DATA` or `-d @FILE`. Raises `UsageError` for an unreadable file."""
    if not data.startswith("@"):
        return from_bytes(data.encode("utf-8", "surrogateescape"), content_type=content_type)
    path = Path(data[1:])
    try:
        return from_body(_chunks(path), content_type=content_type or _guess_content_type(path))
    except OSError as error:
        hint = f"`{flag} @FILE` reads a file; `{flag} DATA` sends the text itself."
        raise _read_error(path, error, hint) from error


def from_body(source: BinaryIO | Iterator[bytes], *, content_type: str | None = None) -> Payload:
    """Read a body from a file or iterator. A large body is streamed instead of buffered."""
    from funker.client.caller_settings import max_body
    from funker.client.transport.upload import read

    body, rest = read(source, max_body())
    if rest is not None:
        return Payload(b"", content_type or BYTES, rest)
    return from_bytes(body, content_type=content_type)


def from_bytes(body: bytes, *, content_type: str | None = None) -> Payload:
    """Return a payload. Without `content_type`, the type is guessed from the content."""
    return Payload(body, content_type or sniff_content_type(body))


def sniff_content_type(body: bytes) -> str:
    """Guess the content type of a body: JSON, text or bytes."""
    try:
        text = body.decode()
    except UnicodeDecodeError:
        return BYTES
    try:
        arguments.parse_json(text)
    except ValueError, RecursionError:
        return TEXT
    return JSON


def parse_content_type(value: str) -> str:
    """Parse the value of `-H`: a bare content type, or a header line as in curl."""
    name, colon, header_value = value.partition(":")
    if not colon:
        content_type = value.strip()
    elif name.strip().lower() == "content-type":
        content_type = header_value.strip()
    else:
        raise UsageError(
            f"--content-type: the header {name.strip()!r} can't be sent: "
            "calls only have a content type",
            hint="Write -H image/png, or -H 'Content-Type: image/png'.",
        )
    if "/" not in content_type:
        raise UsageError(
            f"--content-type: {content_type!r} isn't a content type",
            hint="Write it like -H text/plain.",
        )
    return content_type


def is_json(content_type: str) -> bool:
    essence = content_type.partition(";")[0].strip().lower()
    return essence == JSON or essence.endswith("+json")


def for_terminal(body: bytes, content_type: str) -> str | None:
    """Format a response body for a terminal, with a trailing newline. None if it is binary."""
    try:
        text = body.decode()
    except UnicodeDecodeError:
        return None
    if is_json(content_type):
        text = _pretty(text)
    elif "\x00" in text:
        return None
    return text if text.endswith("\n") else text + "\n"


def for_pipe(body: bytes, content_type: str) -> bytes:
    """Format a response body for a pipe: unchanged, except that JSON gets a trailing newline."""
    if is_json(content_type) and not body.endswith(b"\n"):
        return body + b"\n"
    return body


def as_value(body: bytes, content_type: str) -> object:
    """Decode a response body for `-o json|yaml`. Raises `UsageError` if it is binary."""
    try:
        text = body.decode()
        return json.loads(text) if is_json(content_type) else text
    except ValueError:
        raise UsageError(
            f"the response is {len(body)} bytes of {content_type}, which JSON and YAML can't hold",
            hint="Leave out -o, and redirect the output to a file.",
        ) from None


def _require_utf8(word: str) -> None:
    try:
        word.encode()
    except UnicodeEncodeError as error:
        byte = os.fsencode(word[error.start]).hex()
        raise UsageError(
            f"the argument {word.partition('=')[0]!r}: the byte 0x{byte} isn't valid UTF-8",
            hint="Convert the value to UTF-8, or send bytes as the raw body with -d.",
        ) from None


def _text_of(name: str, text: str) -> str:
    if text.startswith("@"):
        literal = json.dumps(text, ensure_ascii=False)
        body = _read(Path(text[1:]), hint=f"For the text itself, write {name}='{literal}'.")
        from funker.spec.parse.text_files import TextError, decoded

        try:
            text = decoded(body, text[1:])
        except TextError as error:
            hint = f"{error.hint} Or send bytes as the raw body: -d {text}"
            raise UsageError(f"{name}={text}: {error.message}", hint=hint) from None
    return text


def _pretty(text: str) -> str:
    try:
        return as_json(json.loads(text))
    except ValueError, RecursionError:
        return text


def _read(path: Path, *, hint: str) -> bytes:
    from funker.client.caller_settings import max_body

    try:
        with path.open("rb") as file:
            content = file.read(max_body() + 1)
    except OSError as error:
        raise _read_error(path, error, hint) from error
    if len(content) > max_body():
        message = f"{path} has more than {max_body()} bytes"
        raise PayloadTooLarge(message, hint=f"Send it as the raw body: -d @{path}")
    return content


def _chunks(path: Path) -> Iterator[bytes]:
    from funker.client.transport.upload import CHUNK_BYTES

    with path.open("rb") as file:
        while data := file.read(CHUNK_BYTES):
            yield data


def _read_error(path: Path, error: OSError, hint: str) -> UsageError:
    return UsageError(f"can't read {str(path)!r}: {error.strerror}", hint=hint)


def _guess_content_type(path: Path) -> str | None:
    # Use only Python's built-in table. With the system's mime.types, the result would differ
    # between machines.
    content_type, encoding = mimetypes.MimeTypes().guess_type(path.name)
    return None if encoding else content_type
