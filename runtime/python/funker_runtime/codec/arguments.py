"""Decodes a call's body into the handler's arguments, according to the handler's parameters."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from funker.protocol.messages import BYTES, JSON, media_type
from funker_runtime.codec.errors import BadBody
from funker_runtime.codec.json_body import from_json, is_json
from funker_runtime.codec.parameters import Parameters

#: The content type of forms, which `curl -d` also sends for any data.
FORM = "application/x-www-form-urlencoded"
#: The content type of forms with files, which `curl -F` sends.
MULTIPART = "multipart/form-data"


def argument(call: Mapping[str, Any], body: bytes, takes: Parameters) -> Any:
    """Return the handler's keyword arguments as a dict, or else its single positional argument.

    Keyword arguments come from the fields of a JSON object, of a form, or of the query string of an
    HTTP request without a body. Any other body is one positional argument, decoded to text if the
    parameter is annotated as `str`. So is a form or JSON-based format whose fields don't match the
    handler's parameters. A file parameter gets the field of the same name, or else the whole body.

    Raises `ValueError` if the body doesn't match its content type (`BadBody` for HTTP requests).
    """
    try:
        return _argument(call, body, takes)
    except ValueError as error:
        if call.get("http"):
            raise BadBody(str(error)) from None
        raise


def _argument(call: Mapping[str, Any], body: bytes, takes: Parameters) -> Any:
    kind = media_type(call["content_type"])
    if takes.files:
        return _as_file(call, body, kind, takes)
    http = call.get("http")
    if not body and http and http["query"]:
        from funker.protocol.arguments import from_form

        return from_form(http["query"], takes.largest)
    if not body and not _is_empty_argument(kind, http, takes):
        return {}
    found = None
    if body and is_json(kind):
        value = from_json(body)
        if kind == JSON or not isinstance(value, dict) or takes.knows(value):
            return value
    elif body and kind == FORM:
        from funker_runtime.codec import forms

        found = forms.read(body, takes)
    elif kind == MULTIPART:
        from funker_runtime.codec import multipart

        found = multipart.read(call["content_type"], body, takes)
    if found is not None:
        return found
    if takes.takes_text and (http or kind != BYTES):  # programs mean bytes when they send bytes
        try:
            return body.decode("utf-8-sig")
        except UnicodeDecodeError:
            raise ValueError("the body isn't UTF-8, but the handler takes text") from None
    return body


def _is_empty_argument(kind: str, http: Mapping[str, Any] | None, takes: Parameters) -> bool:
    """Return whether an empty body is an argument, such as an empty file in a PUT."""
    is_put = http is not None and http["method"] == "PUT"
    if not takes.takes_value:
        return False
    if is_json(kind):
        return is_put and bool(takes.only)
    if kind == FORM:
        return bool(takes.only)
    return is_put or http is None or takes.required is None or bool(takes.only)


def _as_file(call: Mapping[str, Any], body: bytes, kind: str, takes: Parameters) -> Any:
    from funker_runtime.codec import multipart, request_stream

    named: Any = None
    if kind == MULTIPART:
        named = multipart.read(call["content_type"], body, takes)
        if named is None:
            raise ValueError(f"the form has no field {takes.file!r}, which the handler takes")
    elif is_json(kind) and f'"{takes.file}"'.encode() in body:
        with contextlib.suppress(ValueError):  # a file with a wrong content type is still a file
            named = from_json(body)
    if not isinstance(named, dict) or (takes.file not in named and kind != MULTIPART):
        file = request_stream.opened(call, body, for_handler=True)
        return file if takes.file == takes.first else {takes.file: file}
    for name in takes.files:
        if name in named:
            named[name] = multipart.opened(named[name])
    return named


def is_form(content_type: str) -> bool:
    """Return whether the body is a multipart form, which can't be parsed until it is complete."""
    return media_type(content_type) == MULTIPART
