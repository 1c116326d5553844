"""The backend interface for `funker versions`, and rollbacks."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from funker.backends.models import (
    Deployment,
)
from funker.spec import FunctionSpec
from funker.spec.versions import DeployInfo, Version


class VersionManager(Protocol):
    """Keeps the version history, and rolls back."""

    def versions(self, name: str) -> Sequence[Version]:
        """Return the function's recent versions, newest first. The first is the running one."""

    def roll_back(self, version: Version, *, about: DeployInfo) -> Deployment:
        """Redeploy an earlier version.

        The current version stops receiving calls immediately. New calls wait for the first replica.
        If the version's runtime is too old, it is renewed first.
        """

    def has_old_runtime(self, spec: FunctionSpec) -> bool:
        """Whether a version's runtime is too old for this release. May pull its image."""

    def with_supported_runtime(self, spec: FunctionSpec) -> FunctionSpec:
        """Return a version's spec, with a renewed image if its runtime is too old."""

    def reject(self, spec: FunctionSpec, about: DeployInfo, *, at: float) -> None:
        """Record a version as rolled back, so that no later rollback selects it.

        Idempotent for the same Unix time `at`.
        """
