"""The steps through which commands change what a service's replicas run.

Deploys, rollbacks, rebuilds, restarts, secret updates and key rotations differ only in the desired
spec. With `--update-order stop-first`, the write and the rollback each wait until no replica runs.
"""

from __future__ import annotations

import contextlib
import copy
import functools
from collections.abc import Callable

from funker.backends.errors import BackendError, ChangedOutside, NoNodeFits
from funker.backends.policy import restarts
from funker.backends.policy.url_check import CheckedBackend, UrlCheck
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.rollout import stop_first
from funker.backends.swarm.rollout.outside_changes import require_unchanged, reread
from funker.backends.swarm.rollout.preflight import run_preflight
from funker.backends.swarm.rollout.replica_readiness import wait_for_update
from funker.backends.swarm.services import function_keys, saved_counts
from funker.backends.swarm.services.availability import require_undrained
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.health_check import has_health_check, set_health_check
from funker.backends.swarm.services.service_reader import (
    desired_replicas,
    is_function,
    reserves_generic_resources,
    stack_of,
)
from funker.backends.swarm.services.service_spec import specs_equal
from funker.backends.swarm.services.tasks import live_slots
from funker.backends.swarm.services.update_config import UPDATE, UPDATE_AT_ONCE, UPDATE_IN_PLACE
from funker.backends.swarm.volumes.claim import claim, claimed
from funker.progress_log import report_progress, report_warning
from funker.util.interrupt_guard import interrupt_guard


class ServiceChange:
    """Creates or updates one service."""

    def __init__(self, engine: Engine, before: Service | None, desired_spec: ServiceSpec) -> None:
        """`before` is the service as the caller read it, or None to create the service."""
        self._engine = engine
        self._services = Services(engine)
        self.before = before
        self.desired_spec = desired_spec
        #: The service after `write`.
        self.after: Service = {}
        #: Whether a replica of the desired spec has passed a preflight.
        self.is_verified = False
        #: Whether to replace the replicas even if the spec is unchanged.
        self.is_forced = False

    @property
    def name(self) -> str:
        return str(self.desired_spec["Name"])

    @property
    def excludes_old_version(self) -> bool:
        """Whether this is an update, and either version has `--update-order stop-first`."""
        return self.before is not None and stop_first.applies_to(
            self.before["Spec"], self.desired_spec
        )

    def verify(self, *, stable_s: float = 0.0, url_check: UrlCheck | None = None) -> None:
        """Run a preflight, and add the health check that its replica recommends to the spec.

        A preflight is impossible with `--update-order stop-first`, or if the old replicas hold all
        GPUs or other generic resources. The update then stops old replicas first, while calls wait.
        Raises the same errors as `run_preflight`.
        """
        assert self.before is not None
        desired_spec = self.desired_spec
        current = self.before["Spec"]
        is_of_stack = bool(stack_of(self.before))
        if self.excludes_old_version:
            if not is_of_stack:
                desired_spec["UpdateConfig"] = UPDATE_AT_ONCE
            return
        try:
            pong = run_preflight(
                self._engine,
                desired_spec,
                stable_s=stable_s,
                is_of_stack=is_of_stack,
                url_check=url_check,
            )
        except NoNodeFits as error:
            frees_resources = reserves_generic_resources(
                desired_spec
            ) and reserves_generic_resources(current)
            is_full = frees_resources and "insufficient resources" in error.message
            if not (is_full and desired_replicas(current)):
                raise
            report_progress(
                f"{self.name}: no room for another replica: the old one stops first, calls wait"
            )
            desired_spec["UpdateConfig"] = UPDATE_IN_PLACE
            return
        self.is_verified = True
        if not (is_of_stack and has_health_check(self.before)):
            set_health_check(self._engine, desired_spec, pong)
        if any(
            specs_equal(desired_spec.get("UpdateConfig"), config)
            for config in (UPDATE_IN_PLACE, UPDATE_AT_ONCE)
        ):
            desired_spec["UpdateConfig"] = UPDATE  # the other two apply to a single update only

    def stop(self, *, app: str = "") -> None:
        """Scale the service to zero, and wait until its replicas have exited.

        A worker stops for the release command of its `app`.
        """
        assert self.before is not None
        before, services = self.before, self._services
        stopped = functools.partial(saved_counts.stopped_spec, app=app)
        services.change_spec(reread(services, before), stopped)

        def fetch() -> list[Task]:
            if not saved_counts.is_stopped(reread(services, before)):
                raise ChangedOutside(self.name)
            return services.tasks(before)

        services.wait_for_surplus(services.existing(self.name), fetch)

    def write(self) -> None:
        """Create or update the service. Raises `Overtaken` if it has changed since `before`."""
        if self.before is None:
            report_progress(f"creating the service {self.name}")
            self.after = self._services.create_for(self.name, self.desired_spec)
        else:
            if self._must_stop(self.desired_spec):
                report_progress(f"{self.name}: its replicas stop first, and requests wait")
                with self._guard():
                    self.stop()
                self.desired_spec = stop_first.awake_spec(self.desired_spec)
            report_progress(f"updating the service {self.name}")
            check = functools.partial(require_unchanged, self.before)
            self._services.update(
                self.before["ID"], self.desired_spec, restart=self.is_forced, check=check
            )
            self.after = self._services.existing(self.name)

    def _must_stop(self, spec: ServiceSpec) -> bool:
        """Whether writing the spec could start a replica while another one has to exit first."""
        if not self.excludes_old_version:
            return False
        current = self._services.existing(self.name)["Spec"]
        replicas = desired_replicas(current)
        if replicas is None:  # a global service can't be scaled
            return False
        is_same = specs_equal(current["TaskTemplate"], spec["TaskTemplate"])
        # A write wakes a sleeping function, whose last replica may still be exiting.
        return self.is_forced or not is_same or replicas == 0

    def _guard(self) -> contextlib.AbstractContextManager[None]:
        return interrupt_guard(
            f"{self.name} is stopping. If you quit now, the controller starts it again."
        )

    def wait(self) -> None:
        """Wait until the new replicas serve. Raises the same errors as `wait_for_update`."""
        with self._engine.errors():
            wait_for_update(self._engine, self.after)

    def restore(self) -> None:
        """Undo `stop` and `write`. Raises `Overtaken` if the service has changed since."""
        with self._engine.errors():
            if not self.after:
                stop_first.resume(self._engine, self.name)
            elif self.before is None:
                self._engine.api.remove_service(reread(self._services, self.after)["ID"])
                function_keys.remove(self._engine, self.name)
            else:
                self._restore_spec(self.before)

    def _restore_spec(self, before: Service) -> None:
        order = (self.after["Spec"].get("UpdateConfig") or {}).get("Order")
        stops_first = order == "stop-first" or self.excludes_old_version
        spec = saved_counts.resumed_spec(before["Spec"])
        if stops_first and not stack_of(before):
            spec["UpdateConfig"] = UPDATE_IN_PLACE
        # One write stops the new version and restores the old one, so only that can be resumed.
        if must_stop := self._must_stop(spec):
            spec = saved_counts.stopped_spec(spec)
        check = functools.partial(require_unchanged, self.after)
        self._services.update(before["ID"], spec, is_undo=True, check=check)
        if must_stop:
            with self._guard():
                stop_first.resume(self._engine, self.name)
        restored = self._services.existing(self.name)
        # Unless they have stopped first, the old replicas are still running.
        if stops_first and desired_replicas(restored["Spec"]) != 0:
            try:
                wait_for_update(self._engine, restored)
            except BackendError as error:
                report_warning(f"the restored version doesn't start either: {error.message}")


class ServiceEdit(ServiceChange):
    """Changes some fields of an existing service's spec. Implements `restarts.Restart`.

    The caller edits `desired_spec`, a copy of the current spec. A service that isn't a function
    can't be verified, and a stack's service is updated according to its own `update_config`.
    """

    before: Service

    def __init__(self, engine: Engine, service: Service) -> None:
        if is_function(service):
            service = claimed(engine, service, starts_now=False)
        super().__init__(engine, service, copy.deepcopy(service["Spec"]))

    def verify(self, *, stable_s: float = 0.0, url_check: UrlCheck | None = None) -> None:
        if is_function(self.before):
            require_undrained(self._engine)
            claim(self._engine, self.desired_spec)
            with self._engine.errors():
                super().verify(stable_s=stable_s, url_check=url_check)

    def write(self) -> None:
        if is_function(self.before):
            require_undrained(self._engine)  # `wait` couldn't reach the new replicas
        self.desired_spec["Mode"] = self._services.existing(self.name)["Spec"]["Mode"]
        with self._engine.errors():
            super().write()

    def wait(self) -> None:
        if not is_function(self.before) or desired_replicas(self.after["Spec"]) == 0:
            return
        if not (stack_of(self.before) and self.is_verified):
            super().wait()


def restart(
    engine: Engine,
    service: Service,
    only_if: Callable[[], bool] | None,
    url_backend: CheckedBackend | None = None,
) -> int:
    """See `ReplicaManager.restart`."""
    if desired_replicas(service["Spec"]) == 0:
        return 0
    edit = ServiceEdit(engine, service)
    edit.is_forced = True
    if not restarts.restart_one(edit, only_if, url_backend):
        return 0
    replicas = desired_replicas(Services(engine).existing(edit.name)["Spec"])
    if replicas is None:  # a global service
        with engine.errors():
            return len(live_slots(Services(engine).tasks(service)))
    return replicas
