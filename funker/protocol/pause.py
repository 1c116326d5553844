"""The pause of a controller, which all of its processes have to read in the same way. Pure."""

from __future__ import annotations

from collections.abc import Mapping


def is_paused(variables: Mapping[str, str]) -> bool:
    """Whether jobs, schedules, backups and notifications are paused, as after a restore."""
    return variables.get("FUNKER_PAUSED", "") not in ("", "0")
