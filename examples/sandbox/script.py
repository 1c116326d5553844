"""Executes the code as the module `__main__`, and describes its errors. Runs in the child."""

import ast
import contextlib
import gc
import inspect
import io
import linecache
import sys
import traceback
import types
from pathlib import Path
from typing import Any

import notebook
import plots
from hints import hint_for
from texts import shortened

_FILE_NAME = "code.py"
_OWN_MODULES = [file.stem for file in Path(__file__).parent.glob("*.py")]
#: The number of the code's innermost frames in an error.
_TRACEBACK_FRAMES = 5
_BUFFERED_FILE_TYPES = {io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom}

# The first use imports further modules, which fails once the code has opened too many files.
traceback.format_exception_only(OSError())


def run(code: str, directory: Path) -> dict[str, str]:
    """Return the `value` of the last expression and the `error`, if there are any."""
    report = {}
    code = notebook.without_fence(code)
    main = _replace_main_module(code)
    pictures = plots.Pictures(directory)
    notebook.define_display(pictures)
    gc.freeze()  # hides the runtime's objects from `_flush_files`
    try:
        try:
            if (value := _execute(code, main)) is not None:
                report["value"] = shortened(repr(value))
                pictures.save(value)
        except SystemExit as error:
            if error.code:
                raise
        pictures.save_open_figures()
    except BaseException as error:  # noqa: BLE001 - the code may raise anything
        report["error"] = shortened(_describe(error, directory))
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
    """Run the code, and return the value of its last statement if that is an expression."""
    tree = notebook.parse(code, _FILE_NAME)
    last = tree.body[-1] if tree.body else None
    expression = ast.Expression(last.value) if isinstance(last, ast.Expr) else None
    if expression:
        tree.body.pop()
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    parts = [compile(tree, _FILE_NAME, "exec", flags)]
    if expression:
        parts.append(compile(expression, _FILE_NAME, "eval", flags))
    if not any(map(_awaits, parts)):
        return [eval(part, vars(main)) for part in parts][-1]
    import asyncio  # takes longer to import than most runs last

    async def evaluate() -> object:
        value = None
        for part in parts:
            value = await eval(part, vars(main)) if _awaits(part) else eval(part, vars(main))
        return value

    return asyncio.run(evaluate())


def _awaits(part: types.CodeType) -> bool:
    return bool(part.co_flags & inspect.CO_COROUTINE)


def _flush_files() -> None:
    """Flush the files that the code left open, as the interpreter does when it exits."""
    files: list[Any] = [sys.stdout, sys.__stdout__]
    with contextlib.suppress(MemoryError):
        files += [item for item in gc.get_objects() if type(item) in _BUFFERED_FILE_TYPES]
    for file in files:
        with contextlib.suppress(OSError, ValueError, AttributeError):  # closed or replaced
            file.flush()


def _describe(error: BaseException, directory: Path) -> str:
    frames = [
        f"line {number}: {linecache.getline(_FILE_NAME, number).strip()}\n"
        for frame, number in traceback.walk_tb(error.__traceback__)
        if frame.f_code.co_filename == _FILE_NAME and number
    ]
    lines = [*frames[-_TRACEBACK_FRAMES:], *traceback.format_exception_only(error)]
    return "".join([*lines, hint_for(error, directory)]).strip()
