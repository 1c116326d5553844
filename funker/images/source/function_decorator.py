"""Finds the definitions with `@funker.function` in a module, without running it."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from funker.images.source.decorators import Function
from funker.images.source.python_modules import parse_file

if TYPE_CHECKING:
    from funker.images.source.reader import Source


class Use(NamedTuple):
    """One use of the decorator."""

    definition: Function
    decorator: ast.expr


def uses_in(module: ast.Module) -> Iterator[Use]:
    """Yield each use, also within classes and functions."""
    spellings = {*_spellings(module)}
    for node in ast.walk(module) if spellings else ():
        for decorator in node.decorator_list if isinstance(node, Function) else ():
            called = decorator.func if isinstance(decorator, ast.Call) else decorator
            if ast.unparse(called) in spellings:
                assert isinstance(node, Function)
                yield Use(node, decorator)


def is_decorated(source: Source) -> bool:
    """Whether the source's handler has the decorator."""
    if source.runtime != "python":
        return False
    uses = uses_in(parse_file(source, source.handler_file))
    return any(use.definition.name == source.handler.partition(":")[2] for use in uses)


def _spellings(module: ast.Module) -> Iterator[str]:
    """Yield the names by which the module's imports provide the decorator."""
    for node in ast.walk(module):
        match node:
            case ast.Import(aliases):
                packages = (each for each in aliases if each.name.partition(".")[0] == "funker")
                yield from (f"{each.asname or 'funker'}.function" for each in packages)
            case ast.ImportFrom("funker", aliases, 0):
                names = (each for each in aliases if each.name in ("function", "*"))
                yield from (each.asname or "function" for each in names)
