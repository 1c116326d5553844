"""Decides which options of its last deploy a function loses, with or without a key. Pure."""

from __future__ import annotations

from typing import NamedTuple

from funker.project import last_applied, origins
from funker.project.reader import DesiredFunction
from funker.spec import FunctionSpec
from funker.spec.environments import PROJECT_LABEL
from funker.spec.export import leaves
from funker.spec.settings_table import SETTINGS


class Losses(NamedTuple):
    #: The options as they are typed, such as `--env A`.
    options: list[str]
    #: Whether a project's function stops being public, although nothing asks for that.
    becomes_private: bool = False


def losses_of(
    deployed: FunctionSpec, desired: DesiredFunction, *, with_values: bool = True
) -> Losses:
    """Return what the function loses. Edits of a named project's file don't count."""
    before = origins.last_settings(deployed)
    if desired.flags is None:
        return Losses(
            last_applied.dropped_options(before, desired.settings, with_values=with_values)
        )
    paths = origins.flag_paths(deployed)
    is_asked_for = "public" in (desired.flags if "public" in paths else desired.settings)
    # It joins the project now, or the project has no name, so any setting may be from an option.
    if PROJECT_LABEL not in deployed.labels:
        paths = {path for path, _ in leaves(before)}
    options = last_applied.dropped_options(
        before, desired.settings, paths=paths - {"public"}, with_values=with_values
    )
    config = desired.config
    return Losses(options, deployed.public and not (config.public or config.worker or is_asked_for))


def hint_despite_keep(losses: Losses) -> str:
    """Explain why a deploy with `--keep` loses these options."""
    lost = {option.partition(" ")[0] for option in losses.options}
    replaced = lost & {row.flag for row in SETTINGS.values() if row.is_replaced_by_keep}
    hints = [
        f"`{flag}` replaces the earlier values even with `--keep`, so repeat it for each value"
        for flag in sorted(replaced)
    ]
    if lost - replaced:
        hints.append(f"This deploy's options exclude {'the others' if replaced else 'them'}")
    return ". ".join(hints)
