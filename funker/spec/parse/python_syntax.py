"""Reads names in Python syntax."""

from __future__ import annotations

import ast


def last_name(node: ast.expr) -> str:
    """Return the last part of a dotted name, so that the import style doesn't matter."""
    return ast.unparse(node).rpartition(".")[2]
