"""The steps that bring a new version into service: through a canary if needed, or at once."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from funker.backends.interfaces.combined import DeployBackend
from funker.backends.models import Deployment
from funker.backends.narrowing import require_enforceable
from funker.backends.policy import steps
from funker.backends.policy.deployment import needs_release_command, rollout_steps
from funker.backends.policy.steps import Description, Step
from funker.backends.policy.url_check import UrlCheck
from funker.deploy import smoke_tests
from funker.deploy.database_guard import stops_replicas
from funker.deploy.request import DeployRequest
from funker.deploy.workers import paused_workers
from funker.names.canaries import canary_of
from funker.progress_log import report_progress, report_warning
from funker.protocol.errors import FunctionNotFound, FunkerError
from funker.spec import FunctionConfig, FunctionSpec
from funker.spec.access import Access, options_of
from funker.spec.canary import as_canary
from funker.spec.rollout import canary_id
from funker.spec.versions import NO_DEPLOY_INFO, DeployInfo


class StartedCanary(NamedTuple):
    #: The id of its rollout's record.
    id: str
    #: The number of the function's latest version before the canary.
    previous_version: int


@dataclass
class Replacement:
    """Replaces the `current` version with `spec`. `config` has the options of the checks."""

    backend: DeployBackend
    request: DeployRequest
    spec: FunctionSpec
    current: FunctionSpec | None
    config: FunctionConfig
    #: The functions that are deployed or removed with this one.
    together: Collection[str]
    about: DeployInfo = NO_DEPLOY_INFO
    url_check: UrlCheck | None = None
    #: The result is one of these two.
    deployment: Deployment | None = field(default=None, init=False)
    canary: StartedCanary | None = field(default=None, init=False)

    def plan(self) -> list[Step[Replacement]]:
        """Return the steps, without changing anything."""
        checks, weight = self.config.checks, self.request.canary_weight if self.current else 0.0
        migrates = needs_release_command(self.spec, self.current)
        plan = []
        if checks or weight:
            plan.append(self._canary_step(migrates=migrates))
            migrates = False
        if checks:
            plan.append(Step((Description("call the canary with the checks"),), Replacement._check))
        if weight:
            text = f"give the canary {weight:.0%} of the calls, and promote it if it works"
            return [*plan, Step((Description(text),), Replacement._share_calls)]
        plan.append(self._deploy_step(migrates=migrates))
        if checks:
            removal = Description("remove the canary", is_routine=True)
            plan.append(Step((removal,), Replacement._remove_canary))
        return plan

    def run(self) -> None:
        """The caller holds the function's operation record. Raises like `FunctionWriter.deploy`."""
        done: list[Step[Replacement]] = []  # a backend undoes a deploy that fails
        try:
            for step in self.plan():
                step.run(self)
                done.append(step)
        except BaseException:
            steps.undo(done, self)
            raise

    def canary_warnings(self) -> tuple[str, ...]:
        """Return a warning if the canary would narrow the function's access."""
        weight = self.request.canary_weight
        access = self.backend.access(self.spec.name) if weight else None
        if access is None or not (closed := access.beyond(Access.of(self.spec))):
            return ()
        warning = (
            f"the canary has narrower access, without {options_of(closed)}. Once it starts, that "
            f"closes {self.spec.name} for all visitors, and not only for {weight:.0%}"
        )
        return (warning,)

    def _canary_step(self, *, migrates: bool) -> Step[Replacement]:
        def run(self: Replacement) -> None:
            require_enforceable(self.backend, self.spec)
            for warning in self.canary_warnings():
                report_warning(warning)
            canary = as_canary(self.spec, 0.0)
            self.backend.deploy(canary, with_release_command=migrates, url_check=self.url_check)
            self.url_check = None

        parts = rollout_steps(self.spec, None, restarts=True, migrates=migrates)
        release = (each for each in steps.describe(parts) if not each.is_routine)
        start = Description("start the new version as a canary, which gets no calls")
        return Step((*release, start), run, Replacement._remove_canary)

    def _deploy_step(self, *, migrates: bool) -> Step[Replacement]:
        workers: Sequence[str] = ()
        if migrates and self.spec.stops_first and self.current:
            declared = {*self.together, *self.request.left_out}
            workers = paused_workers.workers_of(self.backend, self.spec, declared)
        restarts = self.current is None or stops_replicas(self.current, self.spec)
        parts = rollout_steps(
            self.spec, self.current, restarts=restarts, migrates=migrates, workers=workers
        )
        return Step(steps.describe(parts), lambda self: self._deploy(workers, migrates=migrates))

    def _deploy(self, workers: Sequence[str], *, migrates: bool) -> None:
        with paused_workers.locked(self.backend, workers, self.about.deploy_id):
            deployment = self.backend.deploy(
                self.spec,
                about=self.about,
                with_release_command=migrates,
                workers=workers,
                url_check=self.url_check,
            )
        warnings = [
            f"the worker {worker} isn't part of this deploy, and starts again with its old code. "
            "Deploy it too if the release command has changed its data"
            for worker in workers
            if worker not in self.together
        ]
        self.deployment = replace(deployment, warnings=(*deployment.warnings, *warnings))

    def _check(self) -> None:
        name, checks = self.spec.name, self.config.checks
        report_progress(f"calling the new version: {'; '.join(checks)}")
        read = self.request.encode_arguments or smoke_tests.encode_without_files
        smoke_tests.check(self.backend, name, canary_of(name), checks, read=read)

    def _share_calls(self) -> None:
        """Wait until the canary's replicas are up, or it is promoted or rolled back."""
        name, weight = self.spec.name, self.request.canary_weight
        canary = as_canary(
            self.spec, weight, self.about, at=time.time(), replay_check=self.config.replay_check
        )
        latest = max((version.number for version in self.backend.versions(name)), default=0)
        started = StartedCanary(canary_id(canary.labels), latest)
        try:
            self.backend.deploy(canary)
        except FunkerError:
            if not any(
                each.id == started.id and each.decided for each in self.backend.rollouts(name)
            ):
                raise
        self.canary = started

    def _remove_canary(self) -> None:
        remove_canary(self.backend, self.spec.name)


def remove_canary(backend: DeployBackend, function: str) -> None:
    with contextlib.suppress(FunctionNotFound):  # the reconciler may have removed it
        backend.remove(canary_of(function), wait=False)
