"""Deploys a new version of a function as a swarm service, and rolls back if it fails."""

from __future__ import annotations

import contextlib
import copy
import functools
from collections.abc import Callable, Collection, Iterator, Sequence

import docker.errors

from funker.backends.deployment import (
    CurrentState,
    RunningVersion,
    WriteResult,
    changed_error,
    with_old_version_hint,
    with_replicas,
)
from funker.backends.errors import BackendError, NameOfAdoptedService, NameTaken, Removed
from funker.backends.interfaces.function_writer import Permit
from funker.backends.labelled_store import VersionStore
from funker.backends.models import Outcome
from funker.backends.swarm import image_distribution
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import EngineInfo, Service, ServiceSpec, Task
from funker.backends.swarm.rollout import one_off, stop_first, volume_affinity
from funker.backends.swarm.rollout.preflight import run_preflight
from funker.backends.swarm.rollout.release_command import (
    run_release_command,
    wait_for_release_commands,
)
from funker.backends.swarm.rollout.replica_readiness import has_loaded, wait_for_tasks
from funker.backends.swarm.rollout.service_change import ServiceChange
from funker.backends.swarm.services import log_rotation
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import network_names, retry_without_removed_networks
from funker.backends.swarm.services.references import check_references, resolve_references
from funker.backends.swarm.services.service_reader import (
    container_of,
    desired_replicas,
    is_function,
    labels_of,
    policies_of,
    spec_of,
    stack_of,
    unix_time,
)
from funker.backends.swarm.services.service_spec import service_spec, specs_equal
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.services.tasks import TaskWatch
from funker.backends.swarm.services.update_config import UPDATE_AT_ONCE
from funker.backends.url_check import UrlCheck
from funker.progress_log import report_progress
from funker.spec import FunctionSpec, SpecError
from funker.spec.labels import CREATED_LABEL


class ServiceRollout:
    """Implements `deployment.Rollout`. After a `write`, the caller must `close` it."""

    _pull_timeout_s = image_distribution.COMMAND_TIMEOUT_S

    def __init__(
        self,
        engine: Engine,
        spec: FunctionSpec,
        *,
        subnet: str | None = None,
        permit: Permit = contextlib.nullcontext,
        with_release_command: bool = False,
        url_check: UrlCheck | None = None,
    ) -> None:
        """`subnet` is used for the `funker` network if this deploy has to create it.

        With `with_release_command`, `write` first runs the spec's release command. A preflight, if
        there is one, makes the `url_check`.
        """
        self._needs_release_command = with_release_command
        self._url_check = url_check
        self._engine = engine
        self._services = Services(engine)
        self._spec = spec
        self._subnet = subnet
        self._permit = permit
        self._is_update = False
        self._before: Service | None = None
        self._change: ServiceChange | None = None
        self._affinity = contextlib.ExitStack()

    def close(self) -> None:
        """Leave it to the reconciler to keep the function with its data."""
        self._affinity.close()

    def old_spec(self) -> FunctionSpec | None:
        """Raises `SpecError` if the service was manually edited into an invalid spec."""
        before = self._before or (None if self._change else self._services.named(self._spec.name))
        self._is_update = before is not None
        return None if before is None else spec_of(before, network_names(self._engine))

    def new_spec(self) -> FunctionSpec:
        return self._spec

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
        with volume_affinity.applied(self._engine, self._before, desired_spec):
            return one_off.run_python(self._engine, desired_spec, arguments, timeout_s)

    def write(self, before_update: Callable[[], None]) -> WriteResult:
        """Create the service, or update it after a preflight of the new version."""
        name = self._spec.name
        info = self._engine.require_manager()
        before = self._before = self._services.named(name)
        if before is not None:
            _require_deployable(name, before)
        elif self._is_update:
            raise Removed(name)
        current_replicas = None if before is None else desired_replicas(before["Spec"])
        spec = with_replicas(self._spec, current_replicas)
        try:
            outcome, restarted, warnings = retry_without_removed_networks(
                lambda removed_networks: self._apply(spec, info, removed_networks, before_update)
            )
        except docker.errors.APIError as error:
            if before is None or self._services.named(name) is not None:
                raise
            raise Removed(name) from error  # the new spec refers to the function's removed key
        return self._written(outcome, restarted=restarted, warnings=warnings)

    def wait(self) -> None:
        assert self._change is not None
        self._change.wait()

    def current_state(self) -> CurrentState:
        with self._engine.errors():
            service = self._services.existing(self._spec.name)
            spec = spec_of(service, network_names(self._engine))
        return CurrentState(
            spec.changed(replicas=_replicas_of(service)), policies_of(service).pinned
        )

    def revert(self) -> bool:
        assert self._change is not None
        return self._change.revert()

    def _verify(self, change: ServiceChange) -> None:
        with with_old_version_hint(change.name, VersionStore(SwarmStore(self._engine))):
            change.verify(url_check=self._url_check)

    def _written(
        self, outcome: Outcome, *, restarted: bool, warnings: tuple[str, ...] = ()
    ) -> WriteResult:
        assert self._change is not None
        return WriteResult(
            outcome=outcome,
            replicas=_replicas_of(self._change.after),
            restarted=restarted,
            is_verified=self._change.is_verified,
            was_pinned=self._change.was_pinned,
            warnings=warnings,
        )

    def _apply(
        self,
        spec: FunctionSpec,
        info: EngineInfo,
        removed_networks: Collection[str],
        before_update: Callable[[], None],
    ) -> tuple[Outcome, bool, tuple[str, ...]]:
        """Apply the spec. Returns the outcome, whether tasks restart, and warnings."""
        desired_spec, warnings = self._desired_spec(spec, info, removed_networks)
        # A missing log limit alone is no reason to restart replicas.
        if self._before is None or not specs_equal(
            desired_spec["TaskTemplate"], self._before["Spec"]["TaskTemplate"]
        ):
            log_rotation.apply(self._engine, desired_spec)
        change = self._change = ServiceChange(self._engine, self._before, desired_spec)
        self._affinity.enter_context(change.kept_with_volumes())
        if self._before is None:
            warnings += self._distribute_image(desired_spec)
            with self._after_release_command(change):
                change.write(self._permit)
            return "created", True, warnings
        current = self._before["Spec"]
        if specs_equal(
            desired_spec["TaskTemplate"], current["TaskTemplate"]
        ):  # so no task restarts
            desired_spec["TaskTemplate"] = copy.deepcopy(current["TaskTemplate"])
            if not spec.stops_first:
                del desired_spec["UpdateConfig"]
                if update_config := current.get("UpdateConfig"):
                    desired_spec["UpdateConfig"] = update_config
        if specs_equal(desired_spec, current):
            self._services.renew_login(self._before["ID"], spec.image)
            change.after = self._services.existing(spec.name)
            warnings += self._distribute_image(desired_spec, only_missing=True)
            return "unchanged", False, warnings
        restarted = not specs_equal(desired_spec["TaskTemplate"], current["TaskTemplate"])
        warnings += self._distribute_image(desired_spec, only_missing=not restarted)
        with self._after_release_command(change):
            if restarted:
                self._verify(change)
            before_update()
            change.write(self._permit)
        return "updated", restarted, warnings

    @contextlib.contextmanager
    def _after_release_command(self, change: ServiceChange) -> Iterator[None]:
        """Run the release command if it is due, and then the block that writes the service.

        With `stop-first`, the old version is stopped for both, and restarted if either fails.
        """
        if not self._needs_release_command:
            if change.before and stop_first.is_stopped(self._services.existing(change.name)):
                wait_for_release_commands(self._engine, change.name)  # no version may start yet
            yield
            return
        with change.old_replicas_stopped(self._permit, for_release_command=True):
            run_release_command(
                self._engine, change.desired_spec, self._spec.release_command_arguments
            )
            self._needs_release_command = False
            yield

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
        if self._before and (created := labels_of(self._before).get(CREATED_LABEL)):
            desired_spec["Labels"][CREATED_LABEL] = created
        return desired_spec, resolved.warnings


class Rollback(ServiceRollout):
    """Deploys an earlier version. The current version gets no further calls."""

    #: A rollback is urgent, so it leaves slow nodes to the reconciler.
    _pull_timeout_s = 10.0

    def _verify(self, change: ServiceChange) -> None:
        """Skip the preflight if `wait` can verify the version, because a rollback is urgent."""
        if not desired_replicas(change.desired_spec):
            change.desired_spec["UpdateConfig"] = UPDATE_AT_ONCE
            super()._verify(change)
            return
        if self._spec.has_own_readiness:  # no new replica is ready while its database is down
            super()._verify(change)
        change.desired_spec["UpdateConfig"] = UPDATE_AT_ONCE


def running_version(engine: Engine, service: Service | None) -> RunningVersion | None:
    """Return the running version. None if the service is missing, invalid or part of a stack."""
    if service is None or stack_of(service):
        return None
    try:
        spec = spec_of(service, network_names(engine))
    except SpecError:  # manually edited
        return None
    is_verified = functools.partial(_is_verified, engine, service)
    return RunningVersion(spec, unix_time(service["UpdatedAt"]), is_verified)


def scale(engine: Engine, service: Service, replicas: int, *, wait: bool) -> None:
    """Set the number of replicas. With `wait`, block until exactly that many are running.

    Raises `Overtaken` if another command changes the count, the pin or the version meanwhile.
    """
    services = Services(engine)
    name = service["Spec"]["Name"]
    with volume_affinity.applied(engine, service, service["Spec"]):
        if services.scale(service, replicas):
            report_progress(f"{name}: {replicas} replica{'' if replicas == 1 else 's'} wanted")
        service = services.existing(name)
        services.revive(service)  # scaling up doesn't refill dead slots
        if wait:
            volume_affinity.wait_for_assignment(engine, name)
    if not wait:
        return

    def fetch() -> list[Task]:
        tasks = services.tasks(service)
        latest = services.existing(name)
        if (
            desired_replicas(latest["Spec"]) != replicas
            or policies_of(latest).active_scale is not None
            or container_of(latest) != container_of(service)
        ):
            raise changed_error(name)
        return tasks

    if replicas:
        wait_for_tasks(TaskWatch(name, service["Spec"]["TaskTemplate"], desired=replicas), fetch)
    services.wait_for_surplus(service, fetch)


def _replicas_of(service: Service) -> int:
    replicas = desired_replicas(service["Spec"])
    # A global service runs on every node: waiting for one replica is enough.
    return 1 if replicas is None else replicas


def _is_verified(engine: Engine, service: Service) -> bool:
    """Whether the function can load its handler. Pings a replica, or runs a preflight if none."""
    if desired_replicas(service["Spec"]) != 0:
        return has_loaded(engine, service)
    try:
        run_preflight(engine, service["Spec"])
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
