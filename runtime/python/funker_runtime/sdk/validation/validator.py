"""Validates arguments by a function's annotations, and generates their JSON schema.

One pydantic `TypeAdapter` does both, so the schema can't disagree with the validation.
"""

from __future__ import annotations

import inspect
import types
import typing
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Annotated, Any

from pydantic import Field, PydanticUserError, TypeAdapter, ValidationError, WithJsonSchema
from pydantic.json_schema import GenerateJsonSchema

from funker_runtime.codec.annotations import raw_annotations
from funker_runtime.codec.errors import InvalidArguments, UnsupportedSignature
from funker_runtime.codec.parameters import unwrapped
from funker_runtime.sdk.declaration import Declaration
from funker_runtime.sdk.http import Request
from funker_runtime.sdk.validation.by_schema import SENT_AS, Schema

#: How many invalid fields an error message lists.
MAX_REPORTED_ERRORS = 10
#: Stands in for `BinaryIO`. The runtime opens these arguments itself.
_FILE = Annotated[Any, WithJsonSchema({"type": "string", "format": "binary"})]
#: The markers of FastAPI that work as a plain `Field`.
_FASTAPI_FIELDS = ("Query", "Body", "Form", "File", "Path")
#: The default of a parameter whose argument the handler's wrapper may supply.
_ABSENT = object()
_MISSING_ERRORS = ("missing", "missing_argument", "missing_keyword_only_argument")
_UNKNOWN_ERRORS = ("unexpected_keyword_argument", "extra_forbidden")


class ArgumentValidator:
    """Validates the keyword arguments of a function, except the `request` of the runtime.

    `files` are the parameters that take open files. Raises `UnsupportedSignature`.
    """

    def __init__(self, declaration: Declaration, *, files: Collection[str] = ()) -> None:
        function, is_bound = unwrapped(declaration.function)
        self._function_name: str = function.__name__
        self._is_opaque = declaration.is_opaque
        declared = [*_signature(function).parameters.values()][is_bound:]
        positional = [each for each in declared if each.kind < each.VAR_POSITIONAL]
        declared = [each for each in declared if each not in positional[: declaration.bound_count]]
        #: Whether a parameter gets the `funker.Request`.
        self.takes_request = any(_is_request(function, parameter) for parameter in declared)
        parameters = [
            self._resolved(declaration, parameter, is_file=parameter.name in files)
            for parameter in declared
            if not _is_request(function, parameter) and parameter.kind != parameter.VAR_POSITIONAL
        ]
        if self._is_opaque and all(each.kind != each.VAR_KEYWORD for each in parameters):
            others = inspect.Parameter("funker_others", inspect.Parameter.VAR_KEYWORD)
            parameters.append(others.replace(annotation=Any))
        #: `schema` is the JSON schema of the arguments, as an object.
        self._adapter, self.schema = self._compile(parameters)
        self.schema.setdefault("properties", {})

    def validate(self, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Return the converted arguments, with defaults. Raises `InvalidArguments`."""
        try:
            converted = self._adapter.validate_python(arguments)
        except ValidationError as error:
            problems = describe_errors(error.errors(include_url=False), self.schema["properties"])
            raise InvalidArguments(f"invalid arguments: {problems}") from None
        return {name: value for name, value in converted.items() if value is not _ABSENT}

    def _resolved(
        self, declaration: Declaration, parameter: inspect.Parameter, *, is_file: bool
    ) -> inspect.Parameter:
        """Return a keyword parameter with its type. One that a wrapper may supply is optional."""
        function, _ = unwrapped(declaration.function)
        parameter = parameter.replace(kind=max(parameter.kind, parameter.KEYWORD_ONLY))
        is_required = (
            parameter.default is parameter.empty and parameter.kind < parameter.VAR_KEYWORD
        )
        is_bound = parameter.name in declaration.bound_names
        if is_bound or (self._is_opaque and is_required):
            parameter = parameter.replace(default=_ABSENT)
        try:
            annotation = _FILE if is_file else resolve_annotation(function, parameter.name)
            parameter = parameter.replace(annotation=annotation)
            self._refuse_fastapi(parameter)
            if is_bound or self._is_opaque:
                self._compile([parameter])
        except UnsupportedSignature:
            if not (is_bound or self._is_opaque):
                raise
            return parameter.replace(annotation=Any)  # such as a database connection
        return parameter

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
            return adapter, adapter.json_schema(schema_generator=SchemaGenerator)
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


def describe_errors(
    errors: Iterable[Mapping[str, Any]], expected: Collection[str] | None = None
) -> str:
    """Describe the invalid fields. Omits their values, which may be secrets: errors are logged.

    `expected` are the function's parameters, if the error is about its arguments.
    """
    problems = [_describe(details, expected) for details in errors]
    if (excess := len(problems) - MAX_REPORTED_ERRORS) > 0:
        problems[MAX_REPORTED_ERRORS:] = [f"and {excess} more"]
    return "; ".join(problems)


def _describe(details: Mapping[str, Any], expected: Collection[str] | None) -> str:
    path = "".join(
        f"[{part}]" if isinstance(part, int) else f".{part:.100}" for part in details["loc"]
    ).removeprefix(".")
    if details["type"] in _MISSING_ERRORS:
        return f"{path} is missing"
    if details["type"] in _UNKNOWN_ERRORS and len(details["loc"]) == 1 and expected is not None:
        return f"{path} is unknown (the function takes {', '.join(expected) or 'no arguments'})"
    if details["type"] in _UNKNOWN_ERRORS:
        return f"{path} is unknown"
    is_unquoted = details["type"] == "string_type" and type(details["input"]) in (int, float, bool)
    advice = " (in JSON, text needs double quotes)" if is_unquoted and expected else ""
    return f"{path}: {details['msg']}{advice}".removeprefix(": ")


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


def resolve_annotation(function: Any, name: str) -> Any:
    """Return the type of a parameter, or of `return`. Raises `UnsupportedSignature`."""
    annotation = raw_annotations(function).get(name, Any)
    holder = types.SimpleNamespace(__annotations__={name: annotation})
    try:
        hints = typing.get_type_hints(holder, function.__globals__, include_extras=True)
    except NameError as error:
        raise UnsupportedSignature(
            f"{function.__name__}: @funker.typed can't resolve the annotation of {name}: "
            f"{error}. Import the name at the top of the module, outside of `if TYPE_CHECKING`"
        ) from None
    return _with_description(hints[name])


def _with_description(annotation: Any) -> Any:
    """Turn `Annotated[int, "text"]` into a description, which pydantic would ignore."""
    texts = [item for item in getattr(annotation, "__metadata__", ()) if isinstance(item, str)]
    return Annotated[annotation, Field(description=texts[0])] if texts else annotation


def _is_request(function: Any, parameter: inspect.Parameter) -> bool:
    """Whether the parameter is `request`, and isn't annotated as something else."""
    if parameter.name != "request":
        return False
    try:
        annotation = resolve_annotation(function, parameter.name)
    except UnsupportedSignature:  # imported only for type checkers
        return True
    return annotation is Any or any(part is Request for part in _parts(annotation))


def _parts(annotation: Any) -> Iterator[Any]:
    """Yield an annotation, and all types and metadata within it."""
    yield annotation
    for argument in typing.get_args(annotation):
        yield from _parts(argument)


class SchemaGenerator(GenerateJsonSchema):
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

    def bytes_schema(self, schema: Any) -> Schema:
        generated = super().bytes_schema(schema)
        if self.mode == "serialization":  # text or a data URL. OpenAPI's `binary` means a file
            return {"type": "string"}
        is_base64 = getattr(self._config, "val_json_bytes", "") == "base64"
        return generated | {"format": "base64url" if is_base64 else "binary"}

    def model_fields_schema(self, schema: Any) -> Schema:
        fields = [
            (field.get("serialization_alias", name), name, field.get("validation_alias"))
            for name, field in schema["fields"].items()
        ]
        return super().model_fields_schema(schema) | self._sent_as(fields)

    def dataclass_args_schema(self, schema: Any) -> Schema:
        fields = [
            (field["name"], field["name"], field.get("validation_alias"))
            for field in schema["fields"]
        ]
        return super().dataclass_args_schema(schema) | self._sent_as(fields)

    def _sent_as(self, fields: list[tuple[str, str, Any]]) -> Schema:
        """Return `SENT_AS` for fields, each with its serialized name, its name and its alias."""
        paths = {}
        for sent_name, name, alias in fields:
            path = [alias or name] if isinstance(alias, str | None) else alias
            choices = path if isinstance(path[0], list) else [path]
            if [sent_name] not in choices:
                paths[sent_name] = choices[0]
        return {SENT_AS: paths} if paths and self.mode == "validation" else {}
