"""Converts MCP tool arguments to a call's body, and the call's outcome to a tool result. Pure."""

from __future__ import annotations

import base64
import json
import secrets
from collections.abc import Mapping, Sequence
from typing import Any

from funker.mcp.error_codes import error_details
from funker.mcp.result_content import (
    DATA_URL,
    MAX_ATTACHED_BYTES,
    result_content,
    text_content,
    unescape_json,
)
from funker.mcp.tool_output import ToolOutput
from funker.mcp.tool_schema import is_file
from funker.protocol.errors import CALLER_STATUSES, BadRequest, FunctionError
from funker.protocol.messages import BYTES, JSON, TEXT, Error, Part, Result
from funker.spec.signature import Signature

#: Length limit of a progress message, in bytes of the chunk that it shows.
_MAX_PROGRESS_BYTES = 1000
#: The runtime parses bodies whose content type ends like this, instead of passing the bytes.
_PARSED_TYPES = ("json", "x-www-form-urlencoded", "multipart/form-data")
CORRECT_ARGUMENTS_ADVICE = "Nothing was done. Correct the arguments."
_RETRY_SAFE_ADVICE = "Nothing was done. Try again in a moment."
_RETRY_UNSAFE_ADVICE = "The function may have run. Try again only if it is safe to run twice."
_NOT_STRUCTURED = (
    "The function has succeeded, but its result is too large for structured content, or doesn't "
    "match the tool's output schema. Don't repeat a call that changes something. The result:"
)
#: Advice for the model, by error code.
_ADVICE = {
    "bad_request": CORRECT_ARGUMENTS_ADVICE,
    "function_error": "Check the arguments. The same ones will probably fail again.",
    "function_timeout": "Ask for less at a time.",
    "payload_too_large": "Send less, or ask for less.",
    "cancelled": "",
    **dict.fromkeys(
        ("init_failed", "unauthorized", "function_not_found"),
        "Trying again won't help. Tell the user.",
    ),
}


def body_for(arguments: Mapping[str, Any], signature: Signature) -> tuple[str, bytes]:
    """Return a call's content type and body. Raises `ValueError` for an invalid data URL."""
    parameters = signature.parameters or ()
    files = [parameter.name for parameter in parameters if is_file(parameter)]
    if signature.takes_body and len(arguments) == 1:
        (value,) = arguments.values()
        if not files or value is None:
            return JSON, json.dumps(value).encode()
        content_type, data = _bytes_of(value)
        return BYTES if content_type.lower().endswith(_PARSED_TYPES) else content_type, data
    if signature.takes_body and files and not arguments:
        return JSON, b""  # a program would take `{}` for the file
    files = [name for name in files if arguments.get(name) is not None]
    if signature.is_typed or not files:  # a typed handler decodes data URLs itself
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


def _bytes_of(text: object) -> tuple[str, bytes]:
    if not isinstance(text, str):
        raise ValueError("it has to be a string")
    if data_url := DATA_URL.fullmatch(text):
        return data_url[1] or BYTES, base64.b64decode(data_url[2])
    return BYTES, text.encode()


def invalid_arguments(*lines: str) -> dict[str, Any]:
    """Return the error result for arguments with which the handler hasn't run."""
    return _failure(_text(*lines), BadRequest.code, retry_safe=True)


def tool_result(
    outcome: Result | Error,
    *,
    output: ToolOutput | None = None,
    max_attached_bytes: int = MAX_ATTACHED_BYTES,
) -> dict[str, Any]:
    if isinstance(outcome, Error):
        return _error_result(outcome)
    if outcome.http and (status := outcome.http["status"]) >= 400:
        content = result_content(outcome, max_attached_bytes=max_attached_bytes)
        if output:  # some clients check even an error against the schema
            content.pop("structuredContent", None)
        code = BadRequest.code if status in CALLER_STATUSES else FunctionError.code
        return _failure(content, code, retry_safe=False, status=status)
    content = result_content(outcome, output=output, max_attached_bytes=max_attached_bytes)
    if output and "structuredContent" not in content:  # clients would discard the whole result
        explained = {"content": [text_content(_NOT_STRUCTURED), *content["content"]]}
        return _failure(explained, FunctionError.code, retry_safe=False)
    return {**content, "isError": False}


def _error_result(error: Error) -> dict[str, Any]:
    if error.status:  # the handler has run, and its message is meant for the caller
        message = error.message or f"The call has failed with status {error.status}."
        return _failure(_text(message), error.code, retry_safe=False, status=error.status)
    if error.invalid_arguments:
        return invalid_arguments(error.message, CORRECT_ARGUMENTS_ADVICE)
    default_advice = _RETRY_SAFE_ADVICE if error.retry_safe else _RETRY_UNSAFE_ADVICE
    advice = _ADVICE.get(error.code, default_advice)
    return _failure(_text(error.message, advice), error.code, retry_safe=error.retry_safe)


def _text(*lines: str) -> dict[str, Any]:
    return {"content": [text_content("\n".join(filter(None, lines)))]}


def _failure(
    content: Mapping[str, Any], code: str, *, retry_safe: bool, status: int = 0
) -> dict[str, Any]:
    """Return an error result. A model sees only its content, and a program reads the code."""
    details = error_details(code, retry_safe=retry_safe, status=status)
    return {**content, "isError": True, "_meta": details}


def is_cancelled_by_client(outcome: Result | Error) -> bool:
    """Return whether a CANCEL ended the call. The same code reports a gateway that was too slow."""
    return (
        isinstance(outcome, Error)
        and outcome.code == "cancelled"
        and "cancelled" in outcome.message
    )


def joined_result(head: Part, chunks: Sequence[bytes]) -> Result:
    """Join the chunks of a streamed result."""
    body = b"[%b]" % b",".join(chunks) if head.items else b"".join(chunks)
    # A program's stream gets its type from the first chunk, which doesn't tell JSON from text.
    content_type = JSON if head.content_type == TEXT and _is_json(body) else head.content_type
    return Result(id=head.id, content_type=content_type, http=head.http, body=body)


def progress_message(head: Part, chunk: bytes) -> str:
    text = chunk[:_MAX_PROGRESS_BYTES].decode(errors="replace")
    return unescape_json(text) if head.items else text


def _is_json(body: bytes) -> bool:
    try:
        return isinstance(json.loads(body), dict | list | str)
    except ValueError, RecursionError:
        return False
