"""The requests of `funker.fleet` that deploy functions and previews."""

from __future__ import annotations

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, ClassVar

from pydantic import Field

from funker.backends.route_conflicts import require_free_address
from funker.deploy import deployed_environment
from funker.deploy.endpoints import endpoints_of
from funker.protocol.errors import FunkerError
from funker.reconciler.api import preview_permissions
from funker.reconciler.api.background_deploys import MAX_CONCURRENT_DEPLOYS, DeployOptions
from funker.reconciler.api.context import FleetContext, FleetRequest
from funker.reconciler.api.deploy_permissions import with_operator_settings
from funker.spec import FunctionConfig, FunctionSpec
from funker.spec.environments import PROJECT_LABEL, is_preview
from funker.spec.reserved_names import check_function_name

if TYPE_CHECKING:
    from funker.project.lost_options import Losses


class Deploy(DeployOptions, FleetRequest):
    """Deploy a function. Operator-only settings are preserved.

    Responds once the deploy is validated and started. A slow image pull or build continues in the
    background. With `wait`, responds with the deploy's result once the replicas are running.
    """

    do = "deploy"
    requires_remote_deploy = True

    def authorized_config(self, fleet: FleetContext) -> FunctionConfig:
        """Return the config after the permission checks. Raises `FunkerError`."""
        current = fleet.backend.deployed().get(self.config.name)
        return with_operator_settings(
            self.config, current, fleet.backend.secrets(deployer_owned=True)
        )

    def recheck(self, fleet: FleetContext) -> None:
        """Repeat the checks that may be outdated when the deploy gets its turn."""

    def losses(self, fleet: FleetContext, current: FunctionSpec) -> Losses:
        """Return the options that this deploy drops, without their values. Raises `FunkerError`."""
        from funker.project import origins
        from funker.project.lost_options import losses_of

        config = self.authorized_config(fleet)
        desired = self.desired_function(config, current, None)
        # The stored settings lack the build's options and the operator's labels.
        settings = origins.from_request(self.said) | desired.settings | {"labels": config.labels}
        desired = desired._replace(settings=settings, flags=origins.flags_of_request(self.said))
        return losses_of(current, desired, with_values=False)

    def handle(self, fleet: FleetContext) -> object:
        name = self.config.name
        config = self.authorized_config(fleet)
        deployed = fleet.backend.functions()
        require_free_address(
            config, deployed
        )  # check now: a later failure wouldn't reach the caller
        created = all(function.name != name for function in deployed)
        check_function_name(name, exists=not created)
        deploy = fleet.deploys.begin(self, config, recheck=lambda: self.recheck(fleet))
        if not self.wait:
            return {"name": name, "created": created}
        deployment = deploy.replicas.result()
        # The `funker` command sends a `deploy_id`. Other callers get the error among the warnings.
        if (error := deployment.url_error) and self.deploy_id:
            fields = {
                "message": error.message,
                "hint": error.hint,
                "output_tail": error.output_tail,
            }
            return deployment.to_json() | {"warnings": deployment.warnings, "url_error": fields}
        return deployment.to_json()


class DeployPreview(Deploy):
    """Deploy a function of a preview. `project` is its full name, such as `shop/preview/42`."""

    keeps_operator_settings = False

    def authorized_config(self, fleet: FleetContext) -> FunctionConfig:
        fleet.require_preview_permission(self.by, self.project)
        deployed = fleet.functions()
        # The secret of another preview's file may have a name that is meant for all previews.
        of_projects = {secret.name for secret in fleet.backend.stored_contents("secret")}
        config = preview_permissions.authorize_preview(
            self.config,
            self.project,
            deployed=deployed,
            keys=fleet.backend.keys(),
            secrets={*fleet.backend.secrets()} - of_projects,
            domain=fleet.backend.preview_host(),
            now=time.time(),
        )
        if all(function.name != config.name for function in deployed):
            project = self.project.partition("/")[0]
            deployed_environment.claim_preview_name(fleet.backend, config.name, project)
        return config

    def recheck(self, fleet: FleetContext) -> None:
        # Until the function exists, `funker keys create` accepts its name.
        preview_permissions.require_no_key(self.config.name, fleet.backend.keys())


class SeveralDeploys(FleetRequest):
    """Base class of the requests that precede the `deploy` of one or more functions."""

    requires_remote_deploy = True
    #: The request class that deploys each function.
    kind: ClassVar[type[Deploy]] = Deploy
    #: The fields of each function's `deploy`.
    deploys: list[dict[str, Any]] = Field(min_length=1)
    by: str = ""

    def requests(self) -> list[Deploy]:
        return [self.kind(**{**fields, "by": self.by}) for fields in self.deploys]


class LostOptions(SeveralDeploys):
    """Return the options that each deployed function would lose. Changes nothing.

    The result has no values, and nothing about a function whose deploy would be refused.
    """

    do = "lost_options"

    def handle(self, fleet: FleetContext) -> object:
        deployed = fleet.backend.deployed()
        losses = {}
        for request in self.requests():
            if current := deployed.get(request.config.name):
                with contextlib.suppress(FunkerError):  # `deploy` reports it
                    losses[current.name] = request.losses(fleet, current)._asdict()
        return losses


class PreviewLostOptions(LostOptions):
    """Like `LostOptions`, but only for functions of previews that the caller may deploy."""

    kind = DeployPreview


class Begin(SeveralDeploys):
    """Validate all functions of a project deploy, before the first `deploy`.

    Returns `errors` by function. Without errors, the environment counts as incomplete until the
    functions that change are deployed.
    """

    do = "begin"
    #: The project's functions that this deploy doesn't cover.
    left_out: tuple[str, ...] = ()

    def handle(self, fleet: FleetContext) -> object:
        from funker.deploy.deployer import Deployer

        requests = self.requests()
        deployer = Deployer(
            fleet.backend,
            is_named=all(request.named for request in requests),
            is_guarded=False,
            left_out=self.left_out,
        )

        def validate(request: Deploy) -> tuple[FunctionSpec, bool]:
            spec = fleet.deploys.spec_for(request, request.authorized_config(fleet), deployer)
            return spec, deployer.validate(spec, request.config.checks)

        with ThreadPoolExecutor(
            MAX_CONCURRENT_DEPLOYS, thread_name_prefix="funker-fleet-validate"
        ) as threads:
            futures = {
                request.config.name: threads.submit(validate, request) for request in requests
            }
        specs = []
        changing = []
        errors = {}
        for name, future in futures.items():
            try:
                spec, is_change = future.result()
            except FunkerError as error:
                errors[name] = {"message": error.message, "hint": error.hint}
                continue
            specs.append(spec)
            if is_change:
                changing.append(name)
        if not errors:
            deployer.begin(specs, changing)
        return {"errors": errors}


class BeginPreview(Begin):
    """Validate all functions of a preview."""

    kind = DeployPreview


class OtherWorkers(FleetRequest):
    """Return the Procfile workers of these functions that aren't among them."""

    do = "other_workers"
    requires_remote_deploy = True
    names: tuple[str, ...]

    def handle(self, fleet: FleetContext) -> object:
        from funker.deploy.workers.procfile_workers import other_workers

        return other_workers(fleet.backend, fleet.backend.deployed(), self.names)._asdict()


class Endpoints(FleetRequest):
    """Return the URL, access and schedule of each of these functions that exists."""

    do = "endpoints"
    requires_remote_deploy = True
    names: tuple[str, ...]
    by: str = ""

    def handle(self, fleet: FleetContext) -> object:
        return endpoints_of(fleet.backend, self.names, checks_https=True)


class PreviewEndpoints(Endpoints):
    """Like `Endpoints`, but only for functions of previews that the caller may deploy."""

    def handle(self, fleet: FleetContext) -> object:
        previews = {
            name: spec.labels.get(PROJECT_LABEL, "")
            for name, spec in fleet.backend.deployed().items()
            if name in self.names and is_preview(spec.labels)
        }
        for preview_name in {*previews.values()}:
            fleet.require_preview_permission(self.by, preview_name)
        return endpoints_of(fleet.backend, [name for name in self.names if name in previews])


class RmPreview(FleetRequest):
    """Remove a preview's functions, except those in `keep`.

    Returns the `removed` function names, `warnings`, and the `urls` of the remaining functions.
    """

    do = "rm"
    requires_remote_deploy = True
    environment: str = Field(pattern=r"^[^/]+/[^/]+/.+$")
    keep: tuple[str, ...] = ()
    by: str = ""

    def handle(self, fleet: FleetContext) -> object:
        fleet.require_preview_permission(self.by, self.environment)
        for name, deploy in [*fleet.deploys.latest.items()]:
            if deploy.request.project == self.environment and name not in self.keep:
                with fleet.backend.operations.hold("removal", name):  # ends a running deploy
                    fleet.deploys.cancel(name)
        functions = deployed_environment.functions_of(self.environment, fleet.backend.deployed())
        functions = {name: spec for name, spec in functions.items() if is_preview(spec.labels)}
        warnings = deployed_environment.remove(fleet.backend, functions, keep=self.keep)
        urls = deployed_environment.urls(fleet.backend, self.environment) if self.keep else []
        return {
            "removed": sorted(functions.keys() - {*self.keep}),
            "warnings": warnings,
            "urls": urls,
        }
