"""Applies a deploy request: validates, locks, deploys in order, and prunes.

The command line calls `apply` itself if it has access to the backend. For a key, the reconciler
calls it. Invariants:

- No function changes unless all are valid.
- A dry run makes the same plans as a deploy, and ends there.
- Nothing is pruned, and no secret is replaced, unless all functions were deployed.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from funker.backends.interfaces.combined import DeployBackend
from funker.backends.models import Deployment
from funker.backends.propagation import wait_for_removal
from funker.deploy import events
from funker.deploy.canary_watch import watch_canaries
from funker.deploy.copy_access import require_allow_lists
from funker.deploy.deployed_environment import cancel_jobs
from funker.deploy.deployer import Deployer, Plan, TakenBack
from funker.deploy.endpoints import endpoints_of
from funker.deploy.events import Change, Event, Failed
from funker.deploy.order import HeldBack, in_deploy_order
from funker.deploy.orphans import orphans_of, report_orphans
from funker.deploy.parallel import parallel_map
from funker.deploy.request import DeployRequest
from funker.deploy.summary import describe_deployment
from funker.deploy.volume_owners import require_own_volumes, volumes_to_claim
from funker.progress_log import report_note, report_warning
from funker.protocol.errors import FunkerError


def apply(backend: DeployBackend, request: DeployRequest, emit: Callable[[Event], None]) -> None:
    """Deploy the request's functions, and pass the outcome to `emit`.

    Raises `FunkerError` only for a problem of the whole request.
    """
    if request.canary_weight:
        with backend.controller():  # it promotes the canaries
            pass
    _Run(backend, request, Deployer(backend, request), emit).run()


@dataclass
class _Run:
    backend: DeployBackend
    request: DeployRequest
    deployer: Deployer
    emit: Callable[[Event], None]
    has_failed: bool = False

    def run(self) -> None:
        request, deployer, project = self.request, self.deployer, self.request.project
        if project:
            require_allow_lists(project, request.functions, deployer.before)
        orphans = orphans_of(self.backend, request, deployer.before)
        report_orphans(request, orphans)
        to_remove = orphans.known if request.prune else []
        deployer.together |= {*to_remove}
        unclaimed = self._unclaimed_volumes()
        plans = self._plan()
        if request.dry_run:
            changes = [plan.change for plan in plans.values()]
            changes += [
                Change(f"secret {name}", "update") for name in sorted(deployer.secrets.changed)
            ]
            self.emit(events.Previewed([*changes, *(Change(name, "remove") for name in to_remove)]))
            return
        if self.has_failed:
            return
        self.emit(events.Validated())
        for volume in unclaimed:
            assert project is not None
            self.backend.claim_volume(volume, project.name)
        try:
            deployments = self._deploy(plans)
            self._replace_secrets()
        finally:
            self._unstage_secrets()
        self._prune(to_remove)
        for error in watch_canaries(self.backend, deployer.canaries, request.canary_weight):
            self._fail(error)
        if not self.has_failed and all(deployment.is_confirmed for deployment in deployments):
            self._finish()

    def _fail(self, error: FunkerError, function: str = "") -> None:
        self.has_failed = True
        self.emit(Failed(error, function))

    def _unclaimed_volumes(self) -> set[str]:
        """Return the volumes that become the project's. Raises `NameTaken` for another's."""
        project, functions = self.request.project, self.request.functions
        if project is None:
            return set()
        claims = self.backend.volume_projects()
        require_own_volumes(project, functions, self.deployer.before, claims)
        return volumes_to_claim(project, functions) - claims.keys()

    def _plan(self) -> dict[str, Plan]:
        """Build and validate all functions in parallel."""
        if self.deployer.before:
            self.deployer.preload_serving()
        plans: dict[str, Plan] = {}
        for function, plan in [*parallel_map(self.request.functions, self.deployer.plan)]:
            if isinstance(plan, FunkerError):
                self._fail(plan, function.name)
            else:
                plans[function.name] = plan
        return plans

    def _deploy(self, plans: Mapping[str, Plan]) -> list[Deployment]:
        functions = self.request.functions
        with self.deployer.applying(plans.values()):
            outcomes = in_deploy_order(
                functions, lambda each: self.deployer.apply(plans[each.name])
            )
        deployments: list[Deployment] = []
        failed: list[str] = []
        for function, outcome in outcomes:
            if isinstance(outcome, TakenBack):
                report_warning(f"{outcome.message}. {outcome.hint}")
            elif isinstance(outcome, HeldBack):
                report_warning(outcome.message)
            elif isinstance(outcome, FunkerError):
                self._fail(outcome, function.name)
                failed.append(function.name)
            else:
                deployments.append(outcome)
        self.emit(events.Deployed([_result(each, plans[each.name]) for each in deployments]))
        for deployment in deployments:
            if deployment.url_error:
                self._fail(deployment.url_error)
        if failed and len(functions) > 1:
            changed = [each.name for each in deployments if each.outcome != "unchanged"]
            report_warning(
                f"the deploy is incomplete. Changed: {', '.join(changed) or 'none'}. "
                f"Failed: {', '.join(failed)}"
            )
        return deployments

    def _replace_secrets(self) -> None:
        secrets = self.deployer.secrets
        if not self.has_failed:
            secrets.commit()
        elif secrets.changed:
            report_note(f"not replaced: the secret {', '.join(sorted(secrets.changed))}")

    def _unstage_secrets(self) -> None:
        """Switch the functions from the staged secrets back to their own."""
        secrets = self.deployer.secrets
        for name, error in parallel_map(secrets.staged_functions(), secrets.unstage):
            if error is not None:
                error.add_hint(f"{name} keeps a copy of the new secrets until its next deploy.")
                self._fail(error)
        if self.request.project:
            with contextlib.suppress(FunkerError):  # the next deploy retries the cleanup
                secrets.prune()

    def _prune(self, orphans: Sequence[str]) -> None:
        if orphans and self.has_failed:  # a function that has failed may still depend on them
            report_note(f"not removed: {', '.join(orphans)}")
            return
        removed = {}
        for name, error in parallel_map(orphans, self.backend.remove):
            if error is None:
                removed[name] = self.deployer.before[name]
                report_note(f"{name} removed")
            else:
                self._fail(error)
        wait_for_removal(self.backend, [*removed])
        for warning in cancel_jobs(self.backend, removed):
            report_warning(warning)

    def _finish(self) -> None:
        names = [function.name for function in self.request.functions]
        try:
            endpoints = endpoints_of(self.backend, names, checks_https=True)
        except FunkerError as error:  # the deploy has succeeded all the same
            report_warning(f"can't read the URLs: {error.message}")
            endpoints = []
        self.emit(events.Finished(endpoints))


def _result(deployment: Deployment, plan: Plan) -> events.Result:
    has_replicas = bool(deployment.replicas or plan.spec.scale)
    return events.Result(
        deployment.to_json() | {"public": plan.spec.public},
        describe_deployment(deployment, plan.spec),
        deployment.warnings,
        is_usable=deployment.is_confirmed and has_replicas and not deployment.url_error,
        url_error=events.texts_of(deployment.url_error) if deployment.url_error else None,
    )
