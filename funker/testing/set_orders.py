"""Gives the sets that a tested workflow builds another order in each replay.

In production, each process orders a set of strings differently. A test has one process, whose hash
seed can't change. So the functions of the handler's module are compiled again, with each expression
that builds a set wrapped in a call. Without their source, they stay as they are.
"""

from __future__ import annotations

import ast
import contextlib
import inspect
import linecache
from collections.abc import Callable, Iterable, Iterator
from types import CodeType, FunctionType
from typing import Any

from funker_runtime.sdk.ordered_sets import OrderedFrozenSet, OrderedSet

_WRAPPER = "__funker_reorder__"


@contextlib.contextmanager
def varied(handler: Callable[..., Any], replay_number: Callable[[], int]) -> Iterator[None]:
    """Rotate the items of the sets that the handler's module builds by `replay_number()`."""
    function = inspect.unwrap(getattr(handler, "__func__", handler))
    with contextlib.ExitStack() as cleanup:
        if isinstance(function, FunctionType) and (codes := _recompiled(function)):
            names = function.__globals__
            # The name stays defined, because a closure may outlive the job.
            cleanup.callback(names.__setitem__, _WRAPPER, names.get(_WRAPPER, lambda value: value))
            names[_WRAPPER] = _wrapper(replay_number)
            for each in {
                function,
                *(value for value in names.values() if type(value) is FunctionType),
            }:
                if code := codes.get(_identity(each.__code__)):
                    cleanup.callback(setattr, each, "__code__", each.__code__)
                    each.__code__ = code
        yield


def _wrapper(replay_number: Callable[[], int]) -> Callable[[Any], Any]:
    def iterate(self: Any) -> Iterator[Any]:
        items = [*self.builtin.__iter__(self)]
        if _are_numbers(items):
            return iter(items)
        start = replay_number() % len(items)
        return iter(items[start:] + items[:start])

    classes = {
        base.builtin: type(base.builtin.__name__, (base,), {"__iter__": iterate})
        for base in (OrderedSet, OrderedFrozenSet)
    }

    def wrap(value: Any) -> Any:
        if type(value) not in classes or (value and _are_numbers(value)):
            return value
        return classes[type(value)](value)

    return wrap


def _are_numbers(items: Iterable[Any]) -> bool:
    """Numbers have the same hashes in every process."""
    return all(isinstance(item, int | float) for item in items)


class _WrapSets(ast.NodeTransformer):
    def visit(self, node: ast.AST) -> ast.AST:
        match node := self.generic_visit(node):
            case (
                ast.Set()
                | ast.SetComp()
                | ast.Call(func=ast.Name(id="set" | "frozenset"))
                | ast.BinOp(left=ast.Call())  # such as `prices.keys() - done`
            ):
                return ast.copy_location(ast.Call(ast.Name(_WRAPPER, ast.Load()), [node], []), node)
        return node


def _recompiled(function: FunctionType) -> dict[object, CodeType]:
    """Return the new code of those functions in this function's file that build sets."""
    file = function.__code__.co_filename
    linecache.checkcache(file)
    try:
        tree = _WrapSets().visit(ast.parse("".join(linecache.getlines(file))))
        assert isinstance(tree, ast.Module)
        module = compile(ast.fix_missing_locations(tree), file, "exec", dont_inherit=True)
    except SyntaxError:  # the file isn't the function's source
        return {}
    return {
        _identity(code): code
        for code in _with_nested(module)
        # A line may have several lambdas.
        if code.co_name != "<lambda>"
        and any(_WRAPPER in inner.co_names for inner in _with_nested(code))
    }


def _with_nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _with_nested(constant)


def _identity(code: CodeType) -> object:
    return code.co_filename, code.co_qualname, code.co_firstlineno, code.co_freevars
