"""Reads Python syntax. Use these thread-safe wrappers instead of calling `ast.parse` directly."""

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


def last_name(node: ast.expr) -> str:
    """Return the last part of a dotted name, so that the import style doesn't matter."""
    return ast.unparse(node).rpartition(".")[2]
