"""Converts Python type annotations to JSON Schema, without importing or running any code. Pure."""

from __future__ import annotations

import ast
import functools
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from funker.spec.parse.python_syntax import last_name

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
#: Marks a member of a union that is accepted, but left out of a tool's published schema.
UNLISTED = "x-unlisted"
#: JSON Schema keywords for the arguments of pydantic's `Field`.
_KEYWORDS = {
    "ge": "minimum",
    "gt": "exclusiveMinimum",
    "le": "maximum",
    "lt": "exclusiveMaximum",
    "pattern": "pattern",
    "description": "description",
}
#: The keywords for `min_length` and `max_length`, by JSON type.
_LENGTH_KEYWORDS = {
    "string": {"min_length": "minLength", "max_length": "maxLength"},
    "array": {"min_length": "minItems", "max_length": "maxItems"},
}
#: The functions in `pydantic.alias_generators`.
_ALIAS_GENERATORS = ("to_camel", "to_pascal", "to_snake")
#: Number of passes over a module, which limits how deeply forward references are resolved.
_RESOLUTION_PASSES = 4


def of_annotation(annotation: str, types: Types) -> Schema:
    """Return the schema for the source text of an annotation. {} accepts any value."""
    try:
        return _of_node(ast.parse(annotation, mode="eval").body, types)
    except SyntaxError, ValueError, IndexError, RecursionError:
        return {}


def of_value(value: object) -> Schema:
    return dict(_BUILTIN_SCHEMAS.get(type(value).__name__, {}))


def module_types(module: ast.Module, annotations_text: Sequence[str]) -> dict[str, Schema]:
    """Return the schemas of the module's classes and aliases that the annotations refer to."""
    types: dict[str, Schema] = {}
    # Each class of the module, after its base classes.
    lineages: dict[str, list[ast.ClassDef]] = {}
    for node in module.body * _RESOLUTION_PASSES:  # a class may refer to a later one
        match node:
            case ast.ClassDef(name, bases):
                ancestors = [
                    ancestor
                    for base in bases[::-1]
                    for ancestor in lineages.get(last_name(base), ())
                ]
                lineages[name] = [*dict.fromkeys([*ancestors, node])]
                other_types = {other: schema for other, schema in types.items() if other != name}
                types[name] = _of_class(lineages[name], other_types)
            case ast.Assign([ast.Name(name)], ast.Subscript() | ast.BinOp()):
                types[name] = of_annotation(ast.unparse(node.value), types)
    words = "".join(
        char if char.isidentifier() or char.isdigit() else " " for char in str(annotations_text)
    )
    return {name: types[name] for name in words.split() if types.get(name)}


def _of_class(lineage: Sequence[ast.ClassDef], types: Types) -> Schema:
    """Return the schema of an enum, dataclass, pydantic model, TypedDict or NamedTuple.

    `lineage` ends with the class, and has its base classes from the same module before it.
    """
    bases = {last_name(base) for node in lineage for base in node.bases}
    if any("Enum" in base for base in bases):
        body = lineage[-1].body
        values = [statement.value for statement in body if isinstance(statement, ast.Assign)]
        all_constant = all(isinstance(value, ast.Constant) for value in values)
        return _enum_of(values) if all_constant else {}
    if any(base.startswith("RootModel") for base in bases):
        return {}
    is_model = "TypedDict" not in bases and not any(
        "dataclass" in ast.unparse(decorator)
        for node in lineage
        for decorator in node.decorator_list
    )
    config = {name: value for node in lineage for name, value in _class_config(node)}
    # A subclass may redefine a field.
    declarations = {name: (node, field) for node in lineage for name, field in _fields(node)}
    properties = {}
    required = []
    for name, (node, field) in declarations.items():
        options = _field_options(field)
        if (is_model and name.startswith("_")) or _constant(options.get("init")) is False:
            continue
        key = _alias(name, options, config)
        schema = of_annotation(ast.unparse(field.annotation), types)
        properties[key] = _with_metadata(schema, field.value) if _is_field(field.value) else schema
        if _is_required(field, options, node):
            required.append(key)
    if not properties:
        return {}
    extra = {"forbid": False, "allow": True}.get(_constant(config.get("extra")))
    extra_keyword = {} if extra is None else {"additionalProperties": extra}
    return {"type": "object", "properties": properties, "required": required, **extra_keyword}


def _fields(node: ast.ClassDef) -> Iterator[tuple[str, ast.AnnAssign]]:
    for statement in node.body:
        if isinstance(statement, ast.AnnAssign) and isinstance(statement.target, ast.Name):
            annotation = ast.unparse(statement.annotation)
            is_marker = "ClassVar" in annotation or annotation.endswith("KW_ONLY")
            if not is_marker and statement.target.id != "model_config":
                yield statement.target.id, statement


def _class_config(node: ast.ClassDef) -> Iterator[tuple[str, ast.expr]]:
    """Yield a model's settings, from `model_config`, `class Config` and the class keywords."""
    for statement in node.body:
        match statement:
            case ast.Assign([ast.Name("model_config")], value) | ast.AnnAssign(
                ast.Name("model_config"), _, value
            ):
                if isinstance(value, ast.Call):
                    yield from _keywords(value).items()
                elif isinstance(value, ast.Dict):
                    yield from zip(map(_constant, value.keys), value.values, strict=True)
            case ast.ClassDef("Config", body=body):
                for setting in body:
                    if isinstance(setting, ast.Assign):
                        yield ast.unparse(setting.targets[0]), setting.value
    yield from _keywords(node).items()


def _field_options(field: ast.AnnAssign) -> dict[str, ast.expr]:
    """Return the arguments of the `Field(…)` in a field's annotation or value, and its default."""
    candidates = [field.value]
    match field.annotation:
        case ast.Subscript(generic, ast.Tuple(items)) if last_name(generic) == "Annotated":
            candidates = [*filter(_is_field, items[1:]), field.value]
    options: dict[str, ast.expr] = {}
    for candidate in candidates:
        if isinstance(candidate, ast.Call) and _is_field(candidate):
            options |= {"default": candidate.args[0]} if candidate.args else {}
            options |= _keywords(candidate)
        elif candidate is not None:
            options["default"] = candidate
    return options


def _is_field(node: ast.expr | None) -> bool:
    return isinstance(node, ast.Call) and last_name(node.func).lower() == "field"


def _alias(name: str, options: Mapping[str, ast.expr], config: Mapping[str, ast.expr]) -> str:
    """Return the key that a field has in JSON."""
    alias = options.get("validation_alias") or options.get("alias")
    if isinstance(alias, ast.Call) and last_name(alias.func) == "AliasChoices" and alias.args:
        alias = alias.args[0]
    if isinstance(key := _constant(alias), str):
        return key
    if "alias_generator" in config and last_name(config["alias_generator"]) in _ALIAS_GENERATORS:
        from pydantic import alias_generators  # slow to import

        return str(getattr(alias_generators, last_name(config["alias_generator"]))(name))
    return name


def _is_required(field: ast.AnnAssign, options: Mapping[str, ast.expr], node: ast.ClassDef) -> bool:
    annotation = ast.unparse(field.annotation)
    if "Required[" in annotation:
        return "NotRequired[" not in annotation
    has_default = "default" in options and _constant(options["default"]) is not ...
    is_total = _constant(_keywords(node).get("total")) is not False
    return is_total and not has_default and "default_factory" not in options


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
            return _of_generic(last_name(generic), items, types)
    return dict(types.get(last_name(node)) or _BUILTIN_SCHEMAS.get(last_name(node), {}))


def _of_generic(name: str, items: Sequence[ast.expr], types: Types) -> Schema:
    if name == "Literal":
        return _enum_of(items)
    inner = [_of_node(item, types) for item in items]
    schema = dict(_BUILTIN_SCHEMAS.get(name, {}))
    if name in ("Optional", "Union"):
        return _any_of([*inner, _NULL] if name == "Optional" else inner)
    if name == "SkipJsonSchema":
        return {**inner[0], UNLISTED: True} if inner[0] else {}
    if name in ("Annotated", "Required", "NotRequired"):
        return functools.reduce(_with_metadata, items[1:], inner[0])
    if schema.get("type") == "array":
        if len(items) == 1 or ast.unparse(items[1]) == "...":
            schema["items"] = inner[0]
        else:
            schema |= {"prefixItems": inner, "minItems": len(inner), "maxItems": len(inner)}
    elif schema.get("type") == "object" and inner[-1]:
        schema["additionalProperties"] = inner[-1]
    return schema


def _with_metadata(schema: Schema, metadata: ast.expr | None) -> Schema:
    """Add the keywords for field metadata: a description string or a `Field(ge=1)`."""
    if isinstance(description := _constant(metadata), str):
        return {**schema, "description": description}
    if not isinstance(metadata, ast.Call):
        return schema
    json_type = next(
        (variant.get("type") for variant in schema.get("anyOf", [schema]) if variant != _NULL), ""
    )
    keywords = _KEYWORDS | _LENGTH_KEYWORDS.get(json_type, {})
    return schema | {
        keywords[name]: ast.literal_eval(value)
        for name, value in _keywords(metadata).items()
        if name in keywords and _is_literal(value) and ast.literal_eval(value) is not None
    }


def _keywords(node: ast.Call | ast.ClassDef) -> dict[str, ast.expr]:
    return {keyword.arg: keyword.value for keyword in node.keywords if keyword.arg}


def _constant(node: ast.expr | None) -> Any:
    """Return the value of a constant, or None for any other node."""
    return node.value if isinstance(node, ast.Constant) else None


def _is_literal(node: ast.expr) -> bool:
    match node:
        case ast.Constant(str() | int() | float() | None):
            return True
        case ast.UnaryOp(ast.USub() | ast.UAdd(), ast.Constant(value)):
            return type(value) in (int, float)
    return False


def _enum_of(nodes: Sequence[ast.expr]) -> Schema:
    if not nodes or not all(map(_is_literal, nodes)):
        return {}
    values = [ast.literal_eval(node) for node in nodes]
    is_homogeneous = len({type(value) for value in values}) == 1
    return {**(of_value(values[0]) if is_homogeneous else {}), "enum": values}


def _any_of(schemas: Sequence[Schema]) -> Schema:
    flat = [variant for schema in schemas for variant in schema.get("anyOf", [schema])]
    return {"anyOf": flat} if all(schemas) else {}
