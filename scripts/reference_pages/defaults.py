"""Finds the defaults of environment variables by matching these patterns in the source:

environ.get("NAME") or DEFAULT
environ.get("NAME", DEFAULT)
number(environ, "NAME", DEFAULT)
"""

from __future__ import annotations

import ast
import inspect
from types import ModuleType
from typing import Any


class Unknown(Exception):
    """Raised for an expression without a fixed value."""


def defaults(module: ModuleType) -> dict[str, str]:
    """Map variables to the defaults that the syntax shows."""
    found: dict[str, str] = {}
    for function in ast.walk(ast.parse(inspect.getsource(module))):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        names = dict(vars(module)) | _assigned(function)
        for node in ast.walk(function):
            match node:
                case ast.BoolOp(
                    op=ast.Or(),
                    values=[ast.Call(func=ast.Attribute(attr="get"), args=[name]), default],
                ):
                    pass
                case ast.Call(func=ast.Attribute(attr="get"), args=[name, default]):
                    pass
                case ast.Call(func=ast.Name(), args=[ast.Name("environ"), name, default]):
                    pass
                case _:
                    continue
            try:
                variable = _value(name, names)
                value = _value(default, names)
            except Unknown:
                continue
            if str(variable).startswith("FUNKER_") and value not in ("", None):
                found.setdefault(variable, str(value))
    return found


def _assigned(function: ast.AST) -> dict[str, ast.expr]:
    """Map local names to their expressions, if assigned only once."""
    found: dict[str, ast.expr] = {}
    for node in ast.walk(function):
        match node:
            case ast.Assign(targets=[ast.Name(name)], value=value):
                found[name] = value
            case ast.Assign(targets=[ast.Tuple(names)], value=ast.Tuple(values)):
                found |= {
                    n.id: v for n, v in zip(names, values, strict=False) if isinstance(n, ast.Name)
                }
    return found


def _value(node: Any, names: dict[str, Any]) -> Any:
    """Evaluate an expression without side effects. Raises `Unknown`."""
    match node:
        case ast.Constant(value):
            return value
        case ast.Name(name) if name in names:
            found = names[name]
            return _value(found, names) if isinstance(found, ast.expr) else found
        case ast.Attribute(value, name):
            return getattr(_value(value, names), name)
        case ast.FormattedValue(value):
            return _value(value, names)
        case ast.JoinedStr(parts):
            return "".join(str(_value(part, names)) for part in parts)
        case ast.Call(func=ast.Name("str"), args=[value]):
            return str(_value(value, names))
        case ast.Call(func=ast.Name(name), args=[]) if isinstance(names.get(name), type):
            return names[name]()  # a class of values with defaults for all fields
    raise Unknown
