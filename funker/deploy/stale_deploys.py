"""Decides whether a deploy may replace what another command has done during its build. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import Overtaken, Removed
from funker.deploy.request import Seen
from funker.project import kept_options
from funker.spec import FunctionSpec
from funker.spec.access import Access, effects_of
from funker.spec.versions import Version, deploy_id_at, is_same


def stale_error(name: str, consequence: str = "") -> Overtaken:
    return Overtaken(
        f"{name} was changed by another command since this deploy began{consequence}",
        hint="Review the differences with `--dry-run`, and deploy again.",
    )


def check(spec: FunctionSpec, versions: Seen, current: FunctionSpec | None) -> tuple[str, ...]:
    """Return a warning if `spec` replaces another version than the one that the deploy has seen.

    Raises `Overtaken` if it would recreate a removed function, reopen access that was closed, or
    undo an option.
    """
    seen = versions.first
    if current is None:
        if seen:
            raise Removed(spec.name)
        return ()
    if is_same(spec, current) or all(is_same(each, current) for each in versions):
        return ()
    access = Access.of(current)
    closed = Access.of(seen).beyond(access) if seen else []
    if reopened := [each for each in Access.of(spec).beyond(access) if each in closed]:
        effects = effects_of(reopened)
        raise stale_error(spec.name, f", and its access was narrowed. With this deploy, {effects}")
    if options := kept_options.reverted(versions.last, current, spec):
        raise stale_error(spec.name, f". This deploy would undo its `--{options[0]}`")
    return (f"{stale_error(spec.name).message}. This deploy replaces that version",)


def is_later(started: float, history: Sequence[Version], current: FunctionSpec | None) -> bool:
    """Whether a deploy has begun after the command that has written the `current` spec."""
    if not history or not is_same(history[0].spec, current):
        return False
    # A rollback has the id of the deploy that it restores.
    other_id = history[0].about.deploy_id if not history[0].repeats else ""
    return deploy_id_at(started) > (other_id or deploy_id_at(history[0].at))
