"""Serializes exceptions for callers: message, type and traceback."""

from __future__ import annotations

import importlib
import os
import re
from typing import Any

from funker.protocol.errors import CallerError, CallError
from funker.protocol.messages import clip
from funker_runtime.codec.caller_errors import MAX_HTTP_BYTES, is_valid_http
from funker_runtime.codec.errors import (
    BadBody,
    ForeignError,
    InvalidArguments,
    InvalidResult,
    NotStarted,
    TooLarge,
    has_invalid_arguments,
    is_permanent,
)

#: Maximum length of an exception's text, which could otherwise be a whole document.
MAX_MESSAGE_CHARS = 2000
#: Maximum size of a traceback, encoded as JSON.
MAX_TRACEBACK_BYTES = 24 * 1024

#: For each language, the error for a missing package and the files that can declare dependencies.
#: The first file is suggested if the function has none of them.
_MISSING_PACKAGE_PATTERNS = (
    (r"No module named '([^']+)'", ("requirements.txt", "Pipfile", "pyproject.toml")),
    (r"Cannot find (?:package|module) '([^'./][^']*)'", ("package.json",)),
)


def describe(error: BaseException) -> dict[str, Any]:
    """Return an exception's message and type, and the handler's part of its traceback.

    `permanent` means that a retry would fail in the same way, and `invalid_arguments` that the
    caller is at fault. `http` has the status and headers of a `CallerError`. The runtime's own
    errors have self-explanatory messages, and get no traceback.
    """
    report = _describe(error)
    if "http" in report and not is_valid_http(report["http"]):
        limit = f"text of at most {MAX_HTTP_BYTES} bytes"
        return _describe(ValueError(f"the headers of a CallerError must be {limit}"))
    return {**report, "invalid_arguments": True} if has_invalid_arguments(error) else report


def _describe(error: BaseException) -> dict[str, Any]:
    if isinstance(error, ForeignError):
        report = error.description
        trace = clip(report["traceback"], MAX_TRACEBACK_BYTES)
        return {**report, "message": _with_hint(report["message"]), "traceback": trace}
    name = clip(type(error).__name__, 256)
    if isinstance(error, CallerError) and not error.is_received:
        fields = {name: error.fields()[name] for name in ("code", "http")}
        texts = {"message": _truncate(error.message), "hint": _truncate(str(error.hint))}
        return {**fields, **texts, "exception_type": name, "traceback": ""}
    try:
        text = str(error)
    except Exception:  # noqa: BLE001 - a `__str__` can raise anything
        text = "(its text raised an exception in turn)"
    if type(error).__module__.partition(".")[0] == "funker_runtime":
        report = {"message": text, "exception_type": name, "traceback": ""}
        if isinstance(error, TooLarge | BadBody | InvalidArguments | NotStarted):
            return {**report, "code": error.code}
        if isinstance(error, CallError):  # a failed step
            return {**report, "traceback": error.traceback, "permanent": True}
        return {**report, "permanent": True} if isinstance(error, InvalidResult) else report
    if isinstance(error, CallError) and not _mentions(text, error.function):
        text = f"{error.function}: {text}"  # name the function that the handler called
    message = _truncate(f"{name}: {text}" if text else name)
    return {
        "message": _with_hint(message) if isinstance(error, ModuleNotFoundError) else message,
        "exception_type": name,
        "traceback": _traceback(error),
        "permanent": is_permanent(error),
    }


def _mentions(text: str, function: str) -> bool:
    return (
        not function
        or f"'{function}'" in text
        or text.startswith((f"{function}: ", f"{function} responded "))
    )


def _with_hint(message: str) -> str:
    try:
        hint = missing_package(message, os.getcwd())  # noqa: PTH109 - pathlib costs 5 ms
    except (OSError, MemoryError):
        return message  # the handler has exhausted descriptors or memory
    return f"{message}\n{hint}" if hint else message


def missing_package(text: str, directory: str) -> str:
    """Return a hint on where to declare the package that the error message `text` reports missing.

    Returns "" if `text` names no package, or names a module in the function's own `directory`.
    """
    for pattern, files in _MISSING_PACKAGE_PATTERNS:
        if match := re.search(pattern, text):
            present = set(os.listdir(directory))  # noqa: PTH208 - pathlib takes 5 ms to import
            module = match[1].partition(".")[0]
            if {module, f"{module}.py"} & present:
                return ""
            file = next((file for file in files if file in present), files[0])
            return (
                "If it is your own code, put it or a link to it into the function's directory.\n"
                f"If it is a third-party package, list it in {file} there, and deploy again."
            )
    return ""


def _traceback(error: BaseException) -> str:
    try:
        return _format_traceback(error)
    except (OSError, MemoryError):  # formatting imports modules, and reads source files
        return ""  # the handler has exhausted descriptors or memory


def _format_traceback(error: BaseException) -> str:
    import traceback  # takes 4 ms, and most replicas never need it

    frames = traceback.extract_tb(error.__traceback__)
    # Omit frames of the runtime and of the import system. (pathlib takes 5 ms to import.)
    runtime = os.path.dirname(os.path.dirname(__file__))  # noqa: PTH120
    machinery = os.path.dirname(importlib.__file__)  # noqa: PTH120
    library = os.path.join(os.path.dirname(runtime), "funker", "")  # noqa: PTH118, PTH120
    internal_prefixes = (runtime, library, machinery, "<frozen importlib")
    handler_frames = [frame for frame in frames if not frame.filename.startswith(internal_prefixes)]
    trace = traceback.TracebackException.from_exception(error)
    trace.stack = traceback.StackSummary.from_list(handler_frames)
    entries = trace.format() if handler_frames or trace.__cause__ else trace.format_exception_only()
    # Truncate each entry separately, so that a long message can't crowd out the stack frames.
    return clip("".join(map(_truncate, entries)), MAX_TRACEBACK_BYTES)


def _truncate(text: str) -> str:
    if len(text) <= MAX_MESSAGE_CHARS:
        return text
    return text[:MAX_MESSAGE_CHARS] + ("…\n" if text.endswith("\n") else "…")
