"""Checks the files that a build would copy, and refuses those that may not be meant for an image.

An exception for exactly one path in the ignore file, such as `!tls.key`, confirms that path.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePosixPath

from funker.images.errors import SourceError
from funker.images.files.copied_paths import may_copy
from funker.images.files.left_out import is_private
from funker.images.files.secret_files import REGISTRY_CONFIGS, is_dotenv, may_hold_secrets
from funker.images.files.selection import SourceFile
from funker.images.source.reader import Source, read_errors
from funker.spec.parse.text_files import decoded_leniently

#: How much of a file is searched. A private key may follow a chain of certificates.
_SEARCHED_BYTES = 32 * 1024
#: How many files one message names.
_MAX_NAMED = 10
#: Directories of third-party packages, whose keys are test data.
_PACKAGE_DIRECTORIES = {"node_modules", "site-packages", "vendor"}


def copied_files(source: Source) -> list[SourceFile]:
    """Return the files that the build may read. Raises `SourceError`."""
    if not source.has_custom_dockerfile:
        return [*source.files]
    dockerfile = source.dockerfile()
    return [file for file in source.files if may_copy(dockerfile, file.path)]


def check_copied_files(source: Source, *, is_committed: bool) -> list[str]:
    """Raise `SourceError` for a secret, or a link that Docker wouldn't follow. Returns warnings.

    `is_committed` says that the source is a copy of a commit, all of whose files are tracked.
    """
    if source.location.is_file():  # the user has named it
        return []
    with read_errors():
        files = [file for file in copied_files(source) if not _is_confirmed(file)]
        secrets = [file for file in files if _looks_secret(file)]
        tracked = [
            file
            for file in secrets
            if is_dotenv(_name(file)) and (is_committed or not is_private(file.location))
        ]
        _refuse_secrets([file for file in secrets if file not in tracked])
        warnings = []
        if tracked:
            warnings.append(
                f"env files that git tracks are copied into the function: {_listed(tracked)}. "
                f"{_remedy(tracked[0])}"
            )
        if source.has_custom_dockerfile:
            _refuse_followed_links(source.location, files)
            warnings += _mode_warnings(source.location, files)
        return warnings


def _refuse_secrets(files: Sequence[SourceFile]) -> None:
    for file in files:
        if _name(file) in REGISTRY_CONFIGS:  # excluding it would break private packages
            raise SourceError(
                f"{file.location} has a registry's credentials, and would be copied",
                hint="Replace them with a variable like ${NPM_TOKEN}, and set it when you deploy.",
            )
    if files:
        raise SourceError(
            f"files that may hold secrets would be copied into the function: {_listed(files)}",
            hint=f"{_remedy(files[0])}.",
        )


def _refuse_followed_links(root: Path, files: Sequence[SourceFile]) -> None:
    if links := [file for file in files if file.kind != "link" and (root / file.path).is_symlink()]:
        raise SourceError(
            "links that lead out of the source would be copied with their contents, unlike in "
            f"`docker build`: {_listed(links)}",
            hint=f"{_remedy(links[0])}.",
        )


def _mode_warnings(root: Path, files: Sequence[SourceFile]) -> Iterator[str]:
    """Yield where the modes in a Dockerfile's context differ from those in Docker's."""
    root_mode = root.stat().st_mode  # only modes that differ from the root's are deliberate
    writable, private = [], []
    for file in files:
        if file.kind == "directory" and file.location.stat().st_mode & ~root_mode & stat.S_IWOTH:
            writable.append(file)
        elif file.kind == "file" and root_mode & ~file.location.stat().st_mode & stat.S_IROTH:
            private.append(file)
    if writable:
        yield (
            f"{root}: directories get the mode 755, so other users can't write to "
            f"{_listed(writable)}. Use `COPY --chown` or `RUN chmod`"
        )
    if private:
        yield (
            f"{root}: every user in the image can read {_listed(private)}, because files get the "
            "mode 644 or 755. Use `COPY --chmod` or `RUN chmod`"
        )


def _is_confirmed(file: SourceFile) -> bool:
    return file.origin is not None and file.origin.is_confirmed


def _looks_secret(file: SourceFile) -> bool:
    if file.kind != "file" or _PACKAGE_DIRECTORIES.intersection(file.path.split("/")):
        return False
    with file.open() as content:
        return may_hold_secrets(file.path, decoded_leniently(content.read(_SEARCHED_BYTES)))


def _name(file: SourceFile) -> str:
    return PurePosixPath(file.path).name


def _listed(files: Sequence[SourceFile]) -> str:
    more = f" and {len(files) - _MAX_NAMED} more" if files[_MAX_NAMED:] else ""
    return ", ".join(file.path for file in files[:_MAX_NAMED]) + more


def _remedy(file: SourceFile) -> str:
    if file.origin is None:
        return f"No ignore file applies to {file.location}, so move it elsewhere"
    return (
        f"Add the line `{file.origin.path}` to {file.origin.ignore_file} to leave it out, or "
        f"`!{file.origin.path}` if anyone who gets the function's code may read it"
    )
