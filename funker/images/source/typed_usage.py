"""Finds `funker.typed` in Python source, without running it. Pure."""

from __future__ import annotations

import ast


def uses_typed(code: bytes) -> bool:
    """Whether a module refers to `funker.typed` anywhere."""
    if b"typed" not in code or b"funker" not in code:
        return False
    try:
        module = ast.parse(code)
    except SyntaxError, ValueError:  # may be newer syntax; the build reports real errors
        return b"funker.typed" in code
    return _refers_to_typed(module, module)


def is_typed(function: ast.FunctionDef | ast.AsyncFunctionDef, module: ast.Module) -> bool:
    """Whether `funker.typed` is among the decorators of a function in `module`."""
    return any(_refers_to_typed(decorator, module) for decorator in function.decorator_list)


def _refers_to_typed(tree: ast.AST, module: ast.Module) -> bool:
    package_names = {"funker"}
    decorator_names = set()
    for node in ast.walk(module):
        match node:
            case ast.alias("funker", str(alias)):
                package_names.add(alias)
            case ast.ImportFrom("funker", names):
                decorator_names |= {
                    name.asname or "typed" for name in names if name.name in ("typed", "*")
                }
    for node in ast.walk(tree):
        match node:
            case ast.Name(name) if name in decorator_names:
                return True
            case ast.Attribute(ast.Name(name), "typed") | ast.Call(
                ast.Name("getattr"), [ast.Name(name), ast.Constant("typed"), *_]
            ) if name in package_names:
                return True
    return False
