"""Extracts the comments of constants: `#:` on the preceding lines, or any trailing comment."""

from __future__ import annotations

import inspect
import re
from types import ModuleType

_constant = re.compile(r"([A-Z]\w*(?:, [A-Z]\w*)*)(?:: [^=]+)? = [^#]*(?:#:? (.*))?")


def comments(module: ModuleType) -> dict[str, str]:
    """Map constants to their comments."""
    found: dict[str, str] = {}
    before: list[str] = []
    for line in inspect.getsource(module).splitlines():
        if line.startswith("#: ") or (before and line.startswith("# ")):
            before.append(line.lstrip("#: "))
            continue
        if match := _constant.fullmatch(line):
            found |= dict.fromkeys(match[1].split(", "), " ".join(before) or match[2] or "")
        before = []
    return found
