"""Finds the files that build options name, and reads the values of build secrets."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from funker.images.errors import SourceError
from funker.images.files.selection import SourceFile
from funker.spec.parse.build_options import IN_SOURCE, BuildSecret
from funker.spec.parse.dotenv import parse_dotenv
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, TextError, read_bytes, read_text
from funker.spec.parse.unset_variables import defect_of


def path_of(text: str, source: Path) -> Path:
    """Return the file that a setting names. `source` is the directory of the function's source."""
    path = text.removeprefix(IN_SOURCE)
    expanded = os.path.expanduser(path)  # noqa: PTH111  # `Path.expanduser` raises for `~nobody`
    relative = os.path.relpath(expanded if path == text else source / expanded)
    return Path(os.path.normpath(Path.cwd() / relative) if relative.startswith("..") else relative)


def located(secret: BuildSecret, source: Path) -> BuildSecret:
    """Return the secret with either a variable, or a file relative to the current directory."""
    if secret.env or (not secret.src and secret.id in os.environ):
        return secret._replace(env=secret.env or secret.id)
    return secret._replace(src=str(path_of(secret.src or secret.id, source)))


def without_secrets(
    files: Iterable[SourceFile], secrets: Iterable[BuildSecret]
) -> tuple[SourceFile, ...]:
    """Return the files except those that hold one of the `located` secrets, under any name."""
    hidden = {_identity(path) for secret in secrets for path in (secret.src, secret.dotenv) if path}
    hidden.discard(None)
    return tuple(
        file
        for file in files
        if not hidden or file.kind == "directory" or _identity(file.location) not in hidden
    )


def read_secret(secret: BuildSecret) -> bytes:
    """Return the value of a `located` secret. Raises `SourceError`."""
    try:
        if secret.src:
            return read_bytes(Path(secret.src), limit=MAX_SETTINGS_BYTES)
        variables = dict(os.environ)
        if secret.dotenv:
            text = read_text(Path(secret.dotenv), limit=MAX_SETTINGS_BYTES)
            variables = parse_dotenv(text, variables, where=secret.dotenv) | variables
    except TextError as error:
        hint = error.hint or "Name its file with `src=FILE`, or its variable with `env=NAME`."
        raise SourceError(f"the build secret {secret.id}: {error.message}", hint=hint) from None
    if secret.env not in variables:
        raise SourceError(
            f"the build secret {secret.id}: the variable {secret.env} isn't set",
            hint="Export it in this shell.",
        )
    value = variables[secret.env]
    if defect := defect_of([value]):
        raise SourceError(f"the build secret {secret.id}: {defect.problem}", hint=defect.hint)
    return os.fsencode(value)


def _identity(path: str | Path) -> tuple[int, int] | None:
    try:
        status = Path(path).stat()
    except OSError:  # only a build needs the secrets, and it reports a missing one
        return None
    return status.st_dev, status.st_ino
