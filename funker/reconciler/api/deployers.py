"""Applies the permissions of a deploy key or a preview key to the functions of a request."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from funker.deploy import deployed_environment
from funker.protocol.errors import Unauthorized
from funker.protocol.key_permissions import DEPLOY, PRUNE, covers
from funker.reconciler.api import preview_permissions
from funker.reconciler.api.context import FleetContext
from funker.reconciler.api.deploy_permissions import readable, recorded, with_operator_settings
from funker.spec import FunctionConfig
from funker.spec.environments import LABEL as OWN_NAMES
from funker.spec.environments import PROJECT_LABEL, is_preview
from funker.spec.export import export_settings
lazy from funker.deploy.stale_deploys import stale_error
lazy from funker.project.kept_options import Previous, previous_of

if TYPE_CHECKING:
    from funker.deploy.baseline import Reading
    from funker.project.reader import DesiredFunction


class DeployKey:
    """A caller of `funker.fleet:deploy`, during one request. Operator-only settings stay."""

    def __init__(self, fleet: FleetContext, caller: str) -> None:
        self._fleet = fleet
        self._caller = caller
        self._deployed = fleet.backend.deployed()
        self._secrets = fleet.backend.secrets(deployer_owned=True)
        #: The requested and the authorized config of each function.
        self._configs: dict[str, tuple[FunctionConfig, FunctionConfig]] = {}

    def visible(self, reading: Reading) -> Reading:
        """Return what the caller may know of the functions."""
        previous = {name: readable(each, self._secrets) for name, each in reading.previous.items()}
        return reading._replace(previous=previous)

    def authorize(self, function: DesiredFunction, *, is_named: bool) -> DesiredFunction:
        """Return the function as the caller may deploy it. Raises `FunkerError`."""
        current = self._deployed.get(function.name)
        config = with_operator_settings(function.config, current, self._secrets)
        self._configs[function.name] = (function.config, config)
        if function.project or not is_named:
            # A project deploy declares its own owner. If it inherited the running function's
            # labels, it could impersonate that function's owner.
            inherited = {OWN_NAMES, PROJECT_LABEL} - function.config.labels.keys()
            labels = {name: text for name, text in config.labels.items() if name not in inherited}
            config = config.changed(labels=labels)
        return self._with_record(function, config, previous_of(current) if current else Previous())

    def _with_record(
        self, function: DesiredFunction, config: FunctionConfig, previous: Previous
    ) -> DesiredFunction:
        record = recorded(Previous(function.settings, function.options), previous, self._secrets)
        return function._replace(
            config=config.changed(base=self._fleet.base),
            settings=dict(record.settings),
            options=record.options,
        )

    def recheck(self, name: str) -> None:
        """Repeat the checks that may be outdated when the function's deploy gets its turn."""
        requested, authorized = self._configs[name]
        current = self._fleet.backend.deployed_spec(name)
        again = with_operator_settings(requested, current, self._secrets)
        if export_settings(again) != export_settings(authorized):
            raise stale_error(name)

    def require_pruning(self) -> None:
        if not self._fleet.is_granted(self._caller, lambda patterns: covers(patterns, PRUNE)):
            raise Unauthorized(
                f"the key {self._caller} may not remove functions",
                hint=f"Leave out `--prune`, or use a key with `--call {DEPLOY},{PRUNE}`.",
            )


class PreviewKey(DeployKey):
    """A caller of `funker.fleet:preview`. It neither learns nor inherits any setting."""

    def visible(self, reading: Reading) -> Reading:
        busy = {name: change for name, change in reading.busy.items() if self._is_own(name)}
        return reading._replace(previous={}, busy=busy)

    def _is_own(self, name: str) -> bool:
        labels = self._deployed[name].labels if name in self._deployed else {}
        return is_preview(labels) and self._fleet.may_preview(
            self._caller, labels.get(PROJECT_LABEL, "")
        )

    def authorize(self, function: DesiredFunction, *, is_named: bool) -> DesiredFunction:  # noqa: ARG002
        backend = self._fleet.backend
        self._fleet.require_preview_permission(self._caller, function.project)
        deployed = self._fleet.functions()
        # The secret of another preview's file may have a name that is meant for all previews.
        of_projects = {secret.name for secret in backend.stored_contents("secret")}
        config = preview_permissions.authorize_preview(
            function.config,
            function.project,
            deployed=deployed,
            keys=backend.keys(),
            secrets={*backend.secrets()} - of_projects,
            domain=backend.preview_host(),
            now=time.time(),
        )
        if all(other.name != config.name for other in deployed):
            project = function.project.partition("/")[0]
            deployed_environment.claim_preview_name(backend, config.name, project)
        return self._with_record(function, config, Previous())

    def recheck(self, name: str) -> None:
        # Until the function exists, `funker keys create` accepts its name.
        preview_permissions.require_no_key(name, self._fleet.backend.keys())

    def require_pruning(self) -> None:
        """A preview's orphans have its label, for which the caller has the permission."""
