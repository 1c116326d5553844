"""Does in the zygote what each worker of `isolation: process` would otherwise do for itself.

The runtime imports modules when a call first needs them, so that a replica starts quickly. But in a
fresh worker, every call is the first, and an import costs more than all the rest of the call.
Nothing here runs the function's code, or depends on its calls.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import pkgutil
import sys
from collections.abc import Callable, Collection, Iterator
from typing import Any

from funker.protocol.messages import JSON
from funker_runtime import linux
from funker_runtime.codec.arguments import FORM
from funker_runtime.invocation.worker_link import receive, send
from funker_runtime.isolation import worker

#: How often the usual dummy calls run, so that the interpreter has specialized their code.
ROUNDS = 20

#: What calls need in any language. A name that ends with a dot stands for a package's modules.
_FOR_ALL = """
    funker_runtime.codec. funker_runtime.handlers. funker_runtime.invocation.
    funker_runtime.sdk.aws_lambda. funker_runtime.hidden_values funker_runtime.rlimits
    funker.protocol.arguments funker.util.json_values funker.util.standard_types
    funker.util.typed_json decimal email.message shlex uuid zlib zoneinfo
"""
#: What Python handlers need as well. `funker.typed` imports pydantic with the handler's module.
_FOR_PYTHON = """
    funker.client. funker.client.transport. funker.protocol.dns funker.protocol.router_discovery
    funker_runtime.sdk. funker_runtime.workflow. concurrent.futures.thread ssl
"""

_GET = {"method": "GET", "path": "", "query": "x=a", "headers": []}


def rehearse(*, is_python: bool) -> None:
    """Import what calls can need, and run dummy calls."""
    # A preloaded function may have a module that hides a standard one. Its calls import the rest.
    with contextlib.suppress(Exception):
        for name in _modules(_FOR_ALL + _FOR_PYTHON if is_python else _FOR_ALL):
            importlib.import_module(name)
        funker = sys.modules["funker"]  # its names load on first use
        for name in funker.__all__ if is_python else ():
            getattr(funker, name)
        _call(_echo, {"content_type": FORM, "http": _GET}, b"x=a")
        _call(lambda x: x.undefined, {"content_type": JSON}, b'{"x":1}')
        for _ in range(ROUNDS if is_python else 0):
            _call(_echo_async, {"content_type": JSON}, b'{"x":"a"}')
    for _ in range(ROUNDS):
        _call(_echo, {"content_type": JSON}, b'{"x":"a"}')
        _call(_echo, {"content_type": JSON, "http": _GET}, b"")


def forget_hidden(kept: Collection[str]) -> None:
    """Let a function's own modules hide those that are imported, except `kept`.

    So a function with a `queue.py` gets that, as in a container, and not the standard module.
    """
    directories = [os.curdir, *os.environ.get("FUNKER_PYTHONPATH", "").split(os.pathsep)]
    own = {module.name for module in pkgutil.iter_modules(filter(None, directories))}
    hidden = own.difference(kept)
    for name in [name for name in sys.modules if name.partition(".")[0] in hidden]:
        del sys.modules[name]


def _modules(names: str) -> Iterator[str]:
    for name in names.split():
        if name.endswith("."):
            path = importlib.import_module(name.removesuffix(".")).__path__
            yield from (module.name for module in pkgutil.iter_modules(path, name))
        else:
            yield name


def _call(handler: Callable[..., Any], header: dict[str, Any], body: bytes) -> None:
    main_link, link = linux.message_pair()
    with main_link, link:
        send(main_link, {"call": header}, body)
        message, _ = receive(link) or ({}, b"")
        worker.run_call(link, handler, message, body, max_body=100, warm_up=True)
        receive(main_link)


def _echo(x: str) -> str:
    return x


async def _echo_async(x: str) -> str:
    return x
