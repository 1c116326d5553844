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
from funker.spec.signature import BODIES, Signature

#: Length limit of a text result, about 25,000 tokens. Clients reject or truncate longer ones.
MAX_TEXT = 100_000
#: JSON up to this length is sent twice: as text, and as `structuredContent`.
MAX_STRUCTURED = 20_000
_DATA_URL = re.compile(r"data:([\w.+-]+/[\w.+-]+)?(?:;[\w=.-]+)*?;base64,([A-Za-z0-9+/=]*)")
#: Magic bytes of the image formats that LLMs accept.
_PICTURES = {
    "image/png": rb"\x89PNG",
    "image/jpeg": rb"\xff\xd8\xff",
    "image/gif": rb"GIF8",
    "image/webp": rb"(?s)RIFF....WEBP",
}
_BUSY = "Nothing was done. Try again in a moment."
_UNKNOWN = "The function may have run. Try again only if it is safe to run twice."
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
    files = [each.name for each in parameters if each.type in BODIES and each.name in arguments]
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
        kind, data = _bytes_of(value) if name in files else ("", json.dumps(value).encode())
        head += f'; filename="{name}"\r\ncontent-type: {kind}' if kind else ""
        body += f"{head}\r\n\r\n".encode() + data + b"\r\n"
    return f"multipart/form-data; boundary={boundary}", body + f"--{boundary}--\r\n".encode()


def _bytes_of(text: str | None) -> tuple[str, bytes]:
    found = _DATA_URL.fullmatch(text or "")
    return (
        (found[1] or BYTES, base64.b64decode(found[2])) if found else (BYTES, (text or "").encode())
    )


def failure(*lines: str) -> dict[str, Any]:
    """Return an error result that a model can act on. Clients show only the text of errors."""
    return {"content": [_text("\n".join(filter(None, lines)))], "isError": True}


def tool_result(outcome: Result | Error) -> dict[str, Any]:
    if isinstance(outcome, Error):
        advice = _ADVICE.get(outcome.code, _BUSY if outcome.retry_safe else _UNKNOWN)
        return failure(outcome.message, advice)
    return {**_answer(outcome), "isError": bool(outcome.http and outcome.http["status"] >= 400)}


def _answer(result: Result) -> dict[str, Any]:
    body = result.body or b""
    kind = media_type(result.content_type)
    kind = next((name for name, start in _PICTURES.items() if re.match(start, body)), kind)
    if kind in _PICTURES or kind.startswith("audio/"):
        data = base64.b64encode(body).decode()
        return {"content": [{"type": kind.partition("/")[0], "data": data, "mimeType": kind}]}
    try:
        text = body.decode()
    except UnicodeDecodeError:
        blob = base64.b64encode(body).decode()
        resource = {"uri": f"funker://answer/{result.id}", "mimeType": kind, "blob": blob}
        return {"content": [{"type": "resource", "resource": resource}]}
    pictures: list[Content] = []

    def take_out(url: re.Match[str]) -> str:  # a model can't read base64
        if url[1] not in _PICTURES:
            return url[0]
        pictures.append({"type": "image", "data": url[2], "mimeType": url[1]})
        return f"(picture {len(pictures)})"

    content: dict[str, Any] = {"content": [_text(_DATA_URL.sub(take_out, text)), *pictures]}
    # Some clients show the model only the structured content, and older ones require an object.
    if kind == JSON and text[:1] == "{" and not pictures and len(text) <= MAX_STRUCTURED:
        with contextlib.suppress(ValueError, RecursionError):
            content["structuredContent"] = parse_json(text)  # NaN would make the response invalid
    return content


def _text(text: str) -> Content:
    if (rest := len(text) - MAX_TEXT) > 0:
        text = f"{text[:MAX_TEXT]}\n… {rest} more characters were cut. Ask for a part."
    return {"type": "text", "text": text}
