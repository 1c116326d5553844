"""Finds out what a decorator does to a handler's parameters, without running any code."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Literal, NamedTuple

from funker.images.source.python_modules import imported_file, parse_file
from funker.spec.parse.python_syntax import last_name

if TYPE_CHECKING:
    from funker.images.source.reader import Source

Function = ast.FunctionDef | ast.AsyncFunctionDef

#: Packages whose decorators pass a call's arguments on unchanged.
_TRANSPARENT_PACKAGES = sys.stdlib_module_names - {"unittest"} | {
    *("funker", "typing_extensions", "pydantic", "beartype", "typeguard"),
    *("tenacity", "backoff", "stamina", "retry", "retrying", "ratelimit", "circuitbreaker"),
    *("cachetools", "async_lru", "aiocache", "diskcache", "joblib", "numba", "torch", "jax"),
    *("opentelemetry", "sentry_sdk", "ddtrace", "newrelic", "prometheus_client", "loguru"),
    *("logfire", "langfuse", "langsmith", "django", "asgiref"),
}
#: Limits how many aliases and imports are followed, which may form a cycle.
_MAX_DEPTH = 8


class Wrapper(NamedTuple):
    """A function with named parameters, which a decorator puts in the handler's place."""

    arguments: ast.arguments
    #: Whether it has `functools.wraps`, so that the runtime reads the handler's annotations.
    has_wraps: bool


Effect = Wrapper | Literal["unchanged", "unknown"]


def decorators_of(function: Function, module: ast.Module) -> Iterator[ast.expr]:
    """Yield the decorators from the inside out, including those like `handle = cache(handle)`."""
    yield from reversed(function.decorator_list)
    for statement in module.body:
        match statement:
            case ast.Assign(
                [ast.Name(function.name)], ast.Call(decorator, [ast.Name(function.name)], [])
            ):
                yield decorator


def effect_of(decorator: ast.expr, source: Source, path: str, depth: int = 0) -> Effect:
    """Return the effect of a decorator that the file `path` uses."""
    name, *attributes = _dotted_name(decorator)
    if depth > _MAX_DEPTH:
        return "unknown"
    match _definition(name, parse_file(source, path)):
        case ast.FunctionDef() as definition if not attributes:
            return _effect_of_definition(definition)
        case ast.Assign(_, value) | ast.AnnAssign(_, _, ast.expr() as value):
            return effect_of(value, source, path, depth + 1)
        case _Import(dotted_name, level):
            *module, member = *dotted_name.split("."), *attributes
            if file := imported_file(source, path, ".".join(module), level):
                return effect_of(ast.Name(member), source, file, depth + 1)
            if not level and dotted_name.partition(".")[0] in _TRANSPARENT_PACKAGES:
                return "unchanged"
    return "unknown"


def parameter_names(arguments: ast.arguments) -> list[str]:
    return [each.arg for each in (*arguments.posonlyargs, *arguments.args, *arguments.kwonlyargs)]


class _Import(NamedTuple):
    dotted_name: str
    level: int


def _dotted_name(node: ast.expr) -> list[str]:
    """Return the names in an expression like `tracer.span("x")`, or [""] for any other."""
    match node:
        case ast.Call(function):
            return _dotted_name(function)
        case ast.Attribute(owner, name):
            return [*_dotted_name(owner), name]
    return [node.id if isinstance(node, ast.Name) else ""]


def _definition(name: str, module: ast.Module) -> ast.stmt | _Import | None:
    for statement in reversed(module.body):
        match statement:
            case (
                ast.FunctionDef(defined)
                | ast.ClassDef(defined)
                | ast.Assign([ast.Name(defined)])
                | ast.AnnAssign(ast.Name(defined))
            ) if defined == name:
                return statement
    for node in ast.walk(module):  # an import may be within `try` or `if`
        if isinstance(node, ast.Import | ast.ImportFrom):
            for alias in node.names:
                if (alias.asname or alias.name.partition(".")[0]) != name:
                    continue
                if isinstance(node, ast.Import):
                    return _Import(alias.name if alias.asname else name, 0)
                return _Import(f"{node.module or ''}.{alias.name}".lstrip("."), node.level)
    return None


def _effect_of_definition(definition: ast.FunctionDef) -> Effect:
    """Return the effect of a decorator's `def`, or of one that returns a decorator."""
    effects: list[Effect] = []
    for decorator in ast.walk(definition):
        if not isinstance(decorator, ast.FunctionDef):
            continue
        handler = next(iter(parameter_names(decorator.args)), "")
        own_nodes = [*_own_nodes(decorator)]
        results = [node.value for node in own_nodes if isinstance(node, ast.Return) and node.value]
        returned = {name for result in results for name in _names_in(result)}
        effects += ["unchanged" for result in results if ast.unparse(result) == handler]
        effects += [
            _effect_of_wrapper(node, handler, has_wraps=_has_wraps(decorator))
            for node in own_nodes
            if isinstance(node, Function) and node.name in returned and _calls_of(handler, node)
        ]
    changes = [effect for effect in effects if effect != "unchanged"]
    if effects and not changes:
        return "unchanged"
    return changes[0] if len(effects) == 1 else "unknown"


def _effect_of_wrapper(wrapper: Function, handler: str, *, has_wraps: bool) -> Effect:
    arguments = wrapper.args
    if not (arguments.vararg or arguments.kwarg):
        return Wrapper(arguments, has_wraps)
    forwarded = [f"*{arguments.vararg.arg}"] if arguments.vararg else []
    forwarded += [f"**{arguments.kwarg.arg}"] if arguments.kwarg else []
    is_forwarding = all(passed == forwarded for passed in _calls_of(handler, wrapper))
    variables = {text.lstrip("*") for text in forwarded}
    is_changed = any(_changed_variable(node) in variables for node in ast.walk(wrapper))
    is_transparent = is_forwarding and not is_changed and not parameter_names(arguments)
    return "unchanged" if is_transparent else "unknown"


def _calls_of(handler: str, wrapper: Function) -> list[list[str]]:
    """Return the arguments of each call of the handler, also as in `to_thread(handler, *args)`."""
    calls = []
    for node in _own_nodes(wrapper):
        if isinstance(node, ast.Call) and node not in wrapper.decorator_list:
            parts = [*map(ast.unparse, (node.func, *node.args, *node.keywords))]
            if parts[0] == handler or (parts[1:2] == [handler] and parts[-1].startswith("*")):
                calls.append(parts[parts.index(handler) + 1 :])
    return calls


def _changed_variable(node: ast.AST) -> str:
    match node:
        case (
            ast.Name(name, ast.Store())
            | ast.Subscript(ast.Name(name), _, ast.Store() | ast.Del())
            | ast.Attribute(ast.Name(name), "pop" | "setdefault" | "update")
        ):
            return name
    return ""


def _has_wraps(decorator: Function) -> bool:
    calls = (node for node in ast.walk(decorator) if isinstance(node, ast.Call))
    return any(last_name(call.func) in ("wraps", "update_wrapper") for call in calls)


def _names_in(tree: ast.AST) -> Iterator[str]:
    return (node.id for node in ast.walk(tree) if isinstance(node, ast.Name))


def _own_nodes(parent: ast.AST) -> Iterator[ast.AST]:
    """Like `ast.walk`, but without the contents of nested functions."""
    for node in ast.iter_child_nodes(parent):
        yield node
        if not isinstance(node, Function):
            yield from _own_nodes(node)
