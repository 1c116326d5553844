"""Selects the statements of a module that a handler's signature depends on. Pure."""

from __future__ import annotations

import ast
import contextlib
import re
from collections.abc import Callable, Collection, Iterable, Iterator

_Function = ast.FunctionDef | ast.AsyncFunctionDef


def dependencies(roots: Iterable[ast.stmt], statements: list[ast.stmt]) -> list[ast.stmt]:
    """Return `roots` and the statements that they need, in their original order."""
    needed = {*roots, *filter(_affects_imports, statements)}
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


def used_names(statements: Iterable[ast.stmt]) -> set[str]:
    return {name for statement in statements for name in _used_names(statement)}


def assigned_names(statements: Iterable[ast.stmt]) -> set[str]:
    assignments = [each for each in statements if isinstance(each, ast.Assign | ast.AnnAssign)]
    return {name for statement in assignments for name in _bound_names(statement)}


def mutations(
    names: Collection[str], statements: list[ast.stmt], is_own_module: Callable[[str], bool]
) -> list[ast.stmt]:
    """Return the statements that may change the objects with these names, without binding them.

    They change one directly, call code that does, or import a module only for its effects.
    """
    own_imports = [statement for statement in statements if _imports(statement, is_own_module)]
    mutators: set[str] = set()
    found = []
    if any(name in names for statement in own_imports for name in _bound_names(statement)):
        # The object belongs to another module, so any of the function's modules may change it.
        mutators = {name for statement in own_imports for name in _bound_names(statement)}
        used = {
            node.id
            for statement in statements
            for node in ast.walk(statement)
            if isinstance(node, ast.Name)
        }
        found = [each for each in own_imports if used.isdisjoint(_bound_names(each))]
    definitions = [each for each in statements if isinstance(each, _Function | ast.ClassDef)]
    while added := {
        definition.name
        for definition in definitions
        if definition.name not in mutators
        and any(_changes(node, names, mutators) for node in ast.walk(definition))
    }:
        mutators |= added
    return found + [
        statement
        for statement in statements
        if any(_changes(node, names, mutators) for node in _executed(statement))
    ]


def _changes(node: ast.AST, names: Collection[str], mutators: Collection[str]) -> bool:
    match node:
        case ast.Subscript() | ast.Attribute() if not isinstance(node.ctx, ast.Load):
            return _root(node) in names
        case ast.Global():
            return any(name in names for name in node.names)
        case ast.Expr(ast.Call(function, arguments)):  # a call for its effect
            return _root(function) in mutators or any(
                _root(part) in names for part in (function, *arguments)
            )
        case ast.Assign(value=ast.Call(function)):
            return isinstance(function, ast.Name) and function.id in mutators
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            hooks = [*node.decorator_list, *getattr(node, "bases", ())]
            return any(_root(hook) in mutators or _root(hook) in names for hook in hooks)
    return False


def _executed(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes of a statement, except for the bodies of functions."""
    yield node
    if not isinstance(node, _Function):
        for child in ast.iter_child_nodes(node):
            yield from _executed(child)


def _root(node: ast.expr) -> str:
    """Return `a` for `a.b[0].c()`."""
    while isinstance(node, ast.Attribute | ast.Subscript | ast.Call):
        node = node.func if isinstance(node, ast.Call) else node.value
    return node.id if isinstance(node, ast.Name) else ""


def _imports(statement: ast.stmt, is_own_module: Callable[[str], bool]) -> bool:
    if isinstance(statement, ast.ImportFrom):
        return bool(statement.level) or is_own_module(statement.module or "")
    return isinstance(statement, ast.Import) and any(
        is_own_module(alias.name) for alias in statement.names
    )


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
