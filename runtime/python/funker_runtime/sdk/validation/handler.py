"""Converts a call's arguments, calls a `funker.typed` function, and checks its result."""

from __future__ import annotations

import contextlib
import copy
import json
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any

from funker.protocol.messages import BYTES, JSON, media_type
from funker_runtime.codec.arguments import FORM, decode_body, is_multipart, query_beside
from funker_runtime.codec.caller_errors import accepts_http_exceptions, as_caller_error
from funker_runtime.codec.errors import InvalidArguments
from funker_runtime.codec.json_body import is_json
from funker_runtime.codec.multipart import as_file
from funker_runtime.codec.parameters import unwrapped
from funker_runtime.codec.results import EncodedResult
from funker_runtime.invocation.handler import CallableHandler, is_async, to_result, to_result_async
from funker_runtime.sdk.declaration import Declaration
from funker_runtime.sdk.http import Request, is_from_gateway
from funker_runtime.sdk.validation import mislabelled
from funker_runtime.sdk.validation.by_schema import BYTES_FORMATS, SENT_AS, field_schema
from funker_runtime.sdk.validation.result_type import ResultType
from funker_runtime.sdk.validation.typed_parameters import TypedParameters


class TypedHandler(CallableHandler):
    """A handler with `@funker.typed`. Raises `UnsupportedSignature`."""

    def __init__(self, handler: Callable[..., Any], declaration: Declaration) -> None:
        self.function = declaration.function
        self.is_async = is_async(handler)
        self._handler = handler
        self._parameters = TypedParameters(handler, declaration)
        #: The same parameters, for bodies that have named arguments instead of a file's content.
        self._named_parameters = copy.copy(self._parameters)
        self._named_parameters.files = ()
        self._takes_request = self._parameters.validator.takes_request
        schema_text = json.dumps(self._parameters.schema)
        self._has_bytes = any(f'"format": "{name}"' in schema_text for name in BYTES_FORMATS)
        self._has_renamed_fields = f'"{SENT_AS}"' in schema_text
        inner, is_bound = unwrapped(self.function)
        code = inner.__code__
        first = is_bound + declaration.bound_count
        self._positional_only = code.co_varnames[first : code.co_posonlyargcount]
        self._result_type = ResultType(self.function)

    def reads_stream(self, content_type: str) -> bool:
        return bool(self._parameters.file) and not is_multipart(content_type)

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        with self._caller_errors():
            return to_result(self._checked(self.run(call, body)), call)

    async def handle_async(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        with self._caller_errors():
            return await to_result_async(self._checked(self.run(call, body)), call)

    def run(self, call: Mapping[str, Any], body: bytes) -> Any:
        arguments = self._parameters.validator.validate(self._arguments(call, body))
        if self._takes_request:
            arguments["request"] = Request(call, body)
        positional = [arguments.pop(name) for name in self._positional_only if name in arguments]
        return self._handler(*positional, **arguments)

    @contextlib.contextmanager
    def _caller_errors(self) -> Iterator[None]:
        """Raise a `CallerError` in place of an `HTTPException`."""
        token = accepts_http_exceptions.set(True)
        try:
            yield
        except Exception as error:
            if (caller_error := as_caller_error(error)) and caller_error is not error:
                raise caller_error from error
            raise
        finally:
            accepts_http_exceptions.reset(token)

    def _checked(self, returned: Any) -> Any:
        if hasattr(returned, "__await__"):
            return self._checked_async(returned)
        return self._result_type.filtered(returned)

    async def _checked_async(self, returned: Awaitable[Any]) -> Any:
        accepts_http_exceptions.set(True)  # the event loop of a startup hook has an older context
        return self._checked(await returned)

    def _arguments(self, call: Mapping[str, Any], body: bytes) -> dict[str, Any]:
        """Return the call's arguments by name, ready for validation."""
        parameters = self._parameters
        if self._takes_request and not (parameters.names or parameters.takes_kwargs):
            return {}
        value = self._named_beside_files(call, body) if parameters.files else None
        if value is None:
            value = decode_body(call, body, parameters)
            self._refuse_mislabelled(call, body, value)
        arguments = self._by_name(call, value)
        if query := query_beside(call, body, parameters):
            arguments = parameters.with_query(arguments, query)
        if self._takes_request and not parameters.takes_kwargs:  # it has the others in `request`
            arguments = {name: arguments[name] for name in parameters.names if name in arguments}
        if self._has_bytes:
            arguments = {name: self._with_bytes(name, value) for name, value in arguments.items()}
        return arguments

    def _refuse_mislabelled(self, call: Mapping[str, Any], body: bytes, value: Any) -> None:
        """Raise `InvalidArguments` if a body with named arguments has become one `value`."""
        parameters = self._parameters
        body_type = media_type(call["content_type"])
        if parameters.files:
            is_whole = body_type in (JSON, FORM) or not (
                is_json(body_type) or is_multipart(body_type)
            )
        else:
            is_whole = isinstance(value, str | bytes) and not is_json(body_type)
        if not is_whole or not (names := parameters.field_names):
            return
        options = parameters.schemas.options(field_schema(parameters.schema, names[0]))
        is_binary = any(option.get("format") in BYTES_FORMATS for option in options)
        if (body_type == BYTES and is_binary) or ("http" not in call and body_type != JSON):
            return  # the sender has chosen to send opaque data
        if problem := mislabelled.problem_of(body, body_type, names, is_binary=is_binary):
            advice = f"as {BYTES}" if is_binary else "as a JSON string"
            hint = f"If the whole body is the value of {names[0]}, send it {advice}."
            raise InvalidArguments(f"invalid arguments: {problem}. {hint}")

    def _named_beside_files(self, call: Mapping[str, Any], body: bytes) -> dict[str, Any] | None:
        """Return the named arguments in a body, or None if the body is the content of a file."""
        parameters = self._parameters
        body_type = media_type(call["content_type"])
        is_optional = parameters.file not in (parameters.required or ())
        if "source" in call:
            return None
        if not body or (body == b"{}" and body_type == JSON):
            # `{}` is what Python callers and tools send for no arguments.
            return {} if is_optional or (body and "http" not in call) else None
        if body_type not in (JSON, FORM):
            return None
        try:
            fields = decode_body(call, body, self._named_parameters)
        except ValueError:
            return None
        if not isinstance(fields, dict) or fields.keys().isdisjoint(parameters.names):
            return None
        return fields if is_optional or parameters.file in fields else None

    def _by_name(self, call: Mapping[str, Any], value: Any) -> dict[str, Any]:
        parameters = self._parameters
        if isinstance(value, dict):
            if "is_tool" in call:
                return parameters.from_tool_call(value)
            if self._has_renamed_fields and not is_from_gateway(call):
                return parameters.from_python(value)
            return parameters.from_object(value)
        if (
            name := parameters.file
            or parameters.model
            or parameters.sole_required
            or parameters.first
        ):
            if self._has_renamed_fields and not is_from_gateway(call):
                return parameters.from_python({name: value})
            return {name: value}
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
        return as_file(value)
