"""Describes exceptions for callers: message, type and traceback."""

from __future__ import annotations

import importlib
import os
import re
from typing import Any

from funker.protocol.errors import CallError
from funker.protocol.messages import clip
from funker_runtime.codec.errors import BadBody, ForeignError, TooLarge, is_permanent

#: Characters of an exception's text, which may be a whole document.
MAX_TEXT = 2000
#: Bytes of a traceback, as JSON.
MAX_TRACE = 24 * 1024

#: How errors name a missing package, and the files for listing packages. The first file is for
#: functions without any.
_MISSING = (
    (r"No module named '([^']+)'", ("requirements.txt", "Pipfile", "pyproject.toml")),
    (r"Cannot find (?:package|module) '([^'./][^']*)'", ("package.json",)),
)


def describe(error: BaseException) -> dict[str, Any]:
    """Return the message, the type and the handler's part of the traceback.

    `permanent` says that a retry would fail in the same way.
    The runtime's own errors have clear messages, and get no traceback.
    """
    if isinstance(error, ForeignError):
        report = error.description
        trace = clip(report["traceback"], MAX_TRACE)
        return {**report, "message": _with_advice(report["message"]), "traceback": trace}
    name = clip(type(error).__name__, 256)
    try:
        text = str(error)
    except Exception:  # noqa: BLE001 - a `__str__` can raise anything
        text = "(its text raised an exception in turn)"
    if type(error).__module__.partition(".")[0] == "funker_runtime":
        report = {"message": text, "exception_type": name, "traceback": ""}
        if isinstance(error, CallError):  # a step's failure
            return {**report, "traceback": error.traceback, "permanent": True}
        return {**report, "code": error.code} if isinstance(error, TooLarge | BadBody) else report
    if isinstance(error, CallError) and not _names(text, error.function):
        text = f"{error.function}: {text}"  # the called function
    message = _beginning(f"{name}: {text}" if text else name)
    return {
        "message": _with_advice(message) if isinstance(error, ModuleNotFoundError) else message,
        "exception_type": name,
        "traceback": _traceback(error),
        "permanent": is_permanent(error),
    }


def _names(text: str, function: str) -> bool:
    return not function or f"'{function}'" in text or text.startswith(f"{function}: ")


def _with_advice(message: str) -> str:
    try:
        advice = missing_package(message, os.getcwd())  # noqa: PTH109 - pathlib costs 5 ms
    except (OSError, MemoryError):
        return message  # the handler has used up all descriptors or memory
    return f"{message}\n{advice}" if advice else message


def missing_package(text: str, directory: str) -> str:
    """Return in which file to list the package that the error `text` misses.

    Empty if `text` names no package, or a module in the function's own `directory`.
    """
    for pattern, files in _MISSING:
        if match := re.search(pattern, text):
            present = set(os.listdir(directory))  # noqa: PTH208 - pathlib takes 5 ms to import
            module = match[1].partition(".")[0]
            if {module, f"{module}.py"} & present:
                return ""
            file = next((file for file in files if file in present), files[0])
            return f"List its package in {file}, and deploy the function again."
    return ""


def _traceback(error: BaseException) -> str:
    try:
        import traceback  # takes 4 ms, and most replicas never need it
    except (OSError, MemoryError):
        return ""  # the handler has used up all descriptors or memory
    frames = traceback.extract_tb(error.__traceback__)
    # Leave out frames of the runtime and of the import system. (pathlib would cost 5 ms.)
    runtime = os.path.dirname(os.path.dirname(__file__))  # noqa: PTH120
    machinery = os.path.dirname(importlib.__file__)  # noqa: PTH120
    library = os.path.join(os.path.dirname(runtime), "funker", "")  # noqa: PTH118, PTH120
    others = (runtime, library, machinery, "<frozen importlib")
    own = [frame for frame in frames if not frame.filename.startswith(others)]
    trace = traceback.TracebackException.from_exception(error)
    trace.stack = traceback.StackSummary.from_list(own)
    parts = trace.format() if own or trace.__cause__ else trace.format_exception_only()
    # Cut each part separately: a long text would leave no room for the place.
    return clip("".join(map(_beginning, parts)), MAX_TRACE)


def _beginning(text: str) -> str:
    if len(text) <= MAX_TEXT:
        return text
    return text[:MAX_TEXT] + ("…\n" if text.endswith("\n") else "…")
