"""The label `funker.backup`, which says which of a service's mounts belong to a backup. Pure.

Its value is `true`, `false`, or the targets of these mounts, separated by commas.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from funker.spec.disposable import normalized
from funker.spec.parse.values import SpecError
from funker.spec.route import split_list

LABEL = "funker.backup"


def parse(text: str) -> bool | tuple[str, ...]:
    """Return whether all mounts are included, or the included targets. Raises `SpecError`."""
    if (word := text.strip().lower()) in ("true", "false"):
        return word == "true"
    targets = split_list(text)
    if not targets or not all(target.startswith("/") for target in targets):
        hint = "Write `true`, `false`, or the targets of mounts, like /data,/uploads."
        raise SpecError(LABEL, f'"{text}" isn\'t valid', hint=hint)
    return tuple(map(normalized, targets))


def includes(labels: Mapping[str, str], target: str, *, default: bool) -> bool:
    """Whether the mount at `target` is included. An invalid label leaves nothing out."""
    if LABEL not in labels:
        return default
    with contextlib.suppress(SpecError):
        chosen = parse(labels[LABEL])
        return chosen if isinstance(chosen, bool) else normalized(target) in chosen
    return True
