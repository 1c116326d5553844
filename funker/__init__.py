"""Call functions that run in containers on Docker Swarm, or as local processes.

    import funker

    funker.call("add", x=1, y=2)                         # -> 3
    add = funker.function("add", timeout=5, idempotent=True)
    add(x=1, y=2)
    list(add.map([{"x": 1, "y": 2}, {"x": 3, "y": 4}]))  # -> [3, 7]
    await add.aio(x=1, y=2)                              # from a coroutine

    for word in funker.stream("chat", prompt="Hello"):   # yields each chunk as it arrives
        print(word, end="")

    job = add.submit(x=1, y=2)                           # stored now, run in the background
    job.result()

    funker.publish("orders.created", {"order": 17})      # calls every function that subscribes

In a function's code:

    @funker.function(retries=2)                          # defines a function, with its options
    @funker.typed                                        # validates with pydantic, also the result
    @funker.subscriber("orders.*")                       # handles these events
    @funker.after_fork                                   # runs in each new process, before its call
    return funker.Response("made", status=201)           # responds with an HTTP status
    raise funker.CallerError("no such id", status=404)   # reports the caller's error
    handle = funker.from_lambda(lambda_handler)          # adapts a handler from AWS Lambda
    funker.handle(add)                                   # serves one call from any program

Each name is imported lazily on first use, so `import funker` is fast.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from funker import aio
    from funker.client.decorated import function
    from funker.client.events import publish
    from funker.client.files import File
    from funker.client.functions import Function, call, stream, submit
    from funker.client.groups import Group
    from funker.client.jobs import Job
    from funker.protocol.errors import (
        AmbiguousFunction,
        BadRequest,
        CallerError,
        CallError,
        Cancelled,
        DeadlineExceeded,
        FunctionCrashed,
        FunctionError,
        FunctionNotFound,
        FunctionTimeout,
        FunkerError,
        InitFailed,
        PayloadTooLarge,
        ProtocolError,
        QueueFull,
        ReplicaLost,
        RouterUnavailable,
        Unauthorized,
    )
    from funker.protocol.response import Response
    from funker_runtime import handle
    from funker_runtime.sdk.aws_lambda.python_handler import from_lambda
    from funker_runtime.sdk.child_jobs import (
        ChildJob,
        start_child,
        start_children,
        wait_all,
        wait_any,
    )
    from funker_runtime.sdk.hooks import after_fork
    from funker_runtime.sdk.http import Request
    from funker_runtime.sdk.patching import patched
    from funker_runtime.sdk.steps import (
        Step,
        StepFailed,
        idempotency_key,
        job_id,
        job_info,
        progress,
        sleep,
        step,
        wait_for,
    )
    from funker_runtime.sdk.subscribers import subscriber
    from funker_runtime.sdk.typed import typed

__version__ = "0.5.0"

__all__ = [
    "AmbiguousFunction",
    "BadRequest",
    "CallError",
    "CallerError",
    "Cancelled",
    "ChildJob",
    "DeadlineExceeded",
    "File",
    "Function",
    "FunctionCrashed",
    "FunctionError",
    "FunctionNotFound",
    "FunctionTimeout",
    "FunkerError",
    "Group",
    "InitFailed",
    "Job",
    "PayloadTooLarge",
    "ProtocolError",
    "QueueFull",
    "ReplicaLost",
    "Request",
    "Response",
    "RouterUnavailable",
    "Step",
    "StepFailed",
    "Unauthorized",
    "after_fork",
    "aio",
    "call",
    "from_lambda",
    "function",
    "handle",
    "idempotency_key",
    "job_id",
    "job_info",
    "patched",
    "progress",
    "publish",
    "sleep",
    "start_child",
    "start_children",
    "step",
    "stream",
    "submit",
    "subscriber",
    "typed",
    "wait_all",
    "wait_any",
    "wait_for",
]

#: The module that defines each public name. The remaining names are in `funker.protocol.errors`.
_MODULES = {
    **dict.fromkeys(
        (
            "Step",
            "StepFailed",
            "idempotency_key",
            "job_id",
            "job_info",
            "progress",
            "sleep",
            "step",
            "wait_for",
        ),
        "funker_runtime.sdk.steps",
    ),
    **dict.fromkeys(
        ("ChildJob", "start_child", "start_children", "wait_all", "wait_any"),
        "funker_runtime.sdk.child_jobs",
    ),
    "after_fork": "funker_runtime.sdk.hooks",
    "aio": "funker.aio",
    "File": "funker.client.files",
    "Function": "funker.client.functions",
    "Group": "funker.client.groups",
    "Job": "funker.client.jobs",
    "Request": "funker_runtime.sdk.http",
    "Response": "funker.protocol.response",
    "call": "funker.client.functions",
    "from_lambda": "funker_runtime.sdk.aws_lambda.python_handler",
    "function": "funker.client.decorated",
    "handle": "funker_runtime",
    "stream": "funker.client.functions",
    "submit": "funker.client.functions",
    "patched": "funker_runtime.sdk.patching",
    "publish": "funker.client.events",
    "subscriber": "funker_runtime.sdk.subscribers",
    "typed": "funker_runtime.sdk.typed",
}


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'funker' has no attribute {name!r}")
    module = importlib.import_module(_MODULES.get(name, "funker.protocol.errors"))
    value = module if name == "aio" else getattr(module, name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return [*__all__, "__version__"]
