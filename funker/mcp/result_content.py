"""Converts a call's result to MCP content: text for the model, images, and files. Pure.

Base64 never reaches the model as text, and the content of one result fits in a message of 10 MiB,
at which the official TypeScript client closes a stdio connection.
"""

from __future__ import annotations

import base64
import contextlib
import json
import re
from email.message import Message
from typing import Any
from urllib.parse import quote

import webencodings

from funker.mcp.images import image_of
from funker.mcp.tool_output import ToolOutput
from funker.protocol.arguments import parse_json
from funker.protocol.messages import BYTES, JSON, Result, media_type

Content = dict[str, Any]

#: Length limit of a text result, about 25,000 tokens. Clients reject or truncate longer ones.
MAX_TEXT_LENGTH = 100_000
#: JSON up to this length is sent twice: as text, and as `structuredContent`.
MAX_STRUCTURED_LENGTH = 20_000
#: Larger images become resources. These are Anthropic's limits: 5 MB in base64, and 8000 pixels.
MAX_IMAGE_BYTES = 3_750_000
MAX_IMAGE_PIXELS = 8000
#: Limits of all images and files in a result. Further ones are replaced by a sentence.
MAX_ATTACHED_BYTES = 6 * 1024 * 1024
MAX_ATTACHMENTS = 100
#: Text files are sent as text, which the model reads, up to this many bytes in a result.
MAX_TEXT_FILE_BYTES = 20_000
#: A shorter data URL in the middle of a text is taken for an example, unless it is an image.
MIN_FILE_URL_LENGTH = 1024

DATA_URL = re.compile(
    r"data:([\w.+-]{1,100}/[\w.+-]{1,100})?(?:;[\w=.-]+)*?;base64,([A-Za-z0-9+/=]*)", re.ASCII
)
#: Matches a JSON key that is a file name, at the end of the text before its value.
_FILE_NAME_KEY = re.compile(r'"([^"\\]+\.\w+)": ?"$')
_MAX_KEY_LENGTH = 200
_UNICODE_ESCAPES = re.compile(r"(?:\\u[0-9a-fA-F]{4})++")
_BINARY_TYPES = ("audio/", "video/", "application/pdf")
_TEXT_TYPE = re.compile(r"text/.*|.*[/+](?:json|xml|yaml)")


def result_content(
    result: Result,
    *,
    output: ToolOutput | None = None,
    max_attached_bytes: int = MAX_ATTACHED_BYTES,
) -> dict[str, Any]:
    """Return the `content` of a tool result, and its `structuredContent` if it has any."""
    body = result.body or b""
    mime_type = media_type(result.content_type)
    headers = {name.lower(): value for name, value in (result.http or {}).get("headers", ())}
    attachments = _Attachments(f"funker://answer/{result.id}", max_attached_bytes)
    if "location" in headers and not body:
        return {"content": [text_content(f"The result is at {headers['location']}")]}
    text = _decode(body, result.content_type)
    if text is None or (body and headers.get("content-disposition", "").startswith("attachment")):
        name = re.search(r'filename="?([^";]+)', headers.get("content-disposition", ""))
        placeholder = attachments.add(body, mime_type, name[1] if name else "")
        return {"content": attachments.content or [text_content(placeholder)]}
    if mime_type.endswith("json") and not (output and output.is_text):
        text = unescape_json(text)
    shown = DATA_URL.sub(attachments.extract, text)
    content: dict[str, Any] = {"content": [text_content(shown), *attachments.content]}
    # Some clients show the model only the structured content, and older ones require an object.
    is_complete = shown == text and len(text) <= MAX_STRUCTURED_LENGTH
    if output or (mime_type == JSON and text[:1] == "{" and is_complete):
        # Clients can't parse a response with NaN or an unpaired surrogate.
        with contextlib.suppress(ValueError, RecursionError):
            is_json = mime_type.endswith("json")
            structured = output.structured(shown, is_json=is_json) if output else parse_json(text)
            json.dumps(structured, ensure_ascii=False).encode()
            if not output or len(json.dumps(structured)) <= attachments.room:
                content["structuredContent"] = structured
    return content


def text_content(text: str) -> Content:
    if (excess := len(text) - MAX_TEXT_LENGTH) > 0:
        text = f"{text[:MAX_TEXT_LENGTH]}\n… {excess} more characters were cut. Ask for a part."
    return {"type": "text", "text": _escape_surrogates(text)}


def unescape_json(text: str) -> str:
    """Replace the escapes that JSON doesn't require. Numbers and whitespace stay as they are."""
    if "\0" in text or not ("\\u" in text or "\\/" in text):
        return text
    # NUL stands for an escaped backslash meanwhile, which must not start another escape.
    text = text.replace("\\\\", "\0").replace("\\/", "/")
    return _UNICODE_ESCAPES.sub(_unescape, text).replace("\0", "\\\\")


def _unescape(escapes: re.Match[str]) -> str:
    characters = json.loads(f'"{escapes[0]}"')
    return _escape_surrogates(json.dumps(characters, ensure_ascii=False)[1:-1])


def _escape_surrogates(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()


def _decode(body: bytes, content_type: str) -> str | None:
    """Return the text of a body, or None if it is binary."""
    mime_type = media_type(content_type)
    is_binary = mime_type.startswith(_BINARY_TYPES) or (mime_type == BYTES and b"\0" in body)
    if body and (is_binary or body.startswith(b"%PDF-") or image_of(body)):
        return None
    header = Message()
    header["content-type"] = content_type
    try:
        text: str = webencodings.decode(body, header.get_content_charset("utf-8"), "strict")[0]
    except LookupError, UnicodeError:
        return None
    return text


class _Attachments:
    """Collects the images and files of one result, within the limits."""

    def __init__(self, base_uri: str, max_bytes: int) -> None:
        self.content: list[Content] = []
        self._base_uri = base_uri
        self._max_bytes = max_bytes
        self._bytes = 0
        self._text_bytes = 0
        self._pictures = 0

    @property
    def room(self) -> int:
        """How many more bytes fit into the result."""
        return self._max_bytes - self._bytes

    def extract(self, url: re.Match[str]) -> str:
        """Attach a data URL's content and return its placeholder, or return a mention unchanged."""
        before = url.string[max(0, url.start() - _MAX_KEY_LENGTH) : url.start()]
        after = url.string[url.end() : url.end() + 3]
        if not url[2] or after.startswith(("...", "…")):
            return url[0]
        try:
            data = base64.b64decode(url[2], validate=True)
        except ValueError:
            return url[0]
        mime_type = (url[1] or BYTES).lower()
        is_json_value = before.endswith('"') and not before.endswith(('\\"', '="'))
        is_whole_value = (is_json_value and after[:1] == '"') or not (before or after.strip())
        is_file = len(url[0]) >= MIN_FILE_URL_LENGTH or (
            is_whole_value and not _is_raster_type(mime_type)
        )
        if not (is_file or image_of(data)):
            return url[0]
        key = _FILE_NAME_KEY.search(before)
        return self.add(data, mime_type, key[1] if key else "")

    def add(self, data: bytes, mime_type: str, name: str) -> str:
        """Attach an image or a file if it fits. Return the text that stands for it."""
        if image := image_of(data):
            mime_type = image.mime_type
        elif data.startswith(b"%PDF-"):
            mime_type = "application/pdf"
        elif _is_raster_type(mime_type):  # clients would pass the damaged image to the model
            mime_type = BYTES
        summary = f"{mime_type}, {len(data)} bytes"
        if len(data) > self.room or len(self.content) >= MAX_ATTACHMENTS:
            return (
                f"(left out: {summary}. A result has room for {MAX_ATTACHMENTS} files and "
                f"{self._max_bytes} bytes. Ask for less, or for a link)"
            )
        self._bytes += len(data)
        encoded = base64.b64encode(data).decode()
        fits_model = image and max(image.width, image.height) <= MAX_IMAGE_PIXELS
        if fits_model and len(data) <= MAX_IMAGE_BYTES:
            self._pictures += 1
            self.content.append({"type": "image", "data": encoded, "mimeType": mime_type})
            return f"(picture {self._pictures})"
        number = len(self.content) - self._pictures + 1
        if mime_type.startswith("audio/"):
            self.content.append({"type": "audio", "data": encoded, "mimeType": mime_type})
        else:
            payload = self._text_payload(data, mime_type) or {"blob": encoded}
            resource = {"uri": self._uri(number, name), "mimeType": mime_type, **payload}
            self.content.append({"type": "resource", "resource": resource})
        return f"(file {number}: {summary})"

    def _text_payload(self, data: bytes, mime_type: str) -> dict[str, str] | None:
        if self._text_bytes + len(data) > MAX_TEXT_FILE_BYTES:
            return None
        if not _TEXT_TYPE.fullmatch(mime_type) or (text := _decode(data, mime_type)) is None:
            return None
        self._text_bytes += len(data)
        return {"text": text}

    def _uri(self, number: int, name: str) -> str:
        if name:
            return f"{self._base_uri}/{number}/{quote(name, safe='', errors='replace')}"
        return self._base_uri if number == 1 else f"{self._base_uri}/{number}"


def _is_raster_type(mime_type: str) -> bool:
    return mime_type in ("image/png", "image/jpeg", "image/gif", "image/webp")
