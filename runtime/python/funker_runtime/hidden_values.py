"""Masks the function's secrets in its errors and output.

Only a replica can do this, because on a swarm no other process can read a secret. Errors leave the
replica masked. The log stays whole, and a line with a secret also has a masked text for quotes.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping
from typing import Any

from funker.protocol.defaults import SECRET_VARIABLE_PREFIX
from funker.util.redaction import distinct_parts, is_credential_name, mask_values, passwords_in
from funker.util.secret_masker import SecretMasker

#: Where a swarm mounts secrets. On the local backend, variables name files in a directory with the
#: same name.
_SECRETS_DIRECTORY = "/run/secrets"
#: Matches the variables that Funker, the system or the base image sets.
_PLATFORM_VARIABLES = r"(FUNKER_|LC_|PYTHON).*|GPG_KEY|HOSTNAME|LANG|TZ|USER|NODE_(ENV|VERSION)"
#: Matches a few words or small numbers, such as `created_at`, `createdAt` or `reports/2024.csv`.
_WORD = r"([A-Za-z][a-z]{1,11}([A-Z][a-z]{1,11}){0,2}|[A-Z]{1,12}|[a-z]?\d{1,4})"
_WORDS_PATTERN = rf"[-_]?{_WORD}([-_.,:/ ]{{1,2}}{_WORD}){{0,3}}"
#: Matches the names that leave no doubt. As a password, any word looks like a credential.
_CERTAIN_NAME_PATTERN = r"(?i)PASS|PWD|_PW|SECRET|(API|ACCESS|AUTH|PRIVATE)_?(KEY|TOKEN)"


class HiddenValues:
    """The secrets of a function, and the passwords in its variables. Threads may share it."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._environ = environ
        self._function = environ.get("FUNKER_FUNCTION", "")
        self._masker = SecretMasker(self._function)
        #: Lacks the variables that only their name makes suspect. None if there are none.
        self._narrow: HiddenValues | None = None
        if guesses := {name for name in environ if _is_mere_guess(name, environ)}:
            self._narrow = HiddenValues({name: environ[name] for name in environ.keys() - guesses})
        #: When each secret's file was last changed, as of its last read.
        self._changed_ns = dict.fromkeys(_secret_files(environ), -1)
        for name, value in environ.items():
            # A variable keeps its value when the secret's file is replaced.
            is_secret = SECRET_VARIABLE_PREFIX + name in environ or (
                is_credential_name(name) and _may_be_secret(name, value)
            )
            for secret in [value] if is_secret else {*passwords_in(value)}:
                self._masker.add(secret)
        self._read_changed_files()

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to mask, now or later."""
        return self._masker.is_empty and not self._changed_ns

    def mask(self, text: str) -> str:
        """Mask each value that a secret has had since this object was created."""
        self._read_changed_files()
        return self._masker.mask(text)

    def mask_credentials(self, text: str) -> str:
        """Mask a text that programs act on. It keeps a value such as that of `SORT_KEY`."""
        return (self._narrow or self).mask(text)

    def mask_with_variables(self, text: str) -> str:
        """Also mask the variables, for a text that becomes the function's status.

        A replica doesn't know where a variable came from, so any of them may be a secret.
        """
        values = [value for name, value in self._environ.items() if _may_be_secret(name, value)]
        return self.mask(mask_values(text, distinct_parts(values, name=self._function)))

    def _read_changed_files(self) -> None:
        """The local backend replaces a secret's file while the old replicas still run."""
        for path, last_changed_ns in self._changed_ns.items():
            with contextlib.suppress(OSError):  # then the handler can't read it either
                changed_ns = os.stat(path).st_mtime_ns  # noqa: PTH116 - pathlib costs 5 ms
                if changed_ns != last_changed_ns:
                    with open(path, encoding="utf-8", errors="replace") as file:
                        self._masker.add(file.read())
                    self._changed_ns[path] = changed_ns


def mask_step_failure(failure: Mapping[str, Any]) -> dict[str, Any]:
    """Mask a failure in a worker. It goes to the job service without passing the main process."""
    mask = HiddenValues(os.environ).mask_credentials
    fields = failure.keys() & {"message", "hint", "traceback"}
    return {**failure, **{field: mask(failure[field]) for field in fields}}


def _is_mere_guess(name: str, environ: Mapping[str, str]) -> bool:
    """Whether a variable's name suggests a credential, but its value doesn't look like one."""
    return (
        is_credential_name(name)
        and _may_be_secret(name, environ[name])
        and SECRET_VARIABLE_PREFIX + name not in environ
        and not re.search(_CERTAIN_NAME_PATTERN, name)
        and bool(re.fullmatch(_WORDS_PATTERN, environ[name]))
    )


def _may_be_secret(name: str, value: str) -> bool:
    """Whether a variable is neither a path nor one of the platform's."""
    top_directory = re.match(r"/[^/:]+", value)
    is_path = top_directory and os.path.lexists(top_directory[0])
    return not (is_path or re.fullmatch(_PLATFORM_VARIABLES, name))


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
