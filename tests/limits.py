"""Starts Funker's programs with some of their timeouts disabled.

A test shows which timeout ends a wait by setting the competing timeouts to `NEVER_S`. If the
program waits for one of those, the test times out.
"""

from __future__ import annotations

import sys

#: Seconds. Longer than the timeout of every test.
NEVER_S = 3600


def without_limits(program: str, *limits: str) -> list[str]:
    """Return a command like `python -m program` in which these limits are `NEVER_S`.

    A limit is named `module:CONSTANT`, with the module that reads the constant.
    """
    if not limits:
        return [sys.executable, "-W", "error", "-m", program]
    lines = ["import runpy, sys"]
    for limit in limits:
        module, constant = limit.split(":")
        # Reading the constant first fails if it has moved.
        lines += [f"import {module}", f"{module}.{constant}", f"{module}.{constant} = {NEVER_S}"]
    lines.append("runpy.run_module(sys.argv.pop(), run_name='__main__')")
    return [sys.executable, "-W", "error", "-c", "\n".join(lines), program]
