"""Raises the soft limit on open files, which is 1024 in most shells and under Docker 29."""

from __future__ import annotations

import contextlib
import resource

#: The limit in containers before Docker 29. The hard limit may be a thousand times as high, and a
#: child process that closes all possible descriptors would then take minutes to start.
MAX_OPEN_FILES = 1024 * 1024


def raise_limit() -> int:
    """Raise the limit for this process and its children as far as allowed, and return it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return MAX_OPEN_FILES
    wanted = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    if wanted > soft:
        with contextlib.suppress(ValueError, OSError):  # macOS has a lower limit than it reports
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return wanted
    return soft
