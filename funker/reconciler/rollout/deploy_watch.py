"""Decides when a deployed version is rolled back during its watch period. Pure.

A version is rolled back if it crash-loops, or if its handler stops loading. The deploy time and the
earlier versions are persisted, so the watch survives a restart of the reconciler. If a manual
rollback fails in this way, the version that it replaced is restored. Automatic rollbacks are never
watched. Neither is a rollout in progress, which the deploy itself supervises.

Functions from stack files have no stored versions, and are handled by `auto_rollback`.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from funker.backends.models import DeployedFunction
from funker.protocol.status import FunctionStatus
from funker.reconciler.commands import RevertDeploy
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.function import FunctionSpec
from funker.spec.settings_table import SETTINGS
from funker.spec.versions import (
    NoVersion,
    Version,
    is_same,
    rollback_target,
    version_from_labels,
    version_number_of,
)
from funker.telemetry.function_conditions import one_line

#: The author of automatic rollbacks in `funker versions`. Users appear as `USER@HOST`.
AUTHOR = "reconciler"
#: Seconds for which a handler may fail to load before a rollback. Replicas retry after 5 s.
LOAD_GRACE_S = 15.0
#: The spec fields that can change without restarting replicas.
_POLICY_FIELDS = frozenset(
    {"labels", "replicas"}
    | {row.field.partition(".")[0] for row in SETTINGS.values() if row.label and not row.variable}
)


class DeployWatch:
    """Watches the current version of one function. Times are Unix times."""

    __slots__ = ("_failing_since", "_is_decided", "_number", "_retry_at", "_rolled_out_at")

    def __init__(self) -> None:
        #: The highest version number seen so far. A failed deploy restores a lower one.
        self._number = 0
        #: When its rollout was last seen in progress. A slow rollout doesn't use up the period.
        self._rolled_out_at = -math.inf
        self._failing_since = math.inf
        self._is_decided = False
        self._retry_at = -math.inf

    def observe(
        self, function: DeployedFunction, status: FunctionStatus, now: float
    ) -> RevertDeploy | None:
        """Return the rollback if one is due, once for each version."""
        number = version_number_of(function.labels)
        period_s = function.spec.watch
        if number > self._number:
            if self._number:
                self._rolled_out_at = now
            self._number = number
            self._is_decided = False
            self._failing_since = math.inf
        is_failing = status.failing and not function.updating
        self._failing_since = min(self._failing_since, now) if is_failing else math.inf
        if not (status.crash_loop or is_failing or function.updating) or not period_s:
            return None
        version = version_from_labels(function.labels)
        if version is None or function.stack or CANARY_LABEL in function.labels:
            return None
        if _is_automatic(version):
            return None
        is_newest = number == self._number
        ends_at = max(version.at, self._rolled_out_at if is_newest else 0.0) + period_s
        if function.updating:
            if is_newest and now < ends_at:
                self._rolled_out_at = now
            return None
        if self._is_decided or now < self._retry_at:
            return None
        if status.crash_loop and now < ends_at:
            reason = f"crash loop: {status.crash_loop}"
        elif self._failing_since < ends_at and now >= self._failing_since + LOAD_GRACE_S:
            reason = f"its handler can't be loaded: {one_line(status.failing or '')}"
        else:
            return None
        self._is_decided = True
        return RevertDeploy(function.name, number, reason)

    def retry(self, at: float) -> None:
        """Reevaluate at the given time, because the rollback couldn't start."""
        self._is_decided = False
        self._retry_at = at


def revert_target(name: str, versions: Sequence[Version], now: float) -> Version:
    """Return the version to roll back to. `versions` are newest first. Raises `NoVersion`.

    After a deploy that changed only policies, the previous version has identical replicas and would
    crash too. It is skipped if it is still within its own watch period. Otherwise its replicas have
    proven stable and the cause lies elsewhere, so there is no rollback.
    """
    current = versions[0].spec
    # Undo a manual rollback. An aborted canary's record also sets `gives_up`, but was never
    # deployed.
    if versions[0].gives_up and current and version_number_of(current.labels) == versions[0].number:
        return rollback_target(name, versions, versions[0].gives_up)
    while True:
        target = rollback_target(name, versions)
        assert target.spec is not None
        if current is None or not _has_same_replicas(current, target.spec):
            return target
        if target.repeats or now >= target.at + target.spec.watch:
            raise NoVersion(f"version {target.number} of {name} runs the same replicas")
        remaining = (version for version in versions[1:] if version.number != target.number)
        versions = [versions[0], *remaining]


def rollback_note(labels: Mapping[str, str]) -> str:
    """Describe the automatic rollback that created the current version. Empty if there was none."""
    version = version_from_labels(labels)
    if version is None or not _is_automatic(version):
        return ""
    return (
        f"Rolled back from version {version.gives_up} to {version.repeats}: {version.about.message}"
    )


def _is_automatic(version: Version) -> bool:
    return bool(version.repeats) and version.about.by == AUTHOR


def _has_same_replicas(spec: FunctionSpec, other: FunctionSpec) -> bool:
    return is_same(spec, other.changed(**{field: getattr(spec, field) for field in _POLICY_FIELDS}))
