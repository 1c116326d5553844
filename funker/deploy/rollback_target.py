"""Chooses what an automatic rollback deploys. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from funker.spec import FunctionSpec
from funker.spec.settings_table import SETTINGS
from funker.spec.versions import (
    NoVersion,
    Version,
    is_canary_abort,
    is_same,
    rollback_target,
    rolled_back_numbers,
)

#: The spec fields that can change without restarting replicas.
_POLICY_FIELDS = frozenset(
    {"labels", "replicas"}
    | {row.field.partition(".")[0] for row in SETTINGS.values() if row.label and not row.variable}
)


def automatic_target(
    name: str,
    versions: Sequence[Version],
    now: float,
    *,
    is_too_old: Callable[[FunctionSpec], bool] = lambda _: False,
) -> Version:
    """Return the version to roll back to. `versions` are newest first. Raises `NoVersion`.

    After a deploy that changed only policies, the previous version has identical replicas and would
    crash too. It is skipped if it is still within its own watch period. Otherwise its replicas have
    proven stable and the cause lies elsewhere, so there is no rollback.

    A version whose runtime is too old is skipped, because it would have to be rebuilt.
    """
    current = versions[0].spec
    if current and versions[0].gives_up and not is_canary_abort(versions[0]):  # undo a rollback
        target = rollback_target(name, versions, versions[0].gives_up)
        assert target.spec is not None
        if is_too_old(target.spec):
            raise NoVersion(f"the runtime of version {target.number} of {name} is too old")
        return target
    # A skipped version may be the only record that another one was rolled back.
    rolled_back = rolled_back_numbers(versions)
    while True:
        target = rollback_target(name, versions)
        assert target.spec is not None
        if not (rolled_back & {target.number, target.repeats} or is_too_old(target.spec)):
            if current is None or not _has_same_replicas(current, target.spec):
                return target
            if target.repeats or now >= target.at + target.spec.watch:
                raise NoVersion(f"version {target.number} of {name} runs the same replicas")
        remaining = (version for version in versions[1:] if version.number != target.number)
        versions = [versions[0], *remaining]


def _has_same_replicas(spec: FunctionSpec, other: FunctionSpec) -> bool:
    return is_same(spec, other.changed(**{field: getattr(spec, field) for field in _POLICY_FIELDS}))
