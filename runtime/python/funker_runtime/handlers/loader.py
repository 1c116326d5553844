"""Loads a handler by name, `module:callable`."""

from __future__ import annotations

import importlib
import os
import sys
from types import ModuleType
from typing import Any

from funker_runtime.codec.parameters import Parameters
from funker_runtime.invocation.handler import Handler
from funker_runtime.sdk.wrapping import LAMBDA_MARK, prepare_handler
from funker_runtime.settings import DEFAULT_HANDLER

#: The usual names of handlers on AWS Lambda.
_LAMBDA_NAMES = ("lambda_handler", "handler")
_MAX_LISTED_CALLABLES = 8


class HandlerError(Exception):
    """Raised if a handler or command can't be resolved. The message explains what is wrong."""


def load(name: str) -> Handler:
    """Import and return the handler `module:callable`. The path may be dotted (`app:api.handle`).

    Raises `HandlerError`, and any exception from importing the module.
    """
    module_name, colon, path = name.partition(":")
    if not (module_name and colon and path):
        module_name, dot, path = name.rpartition(".")  # the form of AWS Lambda
        is_dotted = module_name and dot and path and not colon and path != "py"
        advice = f". Write `--handler {module_name.replace('/', '.')}:{path}`" if is_dotted else ""
        raise HandlerError(f"handler {name!r} isn't of the form module:callable{advice}")
    if (cwd := os.getcwd()) not in sys.path:  # noqa: PTH109 - pathlib costs 5 ms of the start
        sys.path.insert(0, cwd)
    if os.path.isdir("src"):  # noqa: PTH112 - a project may have its package there
        sys.path.append(os.path.join(cwd, "src"))  # noqa: PTH118
    try:
        target: Any = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if error.name is None or not f"{module_name}.".startswith(f"{error.name}."):
            raise
        raise HandlerError(
            f"handler {name!r}: there is no module {error.name!r} in {cwd}"
        ) from None
    # This module is loaded only if the handler's module uses `funker.subscriber`.
    subscribers = sys.modules.get("funker_runtime.sdk.subscribers")
    has_subscribers = subscribers is not None and bool(subscribers.registered)
    for attribute in path.split("."):
        if not hasattr(target, attribute):
            if has_subscribers and name == DEFAULT_HANDLER:
                return subscribers.EventHandler(None)  # type: ignore[no-any-return, union-attr]
            advice = _describe_callables(sys.modules[module_name])
            raise HandlerError(f"handler {name!r}: {module_name} has no {path!r}{advice}")
        target = getattr(target, attribute)
    if not callable(target):
        raise HandlerError(f"handler {name!r} is a {type(target).__name__}, not callable")
    if decorated := sys.modules.get("funker.client.decorated"):  # as for subscribers
        target = decorated.definition_of(target)
    handler = prepare_handler(target)
    return subscribers.EventHandler(handler) if has_subscribers else handler  # type: ignore[union-attr]


def _describe_callables(module: ModuleType) -> str:
    """Return sentences that name a module's functions, and say how to make one the handler."""
    functions = {
        name: value
        for name, value in vars(module).items()
        if callable(value)
        and not (name.startswith("_") or isinstance(value, type))
        and (name in _LAMBDA_NAMES or getattr(value, "__module__", "") == module.__name__)
    }
    if not functions:
        return ""
    names = sorted(functions, key=lambda name: name not in _LAMBDA_NAMES)
    listed = f". It has {', '.join(names[:_MAX_LISTED_CALLABLES])}"
    if len(names) > _MAX_LISTED_CALLABLES:
        listed += " and more"
    lambda_name = next((name for name in names if _needs_lambda_adapter(functions[name])), None)
    option = f"`--handler {module.__name__}:{lambda_name or names[0]}`"
    if lambda_name is None:
        return f"{listed}. Choose the handler with an option such as {option}"
    return (
        f"{listed}. {lambda_name} takes an event and a context, as on AWS Lambda: add "
        f"`handle = funker.from_lambda({lambda_name})`, or decorate it with `@funker.from_lambda` "
        f"and deploy with {option}"
    )


def _needs_lambda_adapter(function: Any) -> bool:
    names = [name.lstrip("_") for name in Parameters(function).names]
    takes_event = len(names) == 2 and (names[0] == "event" or names[1] in ("context", "ctx"))
    return takes_event and not hasattr(function, LAMBDA_MARK)
