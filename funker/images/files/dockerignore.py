"""Finds the files that the patterns of a `.dockerignore` leave in a directory, as Docker does.

The docker library's own search doesn't look into an excluded directory for `!**/*.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path


def kept(root: Path, always: Sequence[str], own: Sequence[str]) -> Iterator[str]:
    """Yield the paths below `root` that aren't excluded. The last matching pattern counts.

    A directory that matches one of `always` is entered only for an exception that names it.
    """
    from docker.utils.build import Pattern  # slow to import
    from docker.utils.fnmatch import fnmatch

    texts = (*always, *own, "!Dockerfile", "!.dockerignore")
    patterns = [pattern for text in texts if (pattern := Pattern(text)).dirs]

    def may_keep_more(path: str, matching: set[int]) -> bool:
        parts = path.split("/")
        exceptions = [each.dirs for each in patterns[max(matching) :] if each.exclusion]
        if min(matching) < len(always):
            return any(each[: len(parts)] == parts for each in exceptions)
        return any(
            "**" in "".join(each[: len(parts)]) or fnmatch(path, "/".join(each[: len(parts)]))
            for each in exceptions
        )

    def walk(directory: Path, prefix: str, of_parents: set[int]) -> Iterator[str]:
        for entry in directory.iterdir():
            path = prefix + entry.name
            matching = of_parents | {at for at, each in enumerate(patterns) if each.match(path)}
            is_kept = not matching or patterns[max(matching)].exclusion
            if is_kept:
                yield path
            is_directory = entry.is_dir() and not entry.is_symlink()
            if is_directory and (is_kept or may_keep_more(path, matching)):
                yield from walk(entry, f"{path}/", matching)

    return walk(root, "", set())
