"""Warns about selected files that may hold secrets, and about the context of a Dockerfile."""

from __future__ import annotations

import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path, PurePosixPath

from funker.images.files.secret_files import REGISTRY_CONFIGS, may_hold_secrets
from funker.images.files.selection import SourceFile
from funker.spec.parse.text_files import decoded_leniently

#: How much of a file is searched. A private key may follow a chain of certificates.
_SEARCHED_BYTES = 32 * 1024
#: How many files one warning names.
_MAX_NAMED = 10
#: Directories of third-party packages, whose keys are test data.
_PACKAGE_DIRECTORIES = {"node_modules", "site-packages", "vendor"}


def copy_warnings(files: Sequence[SourceFile]) -> Iterator[str]:
    """Yield warnings that name the files, and say how to exclude them. Raises `OSError`."""
    secrets = [
        file
        for file in files
        if not (file.origin and file.origin.is_confirmed) and looks_secret(file)
    ]
    configs = [file for file in secrets if PurePosixPath(file.path).name in REGISTRY_CONFIGS]
    yield from _warnings(file for file in secrets if file not in configs)
    for file in configs:  # excluding these would break the installation of private packages
        yield (
            f"{file.location} has a registry's credentials, and is copied into the function. "
            "Replace them with a variable like ${NPM_TOKEN}, and set that when you deploy"
        )


def context_warnings(root: Path, files: Sequence[SourceFile]) -> Iterator[str]:
    """Yield warnings where a Dockerfile's context differs from Docker's. Raises `OSError`."""
    root_mode = root.stat().st_mode  # only modes that differ from the root's are deliberate
    linked, writable, private = [], [], []
    for file in files:
        if file.kind != "link" and (root / file.path).is_symlink():
            linked.append(file.path)
        elif file.kind == "directory" and file.location.stat().st_mode & ~root_mode & stat.S_IWOTH:
            writable.append(file.path)
        elif file.kind == "file" and root_mode & ~file.location.stat().st_mode & stat.S_IROTH:
            private.append(file.path)
    if linked:
        yield (
            f"{root}: links that lead out of the source are copied with their contents, unlike in "
            f"`docker build`: {', '.join(linked[:_MAX_NAMED])}. Exclude those that the image "
            "shouldn't have"
        )
    if writable:
        yield (
            f"{root}: directories get the mode 755, so other users can't write to "
            f"{', '.join(writable[:_MAX_NAMED])}. Use `COPY --chown` or `RUN chmod`"
        )
    if private:
        yield (
            f"{root}: every user in the image can read {', '.join(private[:_MAX_NAMED])}, because "
            "files get the mode 644 or 755. Use `COPY --chmod` or `RUN chmod`"
        )


def looks_secret(file: SourceFile) -> bool:
    if file.kind != "file" or _PACKAGE_DIRECTORIES.intersection(file.path.split("/")):
        return False
    with file.open() as content:
        return may_hold_secrets(file.path, decoded_leniently(content.read(_SEARCHED_BYTES)))


def _warnings(files: Iterable[SourceFile]) -> Iterator[str]:
    """Yield one warning for each ignore file. Its paths are valid patterns in that file."""
    paths_by_ignore_file: dict[Path | None, list[str]] = {}
    for file in files:
        if file.origin is None:
            paths_by_ignore_file.setdefault(None, []).append(str(file.location))
        else:
            paths_by_ignore_file.setdefault(file.origin.ignore_file, []).append(file.origin.path)
    for ignore_file, paths in paths_by_ignore_file.items():
        named = ", ".join(paths[:_MAX_NAMED])
        if len(paths) > _MAX_NAMED:
            named += f" and {len(paths) - _MAX_NAMED} more"
        remedy = "No ignore file applies to them, so move them elsewhere"
        if ignore_file is not None:
            remedy = (
                f"To exclude them, list them in {ignore_file}. "
                f"To keep one without this warning, list it as `!{paths[0]}`"
            )
        yield f"files that may hold secrets are copied into the function: {named}. {remedy}"
