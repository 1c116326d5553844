"""Converts Python type annotations to JSON Schema, without importing or running any code. Pure."""

from __future__ import annotations

import ast
from collections.abc import Mapping, Sequence
from typing import Any

from funker.spec.parse.python_syntax import parse_expression

Schema = dict[str, Any]
#: Schemas of the classes and type aliases that a module defines, by name.
Types = Mapping[str, Schema]

_NAMES_BY_JSON_TYPE = {
    "integer": "int",
    "number": "float Decimal",
    "boolean": "bool",
    "string": "str bytes Path BinaryIO IO",
    "array": "list List tuple Tuple set Set frozenset Sequence Iterable Collection",
    "object": "dict Dict Mapping MutableMapping",
}
_BUILTIN_SCHEMAS: dict[str, Schema] = {
    **{
        name: {"type": kind}
        for kind, names in _NAMES_BY_JSON_TYPE.items()
        for name in names.split()
    },
    **{name: {"type": "string", "format": name.lower()} for name in ("date", "time", "UUID")},
    "datetime": {"type": "string", "format": "date-time"},
}
_NULL = {"type": "null"}
#: JSON Schema keywords for the arguments of pydantic's `Field`.
_KEYWORDS = {
    "ge": "minimum",
    "gt": "exclusiveMinimum",
    "le": "maximum",
    "lt": "exclusiveMaximum",
    "pattern": "pattern",
    "description": "description",
}
#: Number of passes over a module, which limits how deeply forward references are resolved.
_RESOLUTION_PASSES = 4


def of_annotation(annotation: str, types: Types) -> Schema:
    """Return the schema for the source text of an annotation. {} accepts any value."""
    try:
        return _of_node(parse_expression(annotation), types)
    except (SyntaxError, ValueError, IndexError, RecursionError):
        return {}


def of_value(value: object) -> Schema:
    return dict(_BUILTIN_SCHEMAS.get(type(value).__name__, {}))


def without_null(schema: Schema) -> Schema:
    """Remove `null` from the schema of an optional argument, which an LLM can simply omit."""
    variants = [variant for variant in schema.get("anyOf", ()) if variant != _NULL]
    keywords = {name: value for name, value in schema.items() if name != "anyOf"}
    return {**variants[0], **keywords} if len(variants) == 1 else schema


def module_types(module: ast.Module, annotations_text: Sequence[str]) -> dict[str, Schema]:
    """Return the schemas of the module's classes and aliases that the annotations refer to."""
    types: dict[str, Schema] = {}
    for node in (
        module.body * _RESOLUTION_PASSES
    ):  # several passes, because a class may refer to a later one
        match node:
            case ast.ClassDef(name):
                types[name] = _of_class(
                    node, {other: schema for other, schema in types.items() if other != name}
                )
            case ast.Assign([ast.Name(name)], ast.Subscript() | ast.BinOp()):
                types[name] = of_annotation(ast.unparse(node.value), types)
    words = "".join(
        char if char.isidentifier() or char.isdigit() else " " for char in str(annotations_text)
    )
    return {name: types[name] for name in words.split() if types.get(name)}


def _of_class(node: ast.ClassDef, types: Types) -> Schema:
    """Return the schema of an enum, dataclass, pydantic model, TypedDict or NamedTuple."""
    if any("Enum" in _name(base) for base in node.bases):
        values = [statement.value for statement in node.body if isinstance(statement, ast.Assign)]
        all_constant = all(isinstance(value, ast.Constant) for value in values)
        return _enum_of(values) if all_constant else {}
    parents = [types.get(_name(base), {}) for base in node.bases]
    fields = {
        name: schema for parent in parents for name, schema in parent.get("properties", {}).items()
    }
    required = [name for parent in parents for name in parent.get("required", ())]
    for statement in node.body:
        match statement:
            case ast.AnnAssign(ast.Name(name), annotation, value) if "ClassVar" not in ast.unparse(
                annotation
            ):
                fields[name] = of_annotation(ast.unparse(annotation), types)
                fields[name] |= _of_metadata(value) if isinstance(value, ast.Call) else {}
                is_optional = "NotRequired" in ast.unparse(annotation) or node.keywords
                required += [] if is_optional or _has_default(value) else [name]
    return {"type": "object", "properties": fields, "required": required} if fields else {}


def _has_default(value: ast.expr | None) -> bool:
    if isinstance(value, ast.Call) and _name(value.func).lower() == "field":
        positional = [argument for argument in value.args if ast.unparse(argument) != "..."]
        return bool(positional) or any(
            str(keyword.arg).startswith("default") for keyword in value.keywords
        )
    return value is not None


def _of_node(node: ast.expr, types: Types) -> Schema:
    match node:
        case ast.Constant(None):
            return dict(_NULL)
        case ast.Constant(str(text)):  # a forward reference
            return of_annotation(text, types)
        case ast.BinOp(left, ast.BitOr(), right):
            return _any_of([_of_node(left, types), _of_node(right, types)])
        case ast.Subscript(generic, inner):
            items = inner.elts if isinstance(inner, ast.Tuple) else [inner]
            return _of_generic(_name(generic), items, types)
    return dict(types.get(_name(node)) or _BUILTIN_SCHEMAS.get(_name(node), {}))


def _of_generic(name: str, items: Sequence[ast.expr], types: Types) -> Schema:
    if name == "Literal":
        return _enum_of(items)
    inner = [_of_node(item, types) for item in items]
    schema = dict(_BUILTIN_SCHEMAS.get(name, {}))
    if name in ("Optional", "Union"):
        return _any_of([*inner, _NULL] if name == "Optional" else inner)
    if name in ("Annotated", "Required", "NotRequired"):
        return inner[0] | {
            key: value for metadata in items[1:] for key, value in _of_metadata(metadata).items()
        }
    is_homogeneous = len(items) == 1 or ast.unparse(items[1]) == "..."
    if schema.get("type") == "array":  # some LLM providers reject an array without `items`
        schema["items"] = inner[0] if is_homogeneous else {}
    elif schema.get("type") == "object" and inner[-1]:
        schema["additionalProperties"] = inner[-1]
    return schema


def _of_metadata(metadata: ast.expr | None) -> Schema:
    """Return the schema keywords for field metadata: a description string or a `Field(ge=1)`."""
    if isinstance(metadata, ast.Constant) and isinstance(metadata.value, str):
        return {"description": metadata.value}
    if not isinstance(metadata, ast.Call):
        return {}
    return {
        _KEYWORDS[keyword.arg]: ast.literal_eval(keyword.value)
        for keyword in metadata.keywords
        if keyword.arg in _KEYWORDS and _is_literal(keyword.value)
    }


def _is_literal(node: ast.expr) -> bool:
    inner = node.operand if isinstance(node, ast.UnaryOp) else node
    return isinstance(inner, ast.Constant) and isinstance(inner.value, str | int | float | None)


def _enum_of(nodes: Sequence[ast.expr]) -> Schema:
    if not nodes or not all(map(_is_literal, nodes)):
        return {}
    values = [ast.literal_eval(node) for node in nodes]
    is_homogeneous = len({type(value) for value in values}) == 1
    return {**(of_value(values[0]) if is_homogeneous else {}), "enum": values}


def _any_of(schemas: Sequence[Schema]) -> Schema:
    flat = [variant for schema in schemas for variant in schema.get("anyOf", [schema])]
    return {"anyOf": flat} if all(schemas) else {}


def _name(node: ast.expr) -> str:
    """Return the last part of a dotted name, so that the import style doesn't matter."""
    return ast.unparse(node).rpartition(".")[2]
