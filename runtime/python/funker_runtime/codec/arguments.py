"""From a call's body to the handler's arguments, by the handler's parameters."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from funker.protocol.messages import BYTES, JSON, media_type
from funker_runtime.codec.errors import BadBody
from funker_runtime.codec.json_body import from_json, is_json
from funker_runtime.codec.parameters import Parameters

#: The content type of forms, and of all data from `curl -d`.
FORM = "application/x-www-form-urlencoded"
#: The content type of forms with files, and of all data from `curl -F`.
MULTIPART = "multipart/form-data"


def argument(call: Mapping[str, Any], body: bytes, takes: Parameters) -> Any:
    """Return the handler's arguments by name, as a dict, or a single argument.

    Arguments by name are the fields of a JSON object, of a form, or of the query of an HTTP request
    without a body. Any other body is a single argument, as text for a parameter annotated so. The
    same goes for forms and JSON-based formats with fields unknown to the handler. A parameter for a
    file gets the field of the same name, or else the whole body.

    Raises `ValueError` if the body contradicts the content type, for HTTP a `BadBody`.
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
    """Return whether a body may contain files, which can't be read before the body is complete."""
    return media_type(content_type) == MULTIPART
