"""Converts a call's arguments, and calls a `funker.typed` function."""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Mapping
from typing import Any

from funker.protocol.arguments import form_fields
from funker.protocol.messages import media_type
from funker_runtime.codec.arguments import decode_arguments, is_multipart
from funker_runtime.codec.errors import BadBody, InvalidArguments
from funker_runtime.codec.json_body import is_json
from funker_runtime.codec.parameters import unwrapped
from funker_runtime.invocation.handler import CallableHandler, is_async
from funker_runtime.sdk.http import Request
from funker_runtime.sdk.validation.by_schema import decode_data_url
from funker_runtime.sdk.validation.typed_parameters import TypedParameters


class TypedHandler(CallableHandler):
    """A function with `@funker.typed`. Raises `UnsupportedSignature`."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self.is_async = is_async(function)
        self._parameters = TypedParameters(function)
        self._has_bytes = '"format": "binary"' in json.dumps(self._parameters.schema)
        inner, is_bound = unwrapped(function)
        code = inner.__code__
        names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
        self._takes_request = "request" in names
        self._positional_only = names[is_bound : code.co_posonlyargcount]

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
        arguments = self._by_name(decode_arguments(call, body, parameters))
        if (http := call.get("http")) and http["query"] and (body or "source" in call):
            arguments = self._query_arguments(http["query"]) | arguments
        if self._takes_request and not parameters.takes_kwargs:  # it has the others in `request`
            arguments = {name: arguments[name] for name in parameters.names if name in arguments}
        if not self._has_bytes:
            return arguments
        if is_json(media_type(call["content_type"])):
            for name in parameters.files:
                if type(file := arguments.get(name)) is io.BytesIO:
                    arguments[name] = _decoded_file(file)
        return parameters.schemas.with_bytes(arguments, parameters.schema)  # type: ignore[no-any-return]

    def _by_name(self, value: Any) -> dict[str, Any]:
        parameters = self._parameters
        if isinstance(value, dict):
            return parameters.from_object(value)
        if name := parameters.model or parameters.sole_required or parameters.first:
            return {name: value}
        if self._takes_request:
            return {}
        raise InvalidArguments("invalid arguments: the function takes none, or only named ones")

    def _query_arguments(self, query: str) -> dict[str, Any]:
        """Return the arguments in the query of a request that also has a body."""
        parameters = self._parameters
        try:
            fields = form_fields(query)
        except ValueError as error:
            raise BadBody(str(error)) from None
        return parameters.from_fields(field for field in fields if field[0] in parameters.names)


def _decoded_file(file: io.BytesIO) -> io.BytesIO:
    """Return a file with the bytes of the data URL in `file`, if that is what it contains."""
    data = decode_data_url(file.getvalue().decode("latin-1"))
    return io.BytesIO(data) if isinstance(data, bytes) else file
