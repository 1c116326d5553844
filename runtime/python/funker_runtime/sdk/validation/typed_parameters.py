"""Assigns the fields of a body, query or form to a typed handler's parameters."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

from funker_runtime.codec.errors import InvalidArguments
from funker_runtime.codec.parameters import Parameters
from funker_runtime.sdk.declaration import Declaration
from funker_runtime.sdk.validation.by_schema import Schema, Schemas, field_schema
from funker_runtime.sdk.validation.validator import MAX_REPORTED_ERRORS, ArgumentValidator


class TypedParameters(Parameters):
    """The parameters as callers see them: by their aliases, and with the types of the schema."""

    def __init__(
        self, function: Callable[..., Any], declaration: Declaration | None = None
    ) -> None:
        declaration = declaration or Declaration(function)
        super().__init__(declaration.function)
        # pydantic converts the arguments, but text from a command line must stay text.
        self.plain_types = {
            name: plain
            for name, plain in self.plain_types.items()
            if (plain.items or plain).cls is str
        }
        supplied = {*self.names[: declaration.bound_count], *declaration.bound_names}
        self.files = tuple(name for name in self.files if name not in supplied)
        self.takes_kwargs = self.takes_kwargs or declaration.is_opaque
        self.validator = ArgumentValidator(declaration, files=self.files)
        self.schema = self.validator.schema
        self.schemas = Schemas(self.schema)
        self.names = tuple(self.schema["properties"])  # in the order of the signature
        self.required = [*self.schema.get("required", ())]
        self.first = next((name for name in self.names if name not in supplied), "")
        self.takes_text = self.first in self.texts
        #: The only required parameter if it is a model or a dict, or else "". A call may have its
        #: fields at the top level.
        self.model = ""
        self._model_schema: Schema = {}
        self._model_may_be_empty = False
        if len(self.required) == 1 and not self.takes_kwargs:
            options = self.schemas.options(field_schema(self.schema, self.required[0]))
            if options and all(option.get("type") == "object" for option in options):
                self.model = self.required[0]
                self._model_schema = _merged(options)
                self._model_may_be_empty = all(
                    option.get("properties") and not option.get("required") for option in options
                )
        takes_one = bool(self.first) and {*self.required} <= {self.first}
        self.takes_positional = takes_one and not self.model

    @property
    def sole_required(self) -> str:
        return "" if self.model else super().sole_required  # a body needn't name the model

    @property
    def field_names(self) -> list[str]:
        """The names that a call may have at its top level, beginning with the one for its body."""
        main = self.file or self.sole_required or self.model or self.first
        names = [main, *self.names, *self._model_schema.get("properties", ())]
        return [*dict.fromkeys(filter(None, names))]

    def accepts_fields(self, fields: Collection[str]) -> bool:  # noqa: ARG002
        return True  # a form without the file is refused, instead of becoming the file

    def with_query(self, value: dict[str, Any], query: list[tuple[str, str]]) -> dict[str, Any]:
        known_names = {*self.names, *self._model_schema.get("properties", ())}
        added = self.from_fields(field for field in query if field[0] in known_names)
        merged = added | value
        if isinstance(added.get(self.model), dict) and isinstance(merged[self.model], dict):
            merged[self.model] = added[self.model] | merged[self.model]
        return merged

    def from_object(self, fields: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments in a JSON object."""
        if not self._is_flat(fields, is_object=isinstance(fields.get(self.model), dict)):
            return fields
        others, model_fields = self._split(fields)
        if len(self.names) > 1 and not self._model_schema["additionalProperties"]:
            # The model would ignore a misspelt name of another parameter.
            unknown = model_fields.keys() - self._model_schema["properties"].keys()
            others |= {name: model_fields.pop(name) for name in sorted(unknown)}
        return others | {self.model: model_fields}

    def from_tool_call(self, fields: dict[str, Any]) -> dict[str, Any]:
        """Like `from_object`, but raises `InvalidArguments` for a field that the schema lacks."""
        arguments = self.from_object(self._from_json_texts(fields))
        if unknown := self.schemas.unknown_fields(arguments, self.schema):
            is_flat = self.model and self.model not in fields
            names = [name.removeprefix(f"{self.model}.") if is_flat else name for name in unknown]
            problems = "; ".join(f"{name} is unknown" for name in names[:MAX_REPORTED_ERRORS])
            expected = ", ".join(self.names) or "no arguments"
            raise InvalidArguments(f"invalid arguments: {problems} (the function takes {expected})")
        return arguments

    def _from_json_texts(self, fields: dict[str, Any]) -> dict[str, Any]:
        """Parse the lists and objects that a language model has sent as text."""
        return {
            name: self.schemas.from_json_text(value, field_schema(self.schema, name))
            for name, value in fields.items()
        }

    def from_python(self, fields: dict[str, Any]) -> dict[str, Any]:
        """Like `from_object`, for models that were serialized under other names than they read."""
        is_flat = self._is_flat(fields, is_object=isinstance(fields.get(self.model), dict))
        schema = field_schema(self.schema, self.model) if is_flat else self.schema
        return self.from_object(self.schemas.with_model_names(fields, schema))

    def from_fields(self, fields: Iterable[tuple[str, Any]]) -> dict[str, Any]:
        """Return the arguments in a query or form, without unknown fields and blank inputs."""
        grouped: dict[str, list[Any]] = {}
        for name, value in fields:
            grouped.setdefault(name, []).append(value)
        if not self._is_flat(grouped, is_object=grouped.get(self.model, [""])[0][:1] == "{"):
            return self._from_text(grouped, self.schema)
        others, model_fields = self._split(grouped)
        model = self._from_text(model_fields, self._model_schema)
        return self._from_text(others, self.schema) | {self.model: model}

    def from_command_line(self, fields: Iterable[tuple[str, str, Any]]) -> dict[str, Any]:
        """The schema decides whether a text such as `1` or `true` stays text, as in a query."""
        fields = [*fields]
        schemas = self._model_schema.get("properties", {}) | self.schema["properties"]
        return super().from_command_line(fields) | {
            name: self.schemas.from_text([text], schemas[name])
            for name, text, parsed in fields
            if name in schemas and isinstance(parsed, int | float)
        }

    def from_query(self, fields: Iterable[tuple[str, str]]) -> dict[str, Any]:
        return self.from_fields(fields)

    def _is_flat(self, fields: Mapping[str, Any], *, is_object: bool) -> bool:
        """Whether the model's fields are at the top level.

        `is_object` tells whether the field with the name of the model's parameter is an object.
        """
        if not self.model:
            return False
        if self.model in fields:
            return not is_object and self.model in self._model_schema["properties"]
        return self._model_may_be_empty or bool(self._split(fields)[1])

    def _split(self, fields: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the fields of the other parameters, and those of the model."""
        other_names = {*self.names} - {self.model, *self._model_schema["properties"]}
        return (
            {name: value for name, value in fields.items() if name in other_names},
            {name: value for name, value in fields.items() if name not in other_names},
        )

    def _from_text(self, grouped: Mapping[str, list[Any]], schema: Schema) -> dict[str, Any]:
        arguments = {}
        for name, values in grouped.items():
            field = field_schema(schema, name)
            is_known = name in schema["properties"] or schema.get("additionalProperties")
            # A browser sends an empty text for each input that the user has left blank.
            if is_known and not (values == [""] and self.schemas.ignores_blank(field)):
                arguments[name] = self.schemas.from_text(values, field)
        return arguments


def _merged(objects: list[Schema]) -> Schema:
    """Return a schema with the fields of all members of a union of objects."""
    fields: dict[str, list[Schema]] = {}
    for schema in objects:
        for name, field in schema.get("properties", {}).items():
            fields.setdefault(name, []).append(field)
    return {
        "properties": {name: {"anyOf": options} for name, options in fields.items()},
        "additionalProperties": objects[0].get("additionalProperties", False),
    }
