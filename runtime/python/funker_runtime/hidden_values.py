"""Masks the function's secrets in its errors and output.

Only a replica can do this, because on a swarm no other process can read a secret. Errors leave the
replica masked. The log stays whole, and a line with a secret also has a masked text for quotes.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from funker.protocol.defaults import SECRET_VARIABLE_PREFIX
from funker.util.redaction import (
    MIN_DISTINCT_CHARS,
    cut_parts,
    distinct_parts,
    mask_values,
    passwords_in,
    spellings_of,
)

#: Where a swarm mounts secrets. On the local backend, variables name files in a directory with the
#: same name.
_SECRETS_DIRECTORY = "/run/secrets"
#: Matches the variables that Funker, the system or the base image sets.
_PLATFORM_VARIABLES = r"(FUNKER_|LC_|PYTHON).*|HOSTNAME|LANG|TZ|USER|NODE_(ENV|VERSION)"


class HiddenValues:
    """The secrets of a function, and the passwords in its variables. Threads may share it."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._environ = environ
        self._function = environ.get("FUNKER_FUNCTION", "")
        self._values: set[str] = set()
        #: The first and the last characters of each value, in each of its spellings.
        self._ends: set[str] = set()
        #: When each secret's file was last changed, as of its last read.
        self._changed_ns = dict.fromkeys(_secret_files(environ), -1)
        self._add(password for value in environ.values() for password in passwords_in(value))
        # A variable keeps its value when the secret's file is replaced.
        self._add(
            value for name, value in environ.items() if SECRET_VARIABLE_PREFIX + name in environ
        )
        self._read_changed_files()

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to mask, now or later."""
        return not (self._values or self._changed_ns)

    def mask(self, text: str) -> str:
        """Mask each value that a secret has had since this object was created."""
        self._read_changed_files()
        # This runs for each line of the log, and few lines have a secret, whole or shortened.
        if any(end in text for end in self._ends):
            return self._mask(text)
        return text

    def mask_with_variables(self, text: str) -> str:
        """Also mask the variables, for a text that becomes the function's status.

        A replica doesn't know where a variable came from, so any of them may be a secret.
        """
        self._read_changed_files()
        return self._mask(text, distinct_parts(_variables(self._environ), name=self._function))

    def _mask(self, text: str, variables: Iterable[str] = ()) -> str:
        return mask_values(text, [*self._values, *cut_parts(self._values, text), *variables])

    def _read_changed_files(self) -> None:
        """The local backend replaces a secret's file while the old replicas still run."""
        for path, last_changed_ns in self._changed_ns.items():
            with contextlib.suppress(OSError):  # then the handler can't read it either
                changed_ns = os.stat(path).st_mtime_ns  # noqa: PTH116 - pathlib costs 5 ms
                if changed_ns != last_changed_ns:
                    with open(path, encoding="utf-8", errors="replace") as file:
                        self._add([file.read()])
                    self._changed_ns[path] = changed_ns

    def _add(self, values: Iterable[str]) -> None:
        # New sets, because another thread may be iterating over the old ones.
        self._values = self._values.union(distinct_parts(values, name=self._function))
        self._ends = {
            end
            for value in self._values
            for spelling in spellings_of(value)
            for end in (spelling[:MIN_DISTINCT_CHARS], spelling[-MIN_DISTINCT_CHARS:])
        }


def mask_step_failure(failure: Mapping[str, Any]) -> dict[str, Any]:
    """Mask a failure in a worker. It goes to the job service without passing the main process."""
    mask = HiddenValues(os.environ).mask
    fields = failure.keys() & {"message", "hint", "traceback"}
    return {**failure, **{field: mask(failure[field]) for field in fields}}


def _variables(environ: Mapping[str, str]) -> Iterator[str]:
    for name, value in environ.items():
        top_directory = re.match(r"/[^/:]+", value)
        is_path = top_directory and os.path.lexists(top_directory[0])
        if not (is_path or re.fullmatch(_PLATFORM_VARIABLES, name)):
            yield value


def _secret_files(environ: Mapping[str, str]) -> list[str]:
    paths = [
        path
        for name, path in environ.items()
        if name.endswith("_FILE") or name.startswith(SECRET_VARIABLE_PREFIX)
        if f"/{path}".rpartition("/")[0].endswith("/secrets")
    ]
    paths += environ.get("FUNKER_SECRET_FILES", "").split(":")
    for directory, _, names in os.walk(_SECRETS_DIRECTORY):
        paths += [f"{directory}/{name}" for name in names]
    return [*filter(os.path.isfile, paths)]
