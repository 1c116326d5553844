"""Adds Funker's error code to MCP's errors, so that programs needn't parse their text. Pure.

A tool result has it in `_meta`, because clients check `structuredContent` against the tool's output
schema. A JSON-RPC error has it in `data`.
"""

from __future__ import annotations

from typing import Any

#: The key in `_meta` and `data`. MCP asks for a prefix in reverse DNS notation.
KEY = "io.funker/error"


def error_details(code: str, *, retry_safe: bool, status: int = 0) -> dict[str, Any]:
    """Return the content of `_meta` or `data`. `status` is one that the function has chosen."""
    return {KEY: {"code": code, "retry_safe": retry_safe, **({"status": status} if status else {})}}
