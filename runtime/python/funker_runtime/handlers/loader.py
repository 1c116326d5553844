"""Loads a handler by name, `module:callable`."""

from __future__ import annotations

import importlib
import os
import sys
from typing import Any

from funker_runtime.invocation.handler import Handler
from funker_runtime.sdk.wrapping import prepare_handler
from funker_runtime.settings import DEFAULT_HANDLER


class HandlerError(Exception):
    """Raised if a handler or command can't be resolved. The message explains what is wrong."""


def load(name: str) -> Handler:
    """Import and return the handler `module:callable`. The path may be dotted (`app:api.handle`).

    Raises `HandlerError`, and any exception from importing the module.
    """
    module_name, colon, path = name.partition(":")
    if not (module_name and colon and path):
        raise HandlerError(f"handler {name!r} isn't of the form module:callable")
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
            raise HandlerError(f"handler {name!r}: {module_name} has no {path!r}")
        target = getattr(target, attribute)
    if not callable(target):
        raise HandlerError(f"handler {name!r} is a {type(target).__name__}, not callable")
    handler = prepare_handler(target)
    return subscribers.EventHandler(handler) if has_subscribers else handler  # type: ignore[union-attr]
