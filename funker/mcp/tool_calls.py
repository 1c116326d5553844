"""Converts MCP tool arguments to a call's body, and the call's outcome to a tool result. Pure."""

from __future__ import annotations

import base64
import contextlib
import json
import re
import secrets
from collections.abc import Mapping
from typing import Any

from funker.protocol.arguments import parse_json
from funker.protocol.messages import BYTES, JSON, Error, Result, media_type
from funker.spec.signature import BODY_ANNOTATIONS, Signature

#: Length limit of a text result, about 25,000 tokens. Clients reject or truncate longer ones.
MAX_TEXT_LENGTH = 100_000
#: JSON up to this length is sent twice: as text, and as `structuredContent`.
MAX_STRUCTURED_LENGTH = 20_000
_DATA_URL = re.compile(r"data:([\w.+-]+/[\w.+-]+)?(?:;[\w=.-]+)*?;base64,([A-Za-z0-9+/=]*)")
#: Magic bytes of the image formats that LLMs accept.
_IMAGE_SIGNATURES = {
    "image/png": rb"\x89PNG",
    "image/jpeg": rb"\xff\xd8\xff",
    "image/gif": rb"GIF8",
    "image/webp": rb"(?s)RIFF....WEBP",
}
_RETRY_SAFE_ADVICE = "Nothing was done. Try again in a moment."
_RETRY_UNSAFE_ADVICE = "The function may have run. Try again only if it is safe to run twice."
#: Advice for the model, by error code.
_ADVICE = {
    "function_error": "Check the arguments. The same ones will probably fail again.",
    "function_timeout": "Ask for less at a time.",
    "payload_too_large": "Send less, or ask for less.",
    "cancelled": "",
    **dict.fromkeys(
        ("init_failed", "unauthorized", "function_not_found"),
        "Trying again won't help. Tell the user.",
    ),
}

Content = dict[str, Any]


def body_for(arguments: Mapping[str, Any], signature: Signature) -> tuple[str, bytes]:
    """Return a call's content type and body. Raises `ValueError` for an invalid data URL."""
    parameters = signature.parameters or ()
    files = [
        parameter.name
        for parameter in parameters
        if parameter.type in BODY_ANNOTATIONS and parameter.name in arguments
    ]
    if signature.takes_body and arguments:
        (value,) = arguments.values()
        return _bytes_of(value) if files else (JSON, json.dumps(value).encode())
    if not files:
        return JSON, json.dumps(arguments).encode()
    boundary = secrets.token_hex(16)
    body = b""
    for name, value in arguments.items():
        quoted = json.dumps(name, ensure_ascii=False)  # form field names are UTF-8
        head = f"--{boundary}\r\ncontent-disposition: form-data; name={quoted}"
        content_type, data = _bytes_of(value) if name in files else ("", json.dumps(value).encode())
        head += f'; filename="{name}"\r\ncontent-type: {content_type}' if content_type else ""
        body += f"{head}\r\n\r\n".encode() + data + b"\r\n"
    return f"multipart/form-data; boundary={boundary}", body + f"--{boundary}--\r\n".encode()


def _bytes_of(text: str | None) -> tuple[str, bytes]:
    data_url = _DATA_URL.fullmatch(text or "")
    return (
        (data_url[1] or BYTES, base64.b64decode(data_url[2]))
        if data_url
        else (BYTES, (text or "").encode())
    )


def failure(*lines: str) -> dict[str, Any]:
    """Return an error result that a model can act on. Clients show only the text of errors."""
    return {"content": [_text("\n".join(filter(None, lines)))], "isError": True}


def tool_result(outcome: Result | Error) -> dict[str, Any]:
    if isinstance(outcome, Error):
        advice = _ADVICE.get(
            outcome.code, _RETRY_SAFE_ADVICE if outcome.retry_safe else _RETRY_UNSAFE_ADVICE
        )
        return failure(outcome.message, advice)
    return {
        **_result_content(outcome),
        "isError": bool(outcome.http and outcome.http["status"] >= 400),
    }


def _result_content(result: Result) -> dict[str, Any]:
    body = result.body or b""
    mime_type = media_type(result.content_type)
    mime_type = next(
        (name for name, magic in _IMAGE_SIGNATURES.items() if re.match(magic, body)), mime_type
    )
    if mime_type in _IMAGE_SIGNATURES or mime_type.startswith("audio/"):
        data = base64.b64encode(body).decode()
        return {
            "content": [{"type": mime_type.partition("/")[0], "data": data, "mimeType": mime_type}]
        }
    try:
        text = body.decode()
    except UnicodeDecodeError:
        blob = base64.b64encode(body).decode()
        resource = {"uri": f"funker://answer/{result.id}", "mimeType": mime_type, "blob": blob}
        return {"content": [{"type": "resource", "resource": resource}]}
    images: list[Content] = []

    def extract_image(url: re.Match[str]) -> str:  # a model can't read base64
        if url[1] not in _IMAGE_SIGNATURES:
            return url[0]
        images.append({"type": "image", "data": url[2], "mimeType": url[1]})
        return f"(picture {len(images)})"

    content: dict[str, Any] = {"content": [_text(_DATA_URL.sub(extract_image, text)), *images]}
    # Some clients show the model only the structured content, and older ones require an object.
    if mime_type == JSON and text[:1] == "{" and not images and len(text) <= MAX_STRUCTURED_LENGTH:
        with contextlib.suppress(ValueError, RecursionError):
            content["structuredContent"] = parse_json(text)  # NaN would make the response invalid
    return content


def _text(text: str) -> Content:
    if (excess := len(text) - MAX_TEXT_LENGTH) > 0:
        text = f"{text[:MAX_TEXT_LENGTH]}\n… {excess} more characters were cut. Ask for a part."
    return {"type": "text", "text": text}
