"""Finds parameters whose annotations only hold with `@funker.typed`, without running any code.

An undecorated handler converts only standard types. So a parameter that is annotated as an enum or
a model gets a string or a dict instead.
"""

from __future__ import annotations

import ast
import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from funker.images.source.handler_arguments import with_defaults
from funker.images.source.python_modules import imported_file, parse_file
from funker.images.source.typed_usage import is_typed
from funker.spec.parse.python_syntax import last_name

if TYPE_CHECKING:
    from funker.images.source.reader import Source

#: Types from the standard library and pydantic that only a typed handler converts to.
_NON_JSON_TYPES = frozenset({"Path", "AnyUrl", "HttpUrl", "SecretStr"})
#: Base classes whose instances aren't plain JSON values.
_NON_JSON_BASES = frozenset(
    {"BaseModel", "RootModel", "SQLModel", "NamedTuple", "Enum", "IntEnum", "StrEnum", "Flag"}
)
#: Limits how many aliases, base classes and imports are followed, which may form a cycle.
_MAX_DEPTH = 8


class UnconvertedParameter(NamedTuple):
    function: str
    name: str
    #: The annotation, or the default that has no effect.
    declared: str


def unconverted_parameters(source: Source) -> Iterator[UnconvertedParameter]:
    """Yield the affected parameters of the handler and of the subscribers in its module."""
    if source.runtime != "python" or source.handler_file is None:
        return
    module = parse_file(source, source.handler_file)
    types = _Types(source, source.handler_file, module)
    for function in module.body:
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        decorators = " ".join(map(ast.unparse, function.decorator_list))
        is_called = function.name == source.handler.partition(":")[2] or "subscriber(" in decorators
        if not is_called or is_typed(function, module) or "validate_call" in decorators:
            continue
        for parameter, default in with_defaults(function.args):
            if parameter.annotation and types.needs_conversion(parameter.annotation):
                declared = ast.unparse(parameter.annotation).strip("'")
                yield UnconvertedParameter(function.name, parameter.arg, declared)
            elif isinstance(default, ast.Call) and last_name(default.func) == "Field":
                yield UnconvertedParameter(function.name, parameter.arg, "Field(…)")


class _Types:
    """Resolves the names in one module's annotations, also through imports within the source."""

    def __init__(self, source: Source, path: str, module: ast.Module, depth: int = 0) -> None:
        self._source = source
        self._path = path
        self._module = module
        self._depth = depth

    def needs_conversion(self, annotation: ast.expr) -> bool:
        if self._depth > _MAX_DEPTH:
            return False
        match annotation:
            case ast.Constant(str(text)):
                with contextlib.suppress(SyntaxError, ValueError):
                    return self.needs_conversion(ast.parse(text, mode="eval").body)
            case ast.BinOp(left, _, right):
                return self.needs_conversion(left) or self.needs_conversion(right)
            case ast.Subscript(generic, inner) if last_name(generic) != "Literal":
                items = inner.elts if isinstance(inner, ast.Tuple) else [inner]
                items = items[:1] if last_name(generic) == "Annotated" else items
                return any(map(self.needs_conversion, (generic, *items)))
            case ast.Name(name):
                return self._name_needs_conversion(name)
            case ast.Attribute(owner, name):
                if (imported := self._imported(ast.unparse(owner), level=0)) is not None:
                    return imported.needs_conversion(ast.Name(name))
                return name in _NON_JSON_TYPES | _NON_JSON_BASES
        return False

    def _name_needs_conversion(self, name: str) -> bool:
        deeper = _Types(self._source, self._path, self._module, self._depth + 1)
        for statement in reversed(self._module.body):
            match statement:
                case ast.ClassDef(defined, bases) if defined == name:
                    decorators = map(ast.unparse, statement.decorator_list)
                    is_dataclass = any("dataclass" in decorator for decorator in decorators)
                    return is_dataclass or any(map(deeper.needs_conversion, bases))
                case ast.Assign([ast.Name(defined)], value) if defined == name:
                    return deeper.needs_conversion(value)
                case ast.ImportFrom(module_name, aliases, level):
                    for alias in aliases:
                        if (alias.asname or alias.name) != name:
                            continue
                        if (imported := self._imported(module_name or "", level)) is not None:
                            return imported.needs_conversion(ast.Name(alias.name))
                        return alias.name in _NON_JSON_TYPES | _NON_JSON_BASES
        return name in _NON_JSON_TYPES

    def _imported(self, module_name: str, level: int) -> _Types | None:
        """Return the types of a module, or None if it isn't part of the source."""
        path = imported_file(self._source, self._path, module_name, level)
        if path is None:
            return None
        return _Types(self._source, path, parse_file(self._source, path), self._depth + 1)
