"""Thread-safe wrappers for `ast.parse`. Use these instead of calling it directly."""

from __future__ import annotations

import ast
import threading

# Some releases of Python 3.11 and 3.12 share the recursion depth of `ast.parse` between threads,
# and raise `SystemError` when two calls overlap (https://github.com/python/cpython/issues/106905).
_LOCK = threading.Lock()


def parse_module(source: str | bytes) -> ast.Module:
    """Raises `SyntaxError` or `ValueError`."""
    with _LOCK:
        return ast.parse(source)


def parse_expression(source: str) -> ast.expr:
    """Raises `SyntaxError` or `ValueError`."""
    with _LOCK:
        return ast.parse(source, mode="eval").body
