"""Executes the code as the module `__main__`, and describes its errors. Runs in the child."""

import ast
import contextlib
import errno
import gc
import importlib.metadata
import io
import linecache
import sys
import traceback
import types
from pathlib import Path
from typing import Any

import limits
import plots
from texts import shortened

_FILE_NAME = "code.py"
_OWN_MODULES = [file.stem for file in Path(__file__).parent.glob("*.py")]
#: The number of the code's innermost frames in an error.
_TRACEBACK_FRAMES = 5
#: What an error number means in the sandbox.
_HINTS = {
    errno.ENETUNREACH: "There is no network. Send data in `files`, or upload it to a session.",
    errno.EACCES: "Only the working directory and Python's packages are there.",
    errno.EFBIG: f"Files may have {limits.DISK_BYTES // limits.MIB} MiB together.",
    errno.EMFILE: f"At most {limits.OPEN_FILES} files may be open.",
    errno.EPERM: "No other process can start, not even pip.",
    errno.ENOSYS: "No other process can start, not even pip.",
}
_BUFFERED_FILE_TYPES = {io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom}


def run(code: str, directory: Path) -> dict[str, str]:
    """Return the `value` of the last expression and the `error`, if there are any."""
    report = {}
    main = _replace_main_module(code)
    plots.save_when_shown(directory)
    gc.freeze()  # hides the runtime's objects from `_flush_files`
    try:
        try:
            if (value := _execute(code, main)) is not None:
                report["value"] = shortened(repr(value))
        except SystemExit as error:
            if error.code:
                raise
        plots.save_open_figures(directory)
    except BaseException as error:  # noqa: BLE001 - the code may raise anything
        report["error"] = shortened(_describe(error))
    _flush_files()
    return report


def _replace_main_module(code: str) -> types.ModuleType:
    """Return a new `__main__`, in which unittest, doctest, pickle and inspect find the code."""
    for name in _OWN_MODULES:  # the code may have its own `results.py`
        sys.modules.pop(name, None)
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    main.__file__ = _FILE_NAME
    sys.argv = [_FILE_NAME]
    lines = io.StringIO(code, newline=None).readlines()
    linecache.cache[_FILE_NAME] = (len(code), None, lines, _FILE_NAME)
    return main


def _execute(code: str, main: types.ModuleType) -> object:
    tree = ast.parse(code, _FILE_NAME)
    last = tree.body[-1] if tree.body else None
    if not isinstance(last, ast.Expr):
        exec(compile(tree, _FILE_NAME, "exec"), vars(main))
        return None
    tree.body.pop()
    exec(compile(tree, _FILE_NAME, "exec"), vars(main))
    return eval(compile(ast.Expression(last.value), _FILE_NAME, "eval"), vars(main))


def _flush_files() -> None:
    """Flush the files that the code left open, as the interpreter does when it exits."""
    files: list[Any] = [sys.stdout, sys.__stdout__]
    with contextlib.suppress(MemoryError):
        files += [item for item in gc.get_objects() if type(item) in _BUFFERED_FILE_TYPES]
    for file in files:
        with contextlib.suppress(OSError, ValueError, AttributeError):  # closed or replaced
            file.flush()


def _describe(error: BaseException) -> str:
    frames = [
        f"line {number}: {linecache.getline(_FILE_NAME, number).strip()}\n"
        for frame, number in traceback.walk_tb(error.__traceback__)
        if frame.f_code.co_filename == _FILE_NAME and number
    ]
    lines = [*frames[-_TRACEBACK_FRAMES:], *traceback.format_exception_only(error), _hint(error)]
    return "".join(lines).strip()


def _hint(error: BaseException) -> str:
    if isinstance(error, MemoryError):
        return f"A run may use {limits.MEMORY_BYTES // limits.MIB} MiB of memory."
    if isinstance(error, ImportError):
        names = {package.name.lower() for package in importlib.metadata.distributions()}
        installed = ", ".join(["the standard library", *sorted(names)])
        return f"No package can be installed. Available: {installed}."
    if isinstance(error, NameError):
        return "Variables and imports of earlier runs aren't kept."
    cause = getattr(error, "reason", error)  # urllib wraps the error
    return _HINTS.get(cause.errno or 0, "") if isinstance(cause, OSError) else ""
