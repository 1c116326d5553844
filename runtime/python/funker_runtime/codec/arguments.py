"""Decodes a call's body into the handler's arguments, according to the handler's parameters."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from funker.protocol.messages import JSON, media_type
from funker.protocol.values import restored
from funker_runtime.codec.errors import BadBody, mark_invalid_arguments
from funker_runtime.codec.json_body import from_json, is_json
from funker_runtime.codec.parameters import Parameters

#: The content type of forms, which `curl -d` also sends for any data.
FORM = "application/x-www-form-urlencoded"
#: The content type of forms with files, which `curl -F` sends.
MULTIPART = "multipart/form-data"


def decode_arguments(call: Mapping[str, Any], body: bytes, parameters: Parameters) -> Any:
    """Return the handler's keyword arguments as a dict, or else its single positional argument.

    The arguments of the body and of the query are merged, and converted by their annotations.
    Raises `InvalidArguments`, and the errors of `decode_body`.
    """
    value = decode_body(call, body, parameters)
    if query := query_beside(call, body, parameters):
        value = parameters.with_query(value, query)
    return parameters.converted(value)


def query_beside(
    call: Mapping[str, Any], body: bytes, parameters: Parameters
) -> list[tuple[str, str]]:
    """Return the fields of the query, unless `decode_body` has used them. Raises `BadBody`."""
    if not (
        (http := call.get("http"))
        and http["query"]
        and (body or parameters.files or "spooled" in call)
    ):
        return []
    from funker.protocol.arguments import form_fields

    try:
        return form_fields(http["query"])
    except ValueError as error:
        raise BadBody(str(error)) from None


def decode_body(call: Mapping[str, Any], body: bytes, parameters: Parameters) -> Any:
    """Return keyword arguments as a dict, or else a single positional argument.

    Keyword arguments come from the fields of a JSON object, of a form, or of the query string of an
    HTTP request without a body. Any other body is one positional argument, decoded to text if the
    parameter is annotated as `str`. So is a form or JSON-based format whose fields don't match the
    handler's parameters. A file parameter gets the field of the same name, or else the whole body.

    Raises `ValueError` if the body doesn't match its content type (`BadBody` for HTTP requests).
    """
    try:
        return _decode_body(call, body, parameters)
    except ValueError as error:
        if call.get("http"):
            raise BadBody(str(error)) from None
        mark_invalid_arguments(error)
        raise


def _decode_body(call: Mapping[str, Any], body: bytes, parameters: Parameters) -> Any:
    body_type = media_type(call["content_type"])
    if "spooled" in call:
        return _from_spooled(call, body_type, parameters)
    if parameters.files:
        return _as_file(call, body, body_type, parameters)
    http = call.get("http")
    if not body and http and http["query"]:
        from funker.protocol.arguments import form_fields

        return parameters.from_query(form_fields(http["query"]))
    if not body and not _is_empty_argument(body_type, http, parameters):
        return {}
    decoded = None
    if body and is_json(body_type):
        value = restored(from_json(body), call.get("types", ""))
        if "has_text_arguments" in call and isinstance(value, dict):
            from funker.protocol.arguments import json_fields

            return parameters.from_command_line(json_fields(body.decode("utf-8-sig")))
        if "types" in call and isinstance(value, dict) and {*map(type, value)} - {str}:
            if not parameters.first:
                raise ValueError("the names of arguments must be text")
            return {parameters.first: value}
        if body_type == JSON or not isinstance(value, dict) or parameters.accepts_fields(value):
            return value
    elif body and body_type == FORM:
        from funker_runtime.codec import forms

        decoded = forms.read(body, parameters)
    elif body_type == MULTIPART:
        from funker_runtime.codec import multipart

        decoded = multipart.read(call, body, parameters)
    if decoded is not None:
        return decoded
    if parameters.takes_text:
        try:
            return body.decode("utf-8-sig")
        except UnicodeDecodeError:
            raise ValueError("the body isn't UTF-8, but the handler takes text") from None
    if parameters.first in parameters.stored_files:
        from funker_runtime.codec import multipart

        file = multipart.File(body)
        file.name = ""
        file.content_type = call["content_type"]
        return file
    return body


def _from_spooled(call: Mapping[str, Any], body_type: str, parameters: Parameters) -> Any:
    """Decode a body that `large_uploads` has received: a form, or the content of one file."""
    from funker_runtime.codec import multipart

    body = call["spooled"]
    if body_type == MULTIPART and (fields := multipart.read(call, body, parameters)) is not None:
        return fields
    if parameters.first not in parameters.stored_files:
        raise ValueError(f"send the file as a form's field {min(parameters.stored_files)!r}")
    return body.file(0, body.size, "", call["content_type"])


def _is_empty_argument(
    body_type: str, http: Mapping[str, Any] | None, parameters: Parameters
) -> bool:
    """Return whether an empty body is an argument, such as an empty file in a PUT."""
    is_put = http is not None and http["method"] == "PUT"
    if not parameters.takes_positional:
        return False
    if is_json(body_type):
        return is_put and bool(parameters.sole_required)
    if body_type == FORM:
        return bool(parameters.sole_required)
    return is_put or http is None or parameters.required is None or bool(parameters.sole_required)


def _as_file(call: Mapping[str, Any], body: bytes, body_type: str, parameters: Parameters) -> Any:
    from funker_runtime.codec import multipart, request_stream

    fields: Any = None
    if body_type == MULTIPART:
        fields = multipart.read(call, body, parameters)
        if fields is None:
            raise ValueError(f"the form has no field {parameters.file!r}, which the handler takes")
    elif is_json(body_type) and f'"{parameters.file}"'.encode() in body:
        with contextlib.suppress(ValueError):  # a file with a wrong content type is still a file
            fields = restored(from_json(body), call.get("types", ""))
    if not isinstance(fields, dict) or (parameters.file not in fields and body_type != MULTIPART):
        file = request_stream.open_body(call, body, for_handler=True)
        return file if parameters.file == parameters.first else {parameters.file: file}
    for name in parameters.files:
        if name in fields:
            fields[name] = multipart.as_file(fields[name])
    return fields


def is_multipart(content_type: str) -> bool:
    """Return whether the body is a multipart form, which can't be parsed until it is complete."""
    return media_type(content_type) == MULTIPART
