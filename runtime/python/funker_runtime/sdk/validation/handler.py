"""Converts a call's arguments, and calls a `funker.typed` function."""

from __future__ import annotations

import copy
import io
import json
from collections.abc import Callable, Mapping
from typing import Any

from funker.protocol.arguments import form_fields
from funker.protocol.messages import JSON, media_type
from funker_runtime.codec.arguments import FORM, decode_arguments, is_multipart
from funker_runtime.codec.errors import BadBody, InvalidArguments
from funker_runtime.codec.multipart import as_file
from funker_runtime.codec.parameters import unwrapped
from funker_runtime.invocation.handler import CallableHandler, is_async
from funker_runtime.sdk.http import Request
from funker_runtime.sdk.validation.by_schema import BYTES_FORMATS, field_schema
from funker_runtime.sdk.validation.typed_parameters import TypedParameters


class TypedHandler(CallableHandler):
    """A function with `@funker.typed`. Raises `UnsupportedSignature`."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.is_async = is_async(function)
        self._parameters = TypedParameters(function)
        #: The same parameters, for bodies that have named arguments instead of a file's content.
        self._named_parameters = copy.copy(self._parameters)
        self._named_parameters.files = ()
        self._takes_request = self._parameters.validator.takes_request
        schema_text = json.dumps(self._parameters.schema)
        self._has_bytes = any(f'"format": "{name}"' in schema_text for name in BYTES_FORMATS)
        inner, is_bound = unwrapped(function)
        code = inner.__code__
        self._positional_only = code.co_varnames[is_bound : code.co_posonlyargcount]

    def reads_stream(self, content_type: str) -> bool:
        return bool(self._parameters.file) and not is_multipart(content_type)

    def run(self, call: Mapping[str, Any], body: bytes) -> Any:
        arguments = self._parameters.validator.validate(self._arguments(call, body))
        if self._takes_request:
            arguments["request"] = Request(call, body)
        positional = [arguments.pop(name) for name in self._positional_only]
        return self.function(*positional, **arguments)

    def _arguments(self, call: Mapping[str, Any], body: bytes) -> dict[str, Any]:
        """Return the call's arguments by name, ready for validation."""
        parameters = self._parameters
        if self._takes_request and not (parameters.names or parameters.takes_kwargs):
            return {}
        value = self._named_beside_files(call, body) if parameters.files else None
        arguments = self._by_name(
            decode_arguments(call, body, parameters) if value is None else value
        )
        if (http := call.get("http")) and http["query"] and (body or parameters.files):
            arguments = parameters.with_query(arguments, _query_fields(http["query"]))
        if self._takes_request and not parameters.takes_kwargs:  # it has the others in `request`
            arguments = {name: arguments[name] for name in parameters.names if name in arguments}
        if self._has_bytes:
            arguments = {name: self._with_bytes(name, value) for name, value in arguments.items()}
        return arguments

    def _named_beside_files(self, call: Mapping[str, Any], body: bytes) -> dict[str, Any] | None:
        """Return the named arguments in a body, or None if the body is the content of a file."""
        parameters = self._parameters
        body_type = media_type(call["content_type"])
        is_optional = parameters.file not in (parameters.required or ())
        if "source" in call:
            return None
        if not body or (body == b"{}" and body_type == JSON):
            return {} if is_optional else None
        if body_type not in (JSON, FORM):
            return None
        try:
            fields = decode_arguments(call, body, self._named_parameters)
        except ValueError:
            return None
        if not isinstance(fields, dict) or fields.keys().isdisjoint(parameters.names):
            return None
        return fields if is_optional or parameters.file in fields else None

    def _by_name(self, value: Any) -> dict[str, Any]:
        parameters = self._parameters
        if isinstance(value, dict):
            return parameters.from_object(value)
        if name := parameters.file or parameters.model or parameters.sole_required:
            return {name: value}
        if parameters.first:
            return {parameters.first: value}
        if self._takes_request:
            return {}
        raise InvalidArguments("invalid arguments: the function takes none, or only named ones")

    def _with_bytes(self, name: str, value: Any) -> Any:
        """Return an argument with its data URLs decoded, and as a file if it is declared so."""
        parameters = self._parameters
        try:
            value = parameters.schemas.with_bytes(value, field_schema(parameters.schema, name))
        except InvalidArguments as error:
            raise InvalidArguments(f"invalid arguments: {name}: {error.message}") from None
        if name not in parameters.files or hasattr(value, "read"):
            return value
        return io.BytesIO(value) if isinstance(value, bytes) else as_file(value)


def _query_fields(query: str) -> list[tuple[str, str]]:
    try:
        return form_fields(query)
    except ValueError as error:
        raise BadBody(str(error)) from None
