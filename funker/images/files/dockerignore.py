"""Applies `.dockerignore` patterns to a directory, with the same semantics as Docker.

The docker library's implementation isn't used, because it doesn't descend into an excluded
directory for an exception such as `!**/*.py`.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from pathlib import Path

DOCKERIGNORE = ".dockerignore"


def ignore_file_of(context: Path, dockerfile: Path | None = None) -> Path:
    """Return the ignore file of a build context. The file may not exist.

    As in Docker, a Dockerfile's own ignore file replaces `.dockerignore`.
    """
    dockerfile = dockerfile or context / "Dockerfile"
    own = dockerfile.with_name(f"{dockerfile.name}{DOCKERIGNORE}")
    return own if own.is_file() and dockerfile.is_file() else context / DOCKERIGNORE


def is_excluded(name: str, user_patterns: Sequence[str]) -> bool:
    """Return whether the patterns exclude a file at the top of the context."""
    from docker.utils.build import Pattern  # slow to import

    patterns = (Pattern(text) for text in user_patterns)
    matching = [pattern for pattern in patterns if pattern.dirs and pattern.match(name)]
    return bool(matching) and not matching[-1].exclusion


def included_paths(
    root: Path, builtin: Sequence[str], user_patterns: Sequence[str], left_out: Container[str] = ()
) -> Iterator[str]:
    """Yield the paths under `root` that aren't excluded. The last matching pattern wins.

    A directory that matches a `builtin` pattern is only entered if an exception names it literally.
    The paths in `left_out` are skipped, whatever the patterns say.
    """
    from docker.utils.build import Pattern  # slow to import
    from docker.utils.fnmatch import fnmatch

    texts = (*builtin, *user_patterns, "!Dockerfile")
    patterns = [pattern for text in texts if (pattern := Pattern(text)).dirs]

    def may_contain_exception(path: str, matching: set[int]) -> bool:
        parts = path.split("/")
        exceptions = [pattern.dirs for pattern in patterns[max(matching) :] if pattern.exclusion]
        if min(matching) < len(builtin):
            return any(exception[: len(parts)] == parts for exception in exceptions)
        return any(
            "**" in "".join(exception[: len(parts)])
            or fnmatch(path, "/".join(exception[: len(parts)]))
            for exception in exceptions
        )

    def walk(directory: Path, prefix: str, parent_matches: set[int]) -> Iterator[str]:
        for entry in directory.iterdir():
            path = prefix + entry.name
            matching = parent_matches | {
                index for index, pattern in enumerate(patterns) if pattern.match(path)
            }
            is_included = not matching or patterns[max(matching)].exclusion
            is_directory = entry.is_dir() and not entry.is_symlink()
            is_entered = is_directory and (is_included or may_contain_exception(path, matching))
            if not (is_included or is_entered) or path in left_out:
                continue
            if is_included:
                yield path
            if is_entered:
                yield from walk(entry, f"{path}/", matching)

    return walk(root, "", set())
