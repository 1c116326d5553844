"""Reads a Python handler's parameters from its source, without running it."""

from __future__ import annotations

import ast
import copy
import json
from typing import TYPE_CHECKING, Any

from funker.images.source.decorators import (
    Function,
    Wrapper,
    decorators_of,
    effect_of,
    parameter_names,
)
from funker.images.source.python_modules import parse_file
from funker.images.source.typed_usage import is_typed
from funker.spec.parse.values import SpecError
from funker.spec.signature import BODY_ANNOTATIONS, FILE_ANNOTATIONS, Parameter, Signature
from funker.spec.signature_schema import module_types

if TYPE_CHECKING:
    from funker.images.source.reader import Source
    from funker.spec import FunctionConfig


def arguments_of(source: Source) -> ast.arguments | None:
    """Return the handler's parameters, or None if its definition can't be found or parsed."""
    function = _handler(source)
    return _decorated(source, function)[0] if function else None


def unreadable_decorator(source: Source) -> str:
    """Return a decorator after which the handler's parameters aren't known, or ""."""
    function = _handler(source) if source.runtime == "python" else None
    return _decorated(source, function)[1] if function else ""


def signature_of(source: Source | None, config: FunctionConfig) -> Signature:
    """Return the function's signature, for call forms and MCP tools. Raises `SpecError`."""
    signature = Signature(tool=config.tool)
    if source is not None and source.runtime == "python" and (function := _handler(source)):
        signature = _with_parameters(
            signature._replace(doc=ast.get_docstring(function) or ""),
            _decorated(source, function)[0],
        )
        annotation_texts = [parameter.type for parameter in signature.parameters or ()]
        module = _module(source)
        signature = signature._replace(
            types=module_types(module, annotation_texts), is_typed=is_typed(function, module)
        )
    if config.parameters:
        try:
            (stub,) = ast.parse(f"def handle(*, {', '.join(config.parameters)}): ...").body
        except SyntaxError, ValueError:
            hint = "Write each as in Python: `city: str`, `days: int = 3`."
            raise SpecError("parameter", f"can't read {[*config.parameters]}", hint=hint) from None
        assert isinstance(stub, ast.FunctionDef)
        reads_body = signature.takes_body or _reads_raw_stdin(source, config)
        signature = _with_parameters(signature, stub.args)
        declared = stub.args.kwonlyargs
        if reads_body and len(declared) == 1 and is_annotated(declared[0], BODY_ANNOTATIONS):
            signature = signature._replace(takes_body=True)
    return signature._replace(doc=config.description or signature.doc)


def has_hidden_definition(source: Source) -> bool:
    """Whether a Python handler, other than one from Lambda, has no `def` that can be read."""
    if source.runtime != "python" or source.handler_file is None or _handler(source) is not None:
        return False
    names = (
        node for node in ast.walk(_module(source)) if isinstance(node, ast.Name | ast.Attribute)
    )
    return not any(map(_is_lambda_adapter, names))


def _reads_raw_stdin(source: Source | None, config: FunctionConfig) -> bool:
    """Whether the function is a program that gets each body unchanged."""
    is_program = source is None or source.runtime == "exec"
    return is_program and not config.port and config.env.get("FUNKER_STDIN") != "json"


def _with_parameters(signature: Signature, arguments: ast.arguments) -> Signature:
    parameters = [
        Parameter(
            argument.arg,
            ast.unparse(argument.annotation).strip("'\"") if argument.annotation else "",
            _value(default),
            default is None,
        )
        for argument, default in with_defaults(arguments)
        if argument.arg != "request"  # the runtime passes `request`
    ]
    return signature._replace(
        parameters=tuple(parameters),
        takes_body=takes_body(arguments),
        takes_more=bool(arguments.kwarg),
    )


def with_defaults(arguments: ast.arguments) -> list[tuple[ast.arg, ast.expr | None]]:
    """Return each named parameter with its default, or with None if it is required."""
    positional = arguments.posonlyargs + arguments.args
    missing = [None] * (len(positional) - len(arguments.defaults))
    defaults = [*missing, *arguments.defaults, *arguments.kw_defaults]
    return [*zip([*positional, *arguments.kwonlyargs], defaults, strict=True)]


def takes_body(arguments: ast.arguments) -> bool:
    """Whether the handler takes the entire body instead of named arguments."""
    positional = arguments.posonlyargs + arguments.args
    if len(positional) != 1 or arguments.kwonlyargs:
        return False
    return is_annotated(positional[0], BODY_ANNOTATIONS) or bool(arguments.posonlyargs)


def required(arguments: ast.arguments) -> list[str]:
    """Return the names of parameters without a default."""
    names = [argument.arg for argument, default in with_defaults(arguments) if default is None]
    return [name for name in names if name != "request"]  # the runtime passes `request`


def missing_without_a_body(source: Source) -> list[str]:
    """Return the required parameters that a call without a body lacks.

    A file parameter doesn't count, because it receives an empty file.
    """
    if source.runtime != "python" or (arguments := arguments_of(source)) is None:
        return []
    files = {
        argument.arg
        for argument in [*arguments.posonlyargs, *arguments.args][:1]
        if is_annotated(argument, FILE_ANNOTATIONS)
    }
    return [name for name in required(arguments) if name not in files]


def is_annotated(argument: ast.arg, types: tuple[str, ...]) -> bool:
    return argument.annotation is not None and (
        ast.unparse(argument.annotation).strip("'") in types
    )


def _decorated(source: Source, function: Function) -> tuple[ast.arguments, str]:
    """Return the parameters that calls are bound to, and any decorator that may change them."""
    module = _module(source)
    arguments, unreadable = function.args, ""
    for decorator in decorators_of(function, module):
        effect = effect_of(decorator, source, source.handler_file or "")
        if effect == "unchanged":
            continue
        if isinstance(effect, Wrapper):
            if parameter_names(effect.arguments) == parameter_names(arguments) and effect.has_wraps:
                continue
            # With `wraps`, the runtime decodes a body for the inner function. It surely passes the
            # fields by name only if that function requires several.
            is_bound_by_name = not effect.has_wraps or len(required(arguments)) > 1
            if is_bound_by_name and not is_typed(function, module):
                arguments = _with_annotations(effect, arguments)
                unreadable = ""
                continue
        unreadable = ast.unparse(decorator).partition("(")[0]
    return arguments, unreadable


def _with_annotations(wrapper: Wrapper, inner: ast.arguments) -> ast.arguments:
    """Return a wrapper's parameters, with the annotations that the runtime sees."""
    if not wrapper.has_wraps:
        return wrapper.arguments
    annotations = {argument.arg: argument.annotation for argument, _ in with_defaults(inner)}
    annotated = copy.deepcopy(wrapper.arguments)
    for argument, _ in with_defaults(annotated):
        argument.annotation = argument.annotation or annotations.get(argument.arg)
    return annotated


def _handler(source: Source) -> Function | None:
    name = source.handler.partition(":")[2]
    for node in reversed(_module(source).body):  # the last definition counts, as with overloads
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name == name:
            # The parameters of a Lambda handler, an event and a context, aren't the call's.
            return None if any(map(_is_lambda_adapter, node.decorator_list)) else node
    return None


def _is_lambda_adapter(decorator: ast.expr) -> bool:
    function = decorator.func if isinstance(decorator, ast.Call) else decorator
    return ast.unparse(function).rpartition(".")[2] == "from_lambda"


def _module(source: Source) -> ast.Module:
    return parse_file(source, source.handler_file)


def _value(default: ast.expr | None) -> Any:
    """Return a default as a JSON value, or None."""
    if default is None:
        return None
    try:
        return json.loads(json.dumps(ast.literal_eval(default), allow_nan=False))
    except ValueError, TypeError, RecursionError:
        return None
