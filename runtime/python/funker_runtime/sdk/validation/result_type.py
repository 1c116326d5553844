"""Validates and filters a handler's result by its return annotation, and generates its schema."""

from __future__ import annotations

import copy
import functools
import operator
import sys
import types
import typing
import warnings
from collections import abc
from collections.abc import AsyncIterator, Callable, Container, Iterator, Mapping
from typing import Any

from pydantic import PydanticUserError, TypeAdapter, ValidationError

from funker.protocol.messages import JSON
from funker.util import fast_json, json_values
from funker_runtime.codec.annotations import is_file, is_text, raw_annotations
from funker_runtime.codec.errors import InvalidResult, UnsupportedSignature
from funker_runtime.codec.parameters import unwrapped
from funker_runtime.codec.results import BYTES_LIKE, EncodedResult
from funker_runtime.sdk.http import Response
from funker_runtime.sdk.validation.by_schema import Schema, Schemas
from funker_runtime.sdk.validation.validator import (
    MAX_REPORTED_ERRORS,
    SchemaGenerator,
    describe_errors,
    resolve_annotation,
)

_STREAM_TYPES = (
    abc.Iterator, abc.Iterable, abc.Generator,
    abc.AsyncIterator, abc.AsyncIterable, abc.AsyncGenerator,
)  # fmt: skip
#: A handler's own data has the names of a model's fields, not their aliases. From pydantic 2.11 on.
_BY_NAME: dict[str, Any] = (
    {"by_name": True} if "by_name" in TypeAdapter.validate_python.__code__.co_varnames else {}
)


class ResultType:
    """The return annotation of `function`. Raises `UnsupportedSignature`."""

    def __init__(self, function: Any) -> None:
        function, _ = unwrapped(function)
        self._function_name: str = function.__name__
        has_annotation = "return" in raw_annotations(function)
        members = [*_members(resolve_annotation(function, "return") if has_annotation else Any)]
        members = [member for member in members if not _is_response_type(member)]
        files = [member for member in members if is_file(member)]
        streams = [member for member in members if _is_stream_type(member)]
        values = [member for member in members if member not in files + streams]
        self._takes_files = bool(files)
        self._takes_lists = any(_origin(stream) is abc.Iterable for stream in streams)
        self._is_declared = bool(members) and Any not in members
        try:
            self._value = _Type(values) if values else None
            items = [(*typing.get_args(stream), Any)[0] for stream in streams]
            self._item = _Type(items) if items else None
        except PydanticUserError as error:
            reason = error.message.partition(". Set `arbitrary_types_allowed")[0]
            raise UnsupportedSignature(
                f"{self._function_name}: @funker.typed can't validate the result: {reason}. "
                "Annotate it with a type that pydantic supports, such as `list[float]` for an array"
            ) from None
        #: As `result_kind` and `result_schema` in `funker.spec.signature.Signature`.
        self.kind, self.schema = self._describe()

    def filtered(self, result: Any) -> Any:
        """Return a result with only its declared fields. Raises `InvalidResult`."""
        result = _from_starlette(result)
        if not self._is_declared:
            return result
        if isinstance(result, Response):
            # Text, bytes and files are a body that the handler has encoded itself.
            is_encoded = isinstance(result.body, (str, *BYTES_LIKE)) or _is_open_file(result.body)
            if result.status >= 300 or result.body is None or is_encoded:
                return result
            response = copy.copy(result)
            response.body = self.filtered(result.body)
            return response
        if self._takes_files and _is_open_file(result):
            return result
        if self._item and _is_stream(result):
            return _mapped(result, self._item.filtered)
        if self._value:
            return self._value.filtered(result)
        if self._item and self._takes_lists and isinstance(result, abc.Iterable):
            return _mapped(iter(result), self._item.filtered)
        raise InvalidResult("invalid result: the annotation declares a stream or a file")

    @property
    def has_fields(self) -> bool:
        """Whether the annotation names the fields of an object."""
        return any("$defs" in declared.schema for declared in (self._value, self._item) if declared)

    def watched(self, result: Any, undeclared: list[str]) -> Any:
        """Return the result. A stream adds the undeclared fields of its first item to the list."""
        if (declared := self._item) is None or not _is_stream(result) or _is_open_file(result):
            return result
        is_first = True

        def watch(item: Any) -> Any:
            nonlocal is_first
            if is_first and not isinstance(item, (str, *BYTES_LIKE)):
                is_first = False
                try:
                    item = json_values.to_json_value(item)
                except (TypeError, ValueError, RecursionError):
                    return item  # the encoder reports it
                undeclared.extend(declared.undeclared_fields(item))
                return json_values.AsJson(item)
            return item

        return _mapped(result, watch)

    def warning(self, result: EncodedResult, undeclared: list[str]) -> str:
        """Return the warning for an unfiltered result with undeclared fields, or else ""."""
        head, body = result
        is_success = head.get("http", {"status": 200})["status"] < 300
        if self._value and is_success and head["content_type"] == JSON and body[:1] in (b"{", b"["):
            try:
                undeclared = undeclared or self._value.undeclared_fields(fast_json.loads(body))
            except (ValueError, RecursionError):  # a body that the handler has encoded itself
                return ""
        if not undeclared:
            return ""
        return (
            f"{self._function_name} has returned fields that its return annotation lacks, and its "
            f"caller got them: {', '.join(undeclared[:MAX_REPORTED_ERRORS])}. "
            "Filter them out with `@funker.typed(result=True)`"
        )

    def _describe(self) -> tuple[str, Schema]:
        kinds = {"bytes"} if self._takes_files else set()
        if self._value:
            kinds.add(self._value.kind)
        if self._item:
            kinds.add("items" if self._item.kind == "json" else self._item.kind)
        kind = kinds.pop() if len(kinds) == 1 and self._is_declared else ""
        declared = {"json": self._value, "items": self._item}.get(kind)
        return kind, declared.schema if declared else {}


class _Type:
    """The type of a whole result, or of each item of a stream: the union of `members`."""

    def __init__(self, members: list[Any]) -> None:
        annotation = functools.reduce(operator.or_, members)
        self._adapter: TypeAdapter[Any] = TypeAdapter(annotation)
        # Unlike `json_schema`, this keeps the name of a model at the top.
        roots, definitions = TypeAdapter.json_schemas(
            [("", "serialization", self._adapter)], schema_generator=SchemaGenerator
        )
        self.schema: Schema = {**roots["", "serialization"], **definitions}
        self._schemas = Schemas(self.schema)
        members = [*_members(annotation)]
        self._takes_bytes = any(map(_is_bytes, members))
        #: `text`, `bytes` or `json`. Empty if that depends on the value.
        self.kind = "json"
        if all(is_text(_bare(member)) for member in members):
            self.kind = "text"
        elif self._takes_bytes or Any in members:
            self.kind = "bytes" if all(map(_is_bytes, members)) else ""

    def filtered(self, value: Any) -> Any:
        try:
            value = _without_numpy(value) if "numpy" in sys.modules else value
            value = self._adapter.validate_python(value, from_attributes=True, **_BY_NAME)
        except ValidationError as error:
            names = {*_texts_in(self._adapter.core_schema)}
            problems = describe_errors(_without_values(each, names) for each in error.errors())
            raise InvalidResult(f"invalid result: {problems}") from None
        except ValueError as error:
            raise InvalidResult(f"invalid result: {error}") from None
        if self.kind != "json" and isinstance(value, (str, *BYTES_LIKE)):
            return value
        # An instance of a model isn't validated again, so only its serializer notices a field that
        # was assigned a wrong type. Its message would quote the value.
        dump = functools.partial(self._adapter.dump_python, value, by_alias=True, warnings="error")
        try:
            fields = self._dumped(dump)
        except ValueError:
            problem = "a field of a model has a value of the wrong type, or its serializer fails"
            raise InvalidResult(f"invalid result: {problem}") from None
        return json_values.AsJson(fields) if isinstance(fields, str) else fields

    def _dumped(self, dump: Callable[..., Any]) -> Any:
        try:
            return json_values.with_exact_values(dump(mode="json"), dump, keeps_nan=True)
        except ValueError:  # the JSON mode refuses `bytes` that aren't UTF-8
            fields = dump()
        # A serializer with an `info` argument can depend on the mode, too.
        serializers = json_values.own_serializers(self._adapter.core_schema)
        if any(json_values.is_json_only(each) or each.get("info_arg") for each in serializers):
            raise InvalidResult(f"invalid result: {json_values.BINARY_BESIDE_SERIALIZER}")
        return json_values.with_text_for_bytes(fields)

    def undeclared_fields(self, value: Any) -> list[str]:
        return self._schemas.unknown_fields(value, self.schema)


def unenforced_result_type(function: Any) -> ResultType | None:
    """Return the result's type if a result can have fields that it lacks. Never raises."""
    annotation = raw_annotations(unwrapped(function)[0]).get("return")
    if any(annotation is plain for plain in (None, str, bytes, int, float, bool, dict, list)):
        return None
    try:
        with warnings.catch_warnings(action="ignore"):
            result_type = ResultType(function)
    except Exception:  # noqa: BLE001 - without the option, any annotation is allowed
        return None
    return result_type if result_type.has_fields else None


def _without_values(details: Mapping[str, Any], names: Container[str]) -> Mapping[str, Any]:
    """Remove what an error may quote of the result: keys of dicts, and the text of exceptions."""
    path = [part if isinstance(part, int) or part in names else "*" for part in details["loc"]]
    message = details["msg"]
    if not details.get("ctx", {}).keys().isdisjoint({"error", "tag"}):
        message = f"the value is refused ({details['type']})"
    return {**details, "loc": path, "msg": message}


def _texts_in(core_schema: Any) -> Iterator[str]:
    """Yield the strings in a schema, which include the names of its fields and classes."""
    if isinstance(core_schema, str | type):
        yield getattr(core_schema, "__name__", str(core_schema))
    elif isinstance(core_schema, dict | list | tuple):
        for item in core_schema.items() if isinstance(core_schema, dict) else core_schema:
            yield from _texts_in(item)


def _from_starlette(result: Any) -> Any:
    """Convert a response of Starlette or FastAPI, whose attributes would be read as a model's."""
    cls = getattr(sys.modules.get("starlette.responses"), "Response", None)
    if cls is None or not isinstance(result, cls):
        return result
    response: Any = result
    if not hasattr(response, "body") or response.background:
        raise InvalidResult(
            f"invalid result: a {type(result).__name__} with a stream, a file or a background task "
            "can't be sent. Return a `funker.Response`"
        )
    headers = [pair for pair in response.headers.items() if pair[0] != "content-length"]
    return Response(response.body, status=response.status_code, headers=headers)


def _without_numpy(value: Any) -> Any:
    """Convert NumPy's values, which pydantic would take for floats, whatever their type or unit."""
    if type(value) is dict:
        return {key: _without_numpy(item) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(_without_numpy, value))
    return json_values.to_json_value(value) if type(value).__module__ == "numpy" else value


def _members(annotation: Any) -> Iterator[Any]:
    """Yield the members of a union, or else the annotation itself."""
    if typing.get_origin(annotation) in (typing.Union, types.UnionType):
        yield from typing.get_args(annotation)
    else:
        yield Any if annotation is object else annotation


def _bare(annotation: Any) -> Any:
    return annotation.__origin__ if hasattr(annotation, "__metadata__") else annotation


def _is_bytes(annotation: Any) -> bool:
    """Whether the type is raw bytes. pydantic's `Base64Bytes` has an encoder, and is JSON."""
    is_encoded = any(hasattr(item, "encoder") for item in getattr(annotation, "__metadata__", ()))
    return _bare(annotation) is bytes and not is_encoded


def _origin(annotation: Any) -> Any:
    return typing.get_origin(annotation) or annotation


def _is_response_type(annotation: Any) -> bool:
    classes = (Response, getattr(sys.modules.get("starlette.responses"), "Response", Response))
    return any(cls in classes for cls in getattr(annotation, "__mro__", ()))


def _is_stream_type(annotation: Any) -> bool:
    return _origin(annotation) in _STREAM_TYPES


def _is_stream(value: Any) -> bool:
    return hasattr(value, "__next__") or hasattr(value, "__anext__")


def _is_open_file(value: Any) -> bool:
    return _is_stream(value) and hasattr(value, "read")


def _mapped(items: Any, convert: Callable[[Any], Any]) -> Iterator[Any] | AsyncIterator[Any]:
    if hasattr(items, "__anext__"):
        return (convert(item) async for item in items)
    return map(convert, items)
