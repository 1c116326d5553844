"""Prints the JSON schemas of a typed handler: `python -m … FILE MODULE:NAME`.

A deploy runs this before the function has its secrets and its network. So only those statements
of the handler's module run that the handler's signature depends on. A database connection or an
API client at module level is skipped.
"""

from __future__ import annotations

import ast
import contextlib
import json
import sys
import types
from collections.abc import MutableMapping, MutableSequence, MutableSet
from pathlib import Path
from typing import Any

from funker_runtime.sdk.validation import statements
from funker_runtime.sdk.validation.by_schema import published

#: What the handler's imports can raise.
_ERRORS = (Exception, SystemExit)


def report_of(file: Path, handler: str) -> dict[str, Any]:
    """Describe `MODULE:NAME`, which `file` defines. Raises what its parameters' code raises.

    The report has `schema`, and `result_kind` with `result_schema` or else `result_error`.
    `inexact` is the error of a statement that might have changed a schema.
    """
    from funker_runtime.sdk.validation.result_type import ResultType
    from funker_runtime.sdk.validation.typed_parameters import TypedParameters

    report: dict[str, Any] = {}
    function = None
    try:
        function = _load(file, handler, report, has_result=True)
        result = ResultType(function)
        report |= {"result_kind": result.kind, "result_schema": result.schema}
    except _ERRORS as error:
        report["result_error"] = _text(error)
    function = function or _load(file, handler, report, has_result=False)
    return report | {"schema": published(TypedParameters(function).schema)}


def _load(file: Path, handler: str, report: dict[str, Any], *, has_result: bool) -> Any:
    """Return the handler without its body and its decorators. May set `inexact` in the report."""
    module_name, _, name = handler.partition(":")
    body = ast.parse(file.read_bytes(), str(file)).body
    functions = {
        node.name: node for node in body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    definition = functions[name]
    definition.decorator_list = []
    definition.returns = definition.returns if has_result else None
    definition.body = [ast.copy_location(ast.Pass(), definition)]
    needed = statements.dependencies([definition], body)
    try:
        namespace = _run(file, module_name, needed)
        mutable = {
            name for name in statements.used_names(needed) if _is_mutable(namespace.get(name))
        }
    except (
        LookupError,
        AssertionError,
        TypeError,
        ValueError,
    ):  # an empty registry can cause these
        namespace = {}
        mutable = statements.assigned_names(needed)
    changes = statements.mutations(mutable, body, _is_own_module) if mutable else []
    if namespace and {*changes} <= {*needed}:
        return namespace[name]
    try:
        return _run(file, module_name, statements.dependencies([*needed, *changes], body))[name]
    except _ERRORS as error:
        if not namespace:
            raise
        report["inexact"] = _text(error)
    return _run(file, module_name, needed)[name]


def _run(file: Path, module_name: str, body: list[ast.stmt]) -> dict[str, Any]:
    module = types.ModuleType(module_name)
    module.__file__ = str(file.resolve())
    module.__package__ = module_name if file.stem == "__init__" else module_name.rpartition(".")[0]
    sys.modules[module_name] = module
    code = compile(ast.Module(body, []), str(file), "exec", dont_inherit=True)
    exec(code, vars(module))  # noqa: S102
    return vars(module)


def _is_mutable(value: Any) -> bool:
    """Whether a value is a container, or one of the function's own modules or objects."""
    if isinstance(value, types.ModuleType):
        return _is_own_module(value.__name__)
    is_container = isinstance(value, MutableMapping | MutableSequence | MutableSet)
    is_object = isinstance(value, types.SimpleNamespace) or _is_own_module(type(value).__module__)
    return is_container or is_object


def _is_own_module(name: str) -> bool:
    top = name.partition(".")[0]
    return any(Path(root, file).exists() for root in (".", "src") for file in (top, f"{top}.py"))


def _text(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"


def main() -> None:
    """Print one line of JSON: the report, or else `error`."""
    file, handler = sys.argv[1:]
    sys.path.insert(0, str(Path.cwd()))
    sys.path.append(str(Path.cwd() / "src"))
    try:
        with contextlib.redirect_stdout(sys.stderr):
            report = report_of(Path(file), handler)
    except _ERRORS as error:
        report = {"error": _text(error)}
    sys.stdout.write(f"\n{json.dumps(report)}\n")


if __name__ == "__main__":
    main()
