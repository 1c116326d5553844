"""Describes the operations of one function, according to its signature. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.gateway.api.openapi.components import Components
from funker.gateway.api.openapi.platform_paths import ANY_REQUEST, ANY_RESPONSE, ERROR_CONTENT, FILE
from funker.mcp import docstrings
from funker.mcp.portable_schema import resolve, variants_of
from funker.mcp.schema_repair import repair
from funker.mcp.tool_schema import arguments_schema
from funker.protocol.messages import BYTES, JSON
from funker.spec.signature import Signature
from funker.spec.signature_schema import Schema

_MULTIPART = "multipart/form-data"
_SUCCESSES = {
    "200": "The function's result",
    "201": "The result, if the function has set this status",
    "202": "The result, if the function has set this status",
}
_ERRORS = {
    "400": "The arguments are invalid",
    "401": "The token is missing, or may not call the function",
    "404": "The function has reported that something wasn't found, or it was removed",
    "4XX": "Another error of the caller",
    "5XX": "The function or the platform has failed",
}
_SCALAR_TYPES = ("string", "integer", "number", "boolean")


def path_item(function: str, signature: Signature, components: Components) -> dict[str, Any]:
    """Return the POST operation, and a GET operation if a query can have the arguments."""
    summary, _, details = docstrings.description(signature.doc).partition("\n")
    arguments = _Arguments(function, signature, components)
    body = arguments.request_body()  # first, so that the models of arguments keep their names
    common = {
        "summary": summary or f"Call the function {function}.",
        "description": details.strip(),
        "responses": _responses(function, signature, components),
    }
    item: dict[str, Any] = {"post": {"operationId": function, **common, "requestBody": body}}
    if (query := arguments.query_parameters()) is not None:
        item["get"] = {"operationId": f"{function}_get", **common, "parameters": query}
    return item


def _responses(function: str, signature: Signature, components: Components) -> dict[str, Any]:
    result = repair(signature.result_schema).schema
    schema = components.add(result, result.get("$defs", {}), function=function, suffix="Output")
    content = {
        "json": {JSON: {"schema": schema}},
        "items": {JSON: {"schema": {"type": "array", "items": schema}}},
        "text": {"text/plain": {"schema": {"type": "string"}}},
        "bytes": {BYTES: {"schema": FILE}},
    }.get(signature.result_kind, ANY_RESPONSE)
    # Any handler can return an error page of its own.
    error_content: dict[str, Any] = ERROR_CONTENT | {"*/*": {"schema": {}}}
    errors = {
        status: {"description": text, "content": error_content} for status, text in _ERRORS.items()
    }
    return {
        status: {"description": text, "content": content} for status, text in _SUCCESSES.items()
    } | errors


class _Arguments:
    """A function's arguments, as a request body and as a query."""

    def __init__(self, function: str, signature: Signature, components: Components) -> None:
        self._function = function
        self._signature = signature
        self._components = components
        # An approximate schema has its classes inline. As references, they get their names.
        schema: Schema = {"$defs": {}, **arguments_schema(signature, with_references=True)}
        descriptions = docstrings.parameter_descriptions(signature.doc)
        self._fields: dict[str, Schema] = {
            name: {**field, "description": descriptions[name]} if descriptions.get(name) else field
            for name, field in schema.get("properties", {}).items()
        }
        self._schema = {**schema, "properties": self._fields}

    def request_body(self) -> dict[str, Any]:
        if self._signature.parameters is None and not self._signature.schema:
            return {"content": ANY_REQUEST}
        has_files = any(map(self._file_schema, self._fields.values()))
        if self._signature.takes_body and len(self._fields) == 1:
            (field,) = self._fields.values()
            kind, schema = (BYTES, FILE) if has_files else (JSON, self._named(field))
        elif has_files:
            properties = {
                name: self._file_schema(field) or self._named(_without_null(field))
                for name, field in self._fields.items()
            }
            kind, schema = _MULTIPART, self._named(self._schema) | {"properties": properties}
        else:
            kind, schema = JSON, self._named(self._sole_model() or self._schema)
        is_required = bool(self._schema.get("required"))
        return {"required": is_required, "content": {kind: {"schema": schema}}}

    def query_parameters(self) -> list[dict[str, Any]] | None:
        """Return the parameters that fit into a query, or None if a required one doesn't."""
        if self._signature.takes_body or self._signature.parameters is None:
            return None
        schema = resolve(self._sole_model() or self._schema, self._schema)
        required = schema.get("required", ())
        fields = {
            name: field for name, field in schema["properties"].items() if self._fits_query(field)
        }
        if not fields.keys() >= {*required}:
            return None
        return [
            {
                "name": name,
                "in": "query",
                "required": name in required,
                "schema": self._named(_without_null(field)),
            }
            for name, field in fields.items()
        ]

    def _named(self, schema: Schema) -> Schema:
        return self._components.add(schema, self._schema["$defs"], function=self._function)

    def _sole_model(self) -> Schema | None:
        """Return a typed handler's only parameter if it is a model, which may be the whole body."""
        signature = self._signature
        if not signature.is_typed or signature.takes_more or len(self._fields) != 1:
            return None
        ((name, field),) = self._fields.items()
        fields = resolve(field, self._schema).get("properties")
        is_model = "$ref" in field and fields and name not in fields
        return field if is_model and name in self._schema.get("required", ()) else None

    def _options(self, schema: Schema) -> list[Schema]:
        """Return the members of a union except null, or else the schema itself, resolved."""
        schema = resolve(schema, self._schema)
        options = [resolve(variant, self._schema) for variant in variants_of(schema)] or [schema]
        return [option for option in options if option.get("type") != "null"]

    def _file_schema(self, field: Schema) -> Schema | None:
        """Return the schema of a form's field if it is a file or a list of files."""
        description = {"description": field["description"]} if "description" in field else {}
        for option in self._options(field):
            if "binary" in (field.get("format"), option.get("format")):
                return FILE | description
            if isinstance(items := option.get("items"), dict) and items.get("format") == "binary":
                return {"type": "array", "items": FILE, **description}
        return None

    def _fits_query(self, field: Schema) -> bool:
        options = self._options(field)
        # Only a typed handler makes a list of a field that occurs once.
        if self._signature.is_typed and len(options) == 1 and options[0].get("items"):
            options = self._options(options[0]["items"])
        return not self._file_schema(field) and all(map(_is_scalar, options))


def _is_scalar(schema: Schema) -> bool:
    """Whether a schema is that of a scalar, or has no type."""
    return schema.get("type", "string") in _SCALAR_TYPES and not variants_of(schema)


def _without_null(field: Mapping[str, Any]) -> Schema:
    """Remove `null`, which a form or a query can't express. A client omits the field instead."""
    members = [member for member in field.get("anyOf", ()) if member.get("type") != "null"]
    others = {keyword: value for keyword, value in field.items() if keyword != "anyOf"}
    if len(members) == 1:
        return {**members[0], **others}
    return {**others, "anyOf": members} if members else dict(field)
