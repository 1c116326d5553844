"""Repeats a write that the swarm refuses because the object has changed since it was read."""

from __future__ import annotations

from collections.abc import Callable

import docker.errors

#: Each conflict means that another writer has succeeded, so this is also how many writers may
#: compete for one object.
_MAX_ATTEMPTS = 50


def is_version_conflict(error: docker.errors.APIError) -> bool:
    return "out of sequence" in str(error.explanation)


def retry_on_conflict[T](read_and_write: Callable[[], T]) -> T:
    """Call `read_and_write` again after each version conflict. Raises the last attempt's error."""
    for _ in range(_MAX_ATTEMPTS - 1):
        try:
            return read_and_write()
        except docker.errors.APIError as error:
            if not is_version_conflict(error):
                raise
    return read_and_write()
