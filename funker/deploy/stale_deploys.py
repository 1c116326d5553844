"""Decides whether a deploy may replace what another command has done during its build. Pure."""

from __future__ import annotations

from funker.backends.errors import Overtaken, Removed
from funker.spec import FunctionSpec
from funker.spec.access import Access, effects_of
from funker.spec.versions import DeployInfo, Version, deploy_id_at, is_same


def stale_error(name: str, consequence: str = "") -> Overtaken:
    return Overtaken(
        f"{name} was changed by another command since this deploy began{consequence}",
        hint="Review the differences with `--dry-run`, and deploy again.",
    )


def check(
    spec: FunctionSpec, seen: FunctionSpec | None, current: FunctionSpec | None
) -> tuple[str, ...]:
    """Return a warning if `spec` replaces another version than the one that the deploy has `seen`.

    Raises `Overtaken` if it would recreate a removed function, or reopen access that was closed.
    """
    if current is None:
        if seen:
            raise Removed(spec.name)
        return ()
    if is_same(seen, current) or is_same(spec, current):
        return ()
    access = Access.of(current)
    closed = Access.of(seen).beyond(access) if seen else []
    if reopened := [each for each in Access.of(spec).beyond(access) if each in closed]:
        effects = effects_of(reopened)
        raise stale_error(spec.name, f", and its access was narrowed. With this deploy, {effects}")
    return (f"{stale_error(spec.name).message}. This deploy replaces that version",)


def is_later(about: DeployInfo, latest: Version, current: FunctionSpec | None) -> bool:
    """Whether a deploy has begun after the command that has written the `current` spec."""
    # A rollback has the id of the deploy that it restores.
    other_id = latest.about.deploy_id if not latest.repeats else ""
    return is_same(latest.spec, current) and about.deploy_id > (other_id or deploy_id_at(latest.at))
