"""Validates and filters a handler's result by its return annotation, and generates its schema."""

from __future__ import annotations

import copy
import functools
import operator
import sys
import types
import typing
from collections import abc
from collections.abc import AsyncIterator, Callable, Container, Iterator, Mapping
from typing import Any

from pydantic import PydanticUserError, TypeAdapter, ValidationError
from pydantic_core import to_jsonable_python

from funker.protocol.response import Response
from funker.util import json_values, standard_types
from funker.util.typed_json import Unsupported
from funker_runtime.codec.annotations import is_file, is_text, raw_annotations
from funker_runtime.codec.errors import InvalidResult, UnsupportedSignature
from funker_runtime.codec.parameters import unwrapped
from funker_runtime.codec.results import BYTES_LIKE
from funker_runtime.sdk.validation.by_schema import Schema
from funker_runtime.sdk.validation.validator import (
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
        except (ValueError, Unsupported) as error:
            raise InvalidResult(f"invalid result: {error}") from None
        if self.kind != "json" and isinstance(value, (str, *BYTES_LIKE)):
            return value
        # An instance of a model isn't validated again, so only its serializer notices a field that
        # was assigned a wrong type. Its message would quote the value.
        dump = functools.partial(self._adapter.dump_python, value, by_alias=True, warnings="error")
        try:
            fields = json_values.pydantic_fields(dump, self._adapter.core_schema)
        except json_values.BinaryBesideSerializer as error:
            raise InvalidResult(f"invalid result: {error}") from None
        except ValueError:
            problem = "a field of a model has a value of the wrong type, or its serializer fails"
            raise InvalidResult(f"invalid result: {problem}") from None
        fields = _with_standard_types(fields, value)
        return json_values.AsJson(fields) if isinstance(fields, str) else fields


def _with_standard_types(fields: Any, value: Any) -> Any:
    """Return pydantic's JSON `fields`, with the standard types of `value` outside of its models."""
    if hasattr(type(value), "__funker_file__") and fields == value.reference():
        return value
    if isinstance(value, dict | list | tuple | set | frozenset):
        is_dict = isinstance(value, dict)
        if not isinstance(fields, dict if is_dict else list) or len(fields) != len(value):
            return fields  # a serializer has changed the structure
        if isinstance(value, dict) and isinstance(fields, dict):
            keys = map(_restored_key, fields, value)
            return dict(
                zip(keys, map(_with_standard_types, fields.values(), value.values()), strict=True)
            )
        items = [*map(_with_standard_types, fields, value)]
        if isinstance(value, list | tuple):
            return tuple(items) if isinstance(value, tuple) else items
        try:
            return frozenset(items) if isinstance(value, frozenset) else set(items)
        except TypeError:  # models have become dicts
            return items
    # A text that doesn't restore the value stays, because a serializer may have masked it.
    is_text = type(fields) is str and not isinstance(value, str)
    return (is_text and standard_types.spelled(value, fields)) or fields


def _restored_key(name: str, key: Any) -> Any:
    is_unchanged = type(key) is not str and name in to_jsonable_python({key: None})
    return key if is_unchanged else name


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
