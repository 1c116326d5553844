"""Prints the differences between two versions of a function."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from funker.cli import output
from funker.cli.output import Format

if TYPE_CHECKING:
    from funker.deploy.events import Change
    from funker.spec.export import Difference

#: The diff marker and ANSI colour code for each kind of change.
_CHANGE_MARKERS = {
    "create": ("+", "32"),
    "update": ("~", "33"),
    "remove": ("-", "31"),
    "keep": ("!", "33"),
}


def show_changes(changes: Sequence[Change], output_format: Format, *, show_secrets: bool) -> None:
    """Print the result of a dry run."""
    changes = [
        change._replace(
            differences=shown(change.differences, show_secrets=show_secrets),
            reason=output.without_hidden(change.reason),
        )
        for change in changes
    ]
    for change in changes:
        for warning in change.warnings:
            output.warn(f"after this deploy: {warning}")
    if output_format is Format.TABLE:
        for change in changes:
            _show_change(change)
    else:
        items = [
            {"name": change.name, "change": change.kind, "reason": change.reason}
            | {"differences": [difference._asdict() for difference in change.differences]}
            | {"steps": [step.text for step in change.steps]}
            for change in changes
        ]
        output.data(output.render(items, output_format, columns={}))


def shown(differences: Sequence[Difference], *, show_secrets: bool) -> tuple[Difference, ...]:
    """Return the differences with masks for their hidden texts, unless `show_secrets` is set."""
    from funker.spec.parse.masking import masked

    if show_secrets:
        return (*differences,)
    return tuple(
        difference._replace(before=masked(difference.before), after=masked(difference.after))
        for difference in differences
    )


def _show_change(change: Change) -> None:
    """Print a function's name, followed by a line for each setting that differs."""
    sign, colour = _CHANGE_MARKERS.get(change.kind, (" ", ""))
    labels = {"create": "new", "remove": "to be removed", "keep": "left as it is"}
    label = labels.get(change.kind, "" if change.kind == "update" else change.kind)
    output.data(
        output.coloured(
            f"{sign} {change.name}{f'  ({label})' if label else ''}\n", colour, sys.stdout
        )
    )
    for path, before, after in change.differences:
        if change.kind == "create":
            line = f"    {path}: {format_value(after)}"
        else:
            line = f"    {path}: {format_value(before)} → {format_value(after)}"
        output.data(f"{line}\n")
    if notable := [step.text for step in change.steps if not step.is_routine]:
        output.data(f"    steps: {'; '.join(notable)}\n")
    if change.reason:
        output.warn(change.reason)


def format_value(value: Any) -> str:
    """Format a setting's value in one line."""
    if value is None:
        return "(default)"
    return value if isinstance(value, str) and value else json.dumps(value, ensure_ascii=False)
