"""Deploys a new version of a function as a swarm service, and rolls back if it fails."""

from __future__ import annotations

import copy
import functools
from collections.abc import Callable, Collection, Sequence

import docker.errors

from funker.backends.errors import (
    BackendError,
    ChangedOutside,
    NameOfAdoptedService,
    NameTaken,
)
from funker.backends.operations.locks import enter_phase
from funker.backends.policy.deployment import RolloutPlan, RunningVersion, with_replicas
from funker.backends.policy.url_check import UrlCheck
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import EngineInfo, Service, ServiceSpec, Task
from funker.backends.swarm.images import image_distribution
from funker.backends.swarm.rollout import one_off, stop_first
from funker.backends.swarm.rollout.outside_changes import reread
from funker.backends.swarm.rollout.preflight import run_preflight
from funker.backends.swarm.rollout.release_command import (
    run_release_command,
)
from funker.backends.swarm.rollout.replica_readiness import has_loaded, wait_for_tasks
from funker.backends.swarm.rollout.service_change import ServiceChange
from funker.backends.swarm.services import hash_seeds, log_rotation, saved_counts
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import network_names, retry_without_removed_networks
from funker.backends.swarm.services.references import check_references, resolve_references
from funker.backends.swarm.services.separation import separate
from funker.backends.swarm.services.service_reader import (
    desired_replicas,
    is_function,
    labels_of,
    policies_of,
    spec_of,
    stack_of,
    unix_time,
)
from funker.backends.swarm.services.service_spec import service_spec, specs_equal
from funker.backends.swarm.services.tasks import TaskWatch, state_of
from funker.backends.swarm.services.update_config import UPDATE_AT_ONCE
from funker.backends.swarm.volumes.claim import accept_files, claim, claimed
from funker.progress_log import report_progress, report_warning
from funker.spec import FunctionSpec, SpecError
from funker.spec.access import OtherVersions
from funker.spec.labels import CREATED_LABEL


class ServiceRollout:
    """Implements `deployment.Rollout`."""

    _pull_timeout_s = image_distribution.COMMAND_TIMEOUT_S
    #: Set by `prepare`.
    _change: ServiceChange

    def __init__(self, engine: Engine, spec: FunctionSpec, *, subnet: str | None = None) -> None:
        """`subnet` is used for the `funker` network if this deploy has to create it."""
        self._engine = engine
        self._services = Services(engine)
        self._spec = spec
        self._subnet = subnet
        self._before: Service | None = None
        self._is_unchanged = False
        self._has_stopped = False

    def preview(self) -> tuple[FunctionSpec | None, FunctionSpec]:
        """Return the function's current spec, and the spec that `write` would give it."""
        info = self._engine.require_manager()
        before = self._before = self._services.named(self._spec.name)
        if before is None:
            check_references(self._engine, self._spec, info)
            return None, self._spec
        _require_deployable(self._spec.name, before)
        spec = with_replicas(self._spec, desired_replicas(before["Spec"]))
        desired_spec = self._planned_spec(spec, info)
        names = network_names(self._engine)
        return spec_of(before, names), spec_of({"Spec": desired_spec}, names)

    def run_python(self, arguments: Sequence[str], timeout_s: float) -> str:
        """Run Python once with the settings that `write` would give the function's replicas."""
        info = self._engine.require_manager()
        self._before = self._services.existing(self._spec.name)
        desired_spec = self._planned_spec(self._spec, info)
        claim(self._engine, desired_spec)
        return one_off.run_python(self._engine, desired_spec, arguments, timeout_s)

    def prepare(self) -> RolloutPlan:
        info = self._engine.require_manager()
        before = self._before = self._services.named(self._spec.name)
        if before is not None:
            _require_deployable(self._spec.name, before)
            before = self._before = claimed(self._engine, before, starts_now=False)
        resumed = saved_counts.resumed_spec(before["Spec"]) if before else None
        spec = with_replicas(self._spec, desired_replicas(resumed) if resumed else None)
        desired_spec, warnings = retry_without_removed_networks(
            functools.partial(self._desired_spec, spec, info)
        )
        # A missing log limit alone is no reason to restart replicas.
        if before is None or not specs_equal(
            desired_spec["TaskTemplate"], before["Spec"]["TaskTemplate"]
        ):
            log_rotation.apply(self._engine, desired_spec)
        self._change = ServiceChange(self._engine, before, desired_spec)
        if before is None or resumed is None:
            claim(self._engine, desired_spec)
            warnings += self._distribute_image(desired_spec)
            return RolloutPlan(old=None, outcome="created", restarted=True, warnings=warnings)
        current = before["Spec"]
        restarted = not specs_equal(desired_spec["TaskTemplate"], current["TaskTemplate"])
        if not restarted:
            desired_spec["TaskTemplate"] = copy.deepcopy(current["TaskTemplate"])
            if not spec.stops_first:
                del desired_spec["UpdateConfig"]
                if update_config := current.get("UpdateConfig"):
                    desired_spec["UpdateConfig"] = update_config
        is_running = any(state_of(task) == "running" for task in self._services.tasks(before))
        claim(self._engine, desired_spec, starts_now=restarted or not is_running)
        self._is_unchanged = specs_equal(desired_spec, current)
        running = running_version(self._engine, before)
        return RolloutPlan(
            old=running.spec if running else None,
            outcome="unchanged" if self._is_unchanged else "updated",
            restarted=restarted or saved_counts.is_stopped(before),
            was_pinned=policies_of({"Spec": resumed}).pinned,
            warnings=warnings + self._distribute_image(desired_spec, only_missing=not restarted),
        )

    def stop_worker(self, name: str) -> None:
        worker = self._services.existing(name)
        with self._engine.errors():
            ServiceChange(self._engine, worker, worker["Spec"]).stop(app=self._spec.name)

    def stop(self) -> None:
        self._run(self._change.stop)
        self._has_stopped = True

    def run_release_command(self) -> None:
        arguments = self._spec.release_command_arguments
        self._run(lambda: run_release_command(self._engine, self._change.desired_spec, arguments))
        name = self._spec.name
        if self._has_stopped and not saved_counts.is_stopped(self._services.existing(name)):
            report_warning(f"another client has started {name} during its release command")

    def preflight(self, url_check: UrlCheck | None) -> bool:
        self._run(lambda: self._change.verify(url_check=url_check))
        return self._change.is_verified

    def write(self) -> int:
        if self._before and self._is_unchanged:
            self._services.renew_login(self._before["ID"], self._spec.image)
            self._change.after = reread(self._services, self._before)
        else:
            self._run(self._change.write)
        replicas = desired_replicas(self._change.after["Spec"])
        # A global service runs on every node: waiting for one replica is enough.
        return 1 if replicas is None else replicas

    def wait(self) -> None:
        self._change.wait()

    def restore(self) -> None:
        self._change.restore()

    def _run(self, step: Callable[[], None]) -> None:
        """Run a step, and repeat it with the current networks if one of them was removed."""

        def attempt(removed_networks: Collection[str]) -> None:
            if removed_networks:
                info = self._engine.require_manager()
                template = self._desired_spec(self._spec, info, removed_networks)[0]["TaskTemplate"]
                self._change.desired_spec["TaskTemplate"]["Networks"] = template["Networks"]
            step()

        with self._engine.errors():
            try:
                retry_without_removed_networks(attempt)
            except docker.errors.APIError:
                if self._before:  # the spec may refer to the key of a removed function
                    reread(self._services, self._before)
                raise

    def _distribute_image(
        self, desired_spec: ServiceSpec, *, only_missing: bool = False
    ) -> tuple[str, ...]:
        """Pull the image on all nodes that may run it. Reports and returns the warnings."""
        warnings = image_distribution.distribute(
            self._engine, desired_spec, timeout_s=self._pull_timeout_s, only_missing=only_missing
        )
        for warning in warnings:
            report_progress(f"{desired_spec['Name']}: {warning}")
        return warnings

    def _planned_spec(self, spec: FunctionSpec, info: EngineInfo) -> ServiceSpec:
        """Return the service spec that `write` would write."""
        desired_spec, _ = retry_without_removed_networks(
            lambda removed_networks: self._desired_spec(spec, info, removed_networks)
        )
        return desired_spec

    def _desired_spec(
        self, spec: FunctionSpec, info: EngineInfo, removed_networks: Collection[str]
    ) -> tuple[ServiceSpec, tuple[str, ...]]:
        resolved = resolve_references(
            self._engine,
            spec,
            info,
            self._before,
            subnet=self._subnet,
            removed_networks=removed_networks,
        )
        desired_spec = service_spec(resolved.spec, resolved.swarm)
        separate(self._engine, desired_spec, removed_networks=removed_networks)
        hash_seeds.add(self._engine, desired_spec, self._before)
        if self._before and (created := labels_of(self._before).get(CREATED_LABEL)):
            desired_spec["Labels"][CREATED_LABEL] = created
        if self._before:  # so that an unchanged function has equal labels
            replaced = OtherVersions.from_labels(labels_of(self._before)).replaced
            others = OtherVersions(replaced=replaced)
            desired_spec["Labels"] = others.applied_to(desired_spec["Labels"])
        return desired_spec, resolved.warnings


class Rollback(ServiceRollout):
    """Deploys an earlier version. The current version gets no further calls."""

    #: A rollback is urgent, so it leaves slow nodes to the reconciler.
    _pull_timeout_s = 10.0

    def preflight(self, url_check: UrlCheck | None) -> bool:
        """Skip the preflight if `wait` can verify the version, because a rollback is urgent."""
        desired_spec = self._change.desired_spec
        if not desired_replicas(desired_spec):
            return super().preflight(url_check)
        # No new replica is ready while its database is down.
        is_verified = self._spec.has_own_readiness and super().preflight(url_check)
        desired_spec["UpdateConfig"] = UPDATE_AT_ONCE
        return is_verified


def running_version(engine: Engine, service: Service | None) -> RunningVersion | None:
    """Return the running version. None if the service is missing, invalid or part of a stack."""
    if service is None or stack_of(service):
        return None
    try:
        spec = spec_of({"Spec": saved_counts.resumed_spec(service["Spec"])}, network_names(engine))
    except SpecError:  # manually edited
        return None
    is_verified = functools.partial(_is_verified, engine, service)
    return RunningVersion(spec, unix_time(service["UpdatedAt"]), is_verified)


def scale(engine: Engine, service: Service, replicas: int, *, wait: bool) -> None:
    """Set the number of replicas. With `wait`, block until exactly that many are running."""
    services = Services(engine)
    name = service["Spec"]["Name"]
    is_growth = replicas > (desired_replicas(service["Spec"]) or 0)
    if replicas:
        accept_files(engine, service)
    service = claimed(engine, service, starts_now=is_growth)
    enter_phase(name, "writing")
    if saved_counts.saved_count_of(service["Spec"]):
        services.change_spec(service, lambda spec: stop_first.scaled_spec(spec, replicas))
    if services.scale(service, replicas):
        report_progress(f"{name}: {replicas} replica{'' if replicas == 1 else 's'} wanted")
    service = services.existing(name)
    services.revive(service)  # scaling up doesn't refill dead slots
    if not wait:
        return

    def fetch() -> list[Task]:
        tasks = services.tasks(service)
        if desired_replicas(reread(services, service)["Spec"]) != replicas:
            raise ChangedOutside(name)
        return tasks

    if replicas:
        wait_for_tasks(TaskWatch(name, service["Spec"]["TaskTemplate"], desired=replicas), fetch)
    services.wait_for_surplus(service, fetch)


def _is_verified(engine: Engine, service: Service) -> bool:
    """Whether the function can load its handler. Pings a replica, or runs a preflight if none."""
    if desired_replicas(service["Spec"]) != 0:
        return has_loaded(engine, service)
    try:
        run_preflight(engine, claimed(engine, service)["Spec"])
    except BackendError:
        return False
    return True


def _require_deployable(name: str, service: Service) -> None:
    if is_adopted_service(service):
        raise NameOfAdoptedService(name)
    if stack := stack_of(service):
        raise NameTaken(
            f"{name} is a service of the stack {stack}",
            hint="Change the stack's file and `docker stack deploy` it, or choose another name.",
        )
    if not is_function(service):
        raise NameTaken(
            f"{name} is a service, but not a function",
            hint=f"Choose another name, or remove it first: `docker service rm {name}`.",
        )
