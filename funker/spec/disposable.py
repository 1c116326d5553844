"""The label `funker.disposable`, and the data that a function's replicas may lose. Pure."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath

from funker.spec.parse.values import SpecError
from funker.spec.route import split_list

LABEL = "funker.disposable"
#: Nothing in or below these paths is data.
TRANSIENT_PATHS = (
    *("/tmp", "/run", "/var/run", "/var/tmp", "/var/log", "/var/cache"),  # noqa: S108
    # MongoDB's image declares this volume, but only the config servers of shards use it.
    "/data/configdb",
    # nginx buffers large bodies there, if it comes from Debian's or Alpine's package.
    *(f"/var/lib/nginx/{name}" for name in ("body", "proxy", "fastcgi", "uwsgi", "scgi", "tmp")),
    # The engine provides these, and doesn't list them as mounts.
    *("/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf"),
)


def parse_paths(text: str) -> tuple[str, ...]:
    """Parse the label's value. Raises `SpecError`."""
    paths = split_list(text)
    for path in paths:
        if not path.startswith("/") or "*" in path:
            hint = "Name whole files or directories, like /app/cache,/app/sessions."
            raise SpecError(LABEL, f'"{path}" isn\'t a plain absolute path', hint=hint)
    return tuple(map(normalized, paths))


def normalized(path: str) -> str:
    return posixpath.normpath(f"/{path.lstrip('/')}")


def paths_of(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return the paths that a function's label names. An invalid label names none."""
    try:
        return parse_paths(labels.get(LABEL, ""))
    except SpecError:  # edited by hand, because a deploy refuses it
        return ()


def is_below(path: str, roots: Iterable[str]) -> bool:
    return any(map(PurePosixPath(path).is_relative_to, roots))


def setting(labels: Mapping[str, str], paths: Iterable[str], *, is_in_file: bool) -> str:
    """Return the option, or the line of funker.yaml, that adds these paths to the label."""
    value = ",".join((*paths_of(labels), *paths))
    return f'labels: {{{LABEL}: "{value}"}}' if is_in_file else f"--label {LABEL}={value}"
