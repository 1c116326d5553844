"""Converts Python type annotations to JSON Schema, without importing or running any code. Pure."""

from __future__ import annotations

import ast
from collections.abc import Mapping, Sequence
from typing import Any

from funker.spec.parse.python_syntax import parse_expression

Schema = dict[str, Any]
#: Schemas of the classes and type aliases that a module defines, by name.
Types = Mapping[str, Schema]

_KINDS = {
    "integer": "int",
    "number": "float Decimal",
    "boolean": "bool",
    "string": "str bytes Path BinaryIO IO",
    "array": "list List tuple Tuple set Set frozenset Sequence Iterable Collection",
    "object": "dict Dict Mapping MutableMapping",
}
_PLAIN: dict[str, Schema] = {
    **{name: {"type": kind} for kind, names in _KINDS.items() for name in names.split()},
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
_DEPTH = 4


def of_annotation(written: str, types: Types) -> Schema:
    """Return the schema for the source text of an annotation. {} accepts any value."""
    try:
        return _of(parse_expression(written), types)
    except (SyntaxError, ValueError, IndexError, RecursionError):
        return {}


def of_value(value: object) -> Schema:
    return dict(_PLAIN.get(type(value).__name__, {}))


def without_null(schema: Schema) -> Schema:
    """Remove `null` from the schema of an optional argument, which an LLM can simply omit."""
    rest = [each for each in schema.get("anyOf", ()) if each != _NULL]
    others = {name: each for name, each in schema.items() if name != "anyOf"}
    return {**rest[0], **others} if len(rest) == 1 else schema


def own_types(module: ast.Module, written: Sequence[str]) -> dict[str, Schema]:
    """Return the schemas of the module's classes and aliases that the annotations refer to."""
    types: dict[str, Schema] = {}
    for node in module.body * _DEPTH:  # several passes, because a class may refer to a later one
        match node:
            case ast.ClassDef(name):
                types[name] = _of_class(node, {n: each for n, each in types.items() if n != name})
            case ast.Assign([ast.Name(name)], ast.Subscript() | ast.BinOp()):
                types[name] = of_annotation(ast.unparse(node.value), types)
    words = "".join(one if one.isidentifier() or one.isdigit() else " " for one in str(written))
    return {name: types[name] for name in words.split() if types.get(name)}


def _of_class(node: ast.ClassDef, types: Types) -> Schema:
    """Return the schema of an enum, dataclass, pydantic model, TypedDict or NamedTuple."""
    if any("Enum" in _name(base) for base in node.bases):
        values = [each.value for each in node.body if isinstance(each, ast.Assign)]
        is_plain = all(isinstance(each, ast.Constant) for each in values)
        return _one_of(values) if is_plain else {}
    parents = [types.get(_name(base), {}) for base in node.bases]
    fields = {name: each for one in parents for name, each in one.get("properties", {}).items()}
    required = [name for one in parents for name in one.get("required", ())]
    for each in node.body:
        match each:
            case ast.AnnAssign(ast.Name(name), annotation, value) if "ClassVar" not in ast.unparse(
                annotation
            ):
                fields[name] = of_annotation(ast.unparse(annotation), types)
                fields[name] |= _of_note(value) if isinstance(value, ast.Call) else {}
                is_optional = "NotRequired" in ast.unparse(annotation) or node.keywords
                required += [] if is_optional or _has_default(value) else [name]
    return {"type": "object", "properties": fields, "required": required} if fields else {}


def _has_default(value: ast.expr | None) -> bool:
    if isinstance(value, ast.Call) and _name(value.func).lower() == "field":
        given = [each for each in value.args if ast.unparse(each) != "..."]
        return bool(given) or any(str(each.arg).startswith("default") for each in value.keywords)
    return value is not None


def _of(node: ast.expr, types: Types) -> Schema:
    match node:
        case ast.Constant(None):
            return dict(_NULL)
        case ast.Constant(str(text)):  # a forward reference
            return of_annotation(text, types)
        case ast.BinOp(left, ast.BitOr(), right):
            return _any_of([_of(left, types), _of(right, types)])
        case ast.Subscript(generic, inner):
            items = inner.elts if isinstance(inner, ast.Tuple) else [inner]
            return _of_generic(_name(generic), items, types)
    return dict(types.get(_name(node)) or _PLAIN.get(_name(node), {}))


def _of_generic(name: str, items: Sequence[ast.expr], types: Types) -> Schema:
    if name == "Literal":
        return _one_of(items)
    inner = [_of(each, types) for each in items]
    schema = dict(_PLAIN.get(name, {}))
    if name in ("Optional", "Union"):
        return _any_of(inner + [_NULL] * (name == "Optional"))
    if name in ("Annotated", "Required", "NotRequired"):
        return inner[0] | {key: each for note in items[1:] for key, each in _of_note(note).items()}
    is_even = len(items) == 1 or ast.unparse(items[1]) == "..."
    if schema.get("type") == "array":  # some LLM providers reject an array without `items`
        schema["items"] = inner[0] if is_even else {}
    elif schema.get("type") == "object" and inner[-1]:
        schema["additionalProperties"] = inner[-1]
    return schema


def _of_note(note: ast.expr | None) -> Schema:
    """Return the schema keywords for field metadata: a description string or a `Field(ge=1)`."""
    if isinstance(note, ast.Constant) and isinstance(note.value, str):
        return {"description": note.value}
    if not isinstance(note, ast.Call):
        return {}
    return {
        _KEYWORDS[each.arg]: ast.literal_eval(each.value)
        for each in note.keywords
        if each.arg in _KEYWORDS and _is_literal(each.value)
    }


def _is_literal(node: ast.expr) -> bool:
    inner = node.operand if isinstance(node, ast.UnaryOp) else node
    return isinstance(inner, ast.Constant) and isinstance(inner.value, str | int | float | None)


def _one_of(nodes: Sequence[ast.expr]) -> Schema:
    if not nodes or not all(map(_is_literal, nodes)):
        return {}
    values = [ast.literal_eval(each) for each in nodes]
    is_even = len({type(each) for each in values}) == 1
    return {**(of_value(values[0]) if is_even else {}), "enum": values}


def _any_of(schemas: Sequence[Schema]) -> Schema:
    flat = [one for each in schemas for one in each.get("anyOf", [each])]
    return {"anyOf": flat} if all(schemas) else {}


def _name(node: ast.expr) -> str:
    """Return the last part of a dotted name, so that the import style doesn't matter."""
    return ast.unparse(node).rpartition(".")[2]
