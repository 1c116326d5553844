"""The backend interface for deploys, promotions and removals."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from funker.backends.models import (
    Deployment,
)
from funker.backends.operations.manager import Operations
from funker.spec import FunctionSpec
from funker.spec.versions import NO_DEPLOY_INFO, DeployInfo

if TYPE_CHECKING:
    from funker.backends.policy.url_check import UrlCheck


class FunctionWriter(Protocol):
    """Creates, updates and removes functions. Each change holds the function's operation record."""

    operations: Operations

    def require_ready(self) -> None:
        """Raise unless a deploy can start. Lets callers fail fast, before a slow build."""

    def deploy(
        self,
        spec: FunctionSpec,
        *,
        about: DeployInfo = NO_DEPLOY_INFO,
        with_release_command: bool = False,
        workers: Sequence[str] = (),
        url_check: UrlCheck | None = None,
    ) -> Deployment:
        """Create or update a function, and wait until its replicas are up.

        If an update fails, the previous version keeps serving. `about` is stored with the new
        version. With `with_release_command`, the spec's release command runs first. With
        `stop-first`, the `workers` stop for it, too, and the caller holds their records. The
        version has to pass `url_check`. Raises `DeployFailed`, `Unverified`, `AccessNotEnforced`
        or `Overtaken`.
        """

    def preview(self, spec: FunctionSpec) -> tuple[FunctionSpec | None, FunctionSpec]:
        """Return the function's current spec, and the spec that `deploy` would give it."""

    def remove(self, name: str, *, wait: bool = True) -> None:
        """Remove a function. With `wait`, block until its replicas have drained."""

    def renew_login(self, spec: FunctionSpec) -> None:
        """Send this machine's `docker login` credentials for the function's image to the nodes.

        A deploy does the same.
        """
