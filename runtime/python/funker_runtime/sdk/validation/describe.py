"""Prints the JSON schema of a typed handler's arguments: `python -m … FILE MODULE:NAME`.

A deploy runs this before the function has its secrets and its network. So only those statements
of the handler's module run that the handler's signature depends on. A database connection or an
API client at module level is skipped.
"""

from __future__ import annotations

import ast
import contextlib
import json
import re
import sys
import types
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from funker_runtime.sdk.validation.by_schema import Schema

_Function = ast.FunctionDef | ast.AsyncFunctionDef


def schema_of(file: Path, handler: str) -> Schema:
    """Return the schema of `MODULE:NAME`, which `file` defines. Raises what its code raises."""
    from funker_runtime.sdk.validation.typed_parameters import TypedParameters

    module_name, _, name = handler.partition(":")
    tree = ast.parse(file.read_bytes(), str(file))
    functions = {node.name: node for node in tree.body if isinstance(node, _Function)}
    definition = functions[name]
    definition.decorator_list = []
    definition.returns = None
    definition.body = [ast.copy_location(ast.Pass(), definition)]
    tree.body = _dependencies(definition, tree.body)
    module = types.ModuleType(module_name)
    module.__file__ = str(file.resolve())
    module.__package__ = module_name if file.stem == "__init__" else module_name.rpartition(".")[0]
    sys.modules[module_name] = module
    exec(compile(tree, str(file), "exec", dont_inherit=True), vars(module))  # noqa: S102
    return TypedParameters(getattr(module, name)).schema


def _dependencies(definition: ast.stmt, statements: list[ast.stmt]) -> list[ast.stmt]:
    """Return `definition` and the statements that it needs, in their original order."""
    needed = {definition, *filter(_affects_imports, statements)}
    bound_names = {statement: {*_bound_names(statement)} for statement in statements}
    pending = [*needed]
    while pending:
        used = {*_used_names(pending.pop())}
        found = [
            statement
            for statement in statements
            if statement not in needed and not used.isdisjoint(bound_names[statement])
        ]
        needed.update(found)
        pending += found
    return [statement for statement in statements if statement in needed]


def _affects_imports(statement: ast.stmt) -> bool:
    if isinstance(statement, ast.ImportFrom):
        return statement.module == "__future__" or statement.names[0].name == "*"
    return isinstance(statement, ast.Expr) and ast.unparse(statement).startswith("sys.path.")


def _bound_names(node: ast.AST) -> Iterator[str]:
    """Yield the global names that a statement defines."""
    if isinstance(node, _Function | ast.ClassDef):
        yield node.name
    elif isinstance(node, ast.alias):
        yield node.asname or node.name.partition(".")[0]
    elif isinstance(node, ast.Name):
        if isinstance(node.ctx, ast.Store):
            yield node.id
    else:
        for child in ast.iter_child_nodes(node):
            yield from _bound_names(child)


def _used_names(node: ast.AST, *, in_class: bool = False) -> Iterator[str]:
    """Yield the names that running a statement may need, including forward references."""
    if isinstance(node, ast.Name):
        if isinstance(node.ctx, ast.Load):
            yield node.id
        return
    children = [*ast.iter_child_nodes(node)]
    if in_class and isinstance(node, _Function):  # methods only run during validation
        children = [child for child in children if child not in node.body]
    for child in children:
        yield from _used_names(child, in_class=in_class or isinstance(node, ast.ClassDef))
    if annotation := getattr(node, "annotation", None):
        yield from _quoted_names(annotation)


def _quoted_names(annotation: ast.expr) -> Iterator[str]:
    """Yield the names in an annotation's strings, but not those in `Field(description=…)`."""
    if isinstance(annotation, ast.Constant) and isinstance(annotation.value, str):
        with contextlib.suppress(SyntaxError, ValueError):
            yield from _used_names(ast.parse(annotation.value, mode="eval"))
    elif not isinstance(annotation, ast.Call) and not _is_literal(annotation):
        for child in ast.iter_child_nodes(annotation):
            if isinstance(child, ast.expr):
                yield from _quoted_names(child)


def _is_literal(annotation: ast.expr) -> bool:
    return bool(re.match(r"(\w+\.)?Literal\[", ast.unparse(annotation)))


def main() -> None:
    """Print one line of JSON: `schema`, or else `error`."""
    file, handler = sys.argv[1:]
    sys.path.insert(0, str(Path.cwd()))
    sys.path.append(str(Path.cwd() / "src"))
    report: dict[str, Any]
    try:
        with contextlib.redirect_stdout(sys.stderr):
            report = {"schema": schema_of(Path(file), handler)}
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the handler's imports can raise anything
        report = {"error": f"{type(error).__name__}: {error}"}
    sys.stdout.write(f"\n{json.dumps(report)}\n")


if __name__ == "__main__":
    main()
