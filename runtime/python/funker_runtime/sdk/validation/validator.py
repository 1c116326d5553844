"""Validates arguments by a function's annotations, and generates their JSON schema.

One pydantic `TypeAdapter` does both, so the schema can't disagree with the validation.
"""

from __future__ import annotations

import inspect
import types
import typing
from collections.abc import Collection, Iterator, Mapping
from typing import Annotated, Any

from pydantic import Field, PydanticUserError, TypeAdapter, ValidationError, WithJsonSchema
from pydantic.json_schema import GenerateJsonSchema

from funker_runtime.codec.annotations import raw_annotations
from funker_runtime.codec.errors import InvalidArguments, UnsupportedSignature
from funker_runtime.codec.parameters import unwrapped
from funker_runtime.sdk.http import Request
from funker_runtime.sdk.validation.by_schema import Schema

#: How many invalid fields an error message lists.
MAX_REPORTED_ERRORS = 10
#: Stands in for `BinaryIO`. The runtime opens these arguments itself.
_FILE = Annotated[Any, WithJsonSchema({"type": "string", "format": "binary"})]
#: The markers of FastAPI that work as a plain `Field`.
_FASTAPI_FIELDS = ("Query", "Body", "Form", "File", "Path")
_MISSING_ERRORS = ("missing", "missing_argument", "missing_keyword_only_argument")
_UNKNOWN_ERRORS = ("unexpected_keyword_argument", "extra_forbidden")


class ArgumentValidator:
    """Validates the keyword arguments of `function`, except the `request` of the runtime.

    `files` are the parameters that take open files. Raises `UnsupportedSignature`.
    """

    def __init__(self, function: Any, *, files: Collection[str] = ()) -> None:
        function, is_bound = unwrapped(function)
        self._function_name: str = function.__name__
        declared = [*_signature(function).parameters.values()][is_bound:]
        #: Whether a parameter gets the `funker.Request`.
        self.takes_request = any(_is_request(function, parameter) for parameter in declared)
        parameters = [
            parameter.replace(
                annotation=_FILE if parameter.name in files else _annotation(function, parameter),
                kind=max(parameter.kind, parameter.KEYWORD_ONLY),
            )
            for parameter in declared
            if not _is_request(function, parameter) and parameter.kind != parameter.VAR_POSITIONAL
        ]
        for parameter in parameters:
            self._refuse_fastapi(parameter)
        #: `schema` is the JSON schema of the arguments, as an object.
        self._adapter, self.schema = self._compile(parameters)
        self.schema.setdefault("properties", {})

    def validate(self, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Return the converted arguments, with defaults. Raises `InvalidArguments`."""
        try:
            return self._adapter.validate_python(arguments)  # type: ignore[no-any-return]
        except ValidationError as error:
            problems = [self._describe(details) for details in error.errors(include_url=False)]
        if (excess := len(problems) - MAX_REPORTED_ERRORS) > 0:
            problems[MAX_REPORTED_ERRORS:] = [f"and {excess} more"]
        raise InvalidArguments(f"invalid arguments: {'; '.join(problems)}")

    def _describe(self, details: Mapping[str, Any]) -> str:
        """Describe one error. Omits the value, which may be a secret, because errors are logged."""
        path = "".join(
            f"[{part}]" if isinstance(part, int) else f".{part:.100}" for part in details["loc"]
        ).removeprefix(".")
        if details["type"] in _MISSING_ERRORS:
            return f"{path} is missing"
        if details["type"] in _UNKNOWN_ERRORS and len(details["loc"]) == 1:
            expected = ", ".join(self.schema["properties"]) or "no arguments"
            return f"{path} is unknown (the function takes {expected})"
        if details["type"] in _UNKNOWN_ERRORS:
            return f"{path} is unknown"
        if details["type"] == "string_type" and type(details["input"]) in (int, float, bool):
            return f"{path}: {details['msg']} (in JSON, text needs double quotes)"
        return f"{path}: {details['msg']}"

    def _refuse_fastapi(self, parameter: inspect.Parameter) -> None:
        """Raise for `Header()`, `Depends()` and the like, which would be ordinary arguments."""
        for part in (parameter.default, *_parts(parameter.annotation)):
            cls = part if isinstance(part, type) else type(part)
            is_fastapi = cls.__module__.startswith(("fastapi.", "starlette."))
            if is_fastapi and cls.__name__ not in _FASTAPI_FIELDS:
                raise UnsupportedSignature(
                    f"{self._function_name}: the parameter {parameter.name} uses FastAPI's "
                    f"{cls.__name__}, which @funker.typed doesn't support. Use `request.headers` "
                    "for headers and `bytes` for uploads, or deploy the app with `--port`"
                )

    def _compile(self, parameters: list[inspect.Parameter]) -> tuple[TypeAdapter[Any], Schema]:
        try:
            adapter = _adapter(parameters)
            # Generating the schema also raises for undefined references.
            return adapter, adapter.json_schema(schema_generator=_SchemaGenerator)
        except PydanticUserError as error:
            if len(parameters) > 1:
                for parameter in parameters:  # raises for the parameter that is at fault
                    self._compile([parameter])
            names = ", ".join(parameter.name for parameter in parameters)
            reason = error.message.partition(". Set `arbitrary_types_allowed")[0]
            raise UnsupportedSignature(
                f"{self._function_name}: @funker.typed can't validate the parameter {names}: "
                f"{reason}. Annotate it with a type that pydantic supports, or with `Any`"
            ) from None


def _adapter(parameters: list[inspect.Parameter]) -> TypeAdapter[Any]:
    """Return an adapter that validates a dict of arguments, and returns it instead of calling."""

    def collect(**arguments: Any) -> dict[str, Any]:
        return arguments

    collect.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    collect.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return TypeAdapter(collect)  # type: ignore[arg-type]


def _signature(function: Any) -> inspect.Signature:
    """Return the signature without annotations, whose evaluation can fail from Python 3.14 on."""
    bare = types.FunctionType(
        function.__code__, {}, argdefs=function.__defaults__, closure=function.__closure__
    )
    bare.__kwdefaults__ = function.__kwdefaults__
    return inspect.signature(bare)


def _annotation(function: Any, parameter: inspect.Parameter) -> Any:
    annotation = raw_annotations(function).get(parameter.name, Any)
    holder = types.SimpleNamespace(__annotations__={parameter.name: annotation})
    try:
        hints = typing.get_type_hints(holder, function.__globals__, include_extras=True)
    except NameError as error:
        raise UnsupportedSignature(
            f"{function.__name__}: @funker.typed can't resolve the annotation of {parameter.name}: "
            f"{error}. Import the name at the top of the module, outside of `if TYPE_CHECKING`"
        ) from None
    return _with_description(hints[parameter.name])


def _with_description(annotation: Any) -> Any:
    """Turn `Annotated[int, "text"]` into a description, which pydantic would ignore."""
    texts = [item for item in getattr(annotation, "__metadata__", ()) if isinstance(item, str)]
    return Annotated[annotation, Field(description=texts[0])] if texts else annotation


def _is_request(function: Any, parameter: inspect.Parameter) -> bool:
    """Whether the parameter is `request`, and isn't annotated as something else."""
    if parameter.name != "request":
        return False
    try:
        annotation = _annotation(function, parameter)
    except UnsupportedSignature:  # imported only for type checkers
        return True
    return annotation is Any or any(part is Request for part in _parts(annotation))


def _parts(annotation: Any) -> Iterator[Any]:
    """Yield an annotation, and all types and metadata within it."""
    yield annotation
    for argument in typing.get_args(annotation):
        yield from _parts(argument)


class _SchemaGenerator(GenerateJsonSchema):
    """Generates a compact schema. It is stored in a label, and sent to language models."""

    ignored_warning_kinds = {"skipped-choice", "non-serializable-default"}  # noqa: RUF012

    def field_title_should_be_set(self, schema: Any) -> bool:  # noqa: ARG002
        return False

    def get_title_from_name(self, name: str) -> str:  # noqa: ARG002
        return ""

    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> Schema:  # noqa: ARG002
        return {}

    def kw_arguments_schema(self, arguments: Any, var_kwargs_schema: Any) -> Schema:
        schema = super().kw_arguments_schema(arguments, var_kwargs_schema)
        for field in schema["properties"].values():
            if not field.get("title"):
                field.pop("title", None)
        return schema
