"""Deploys a new version of a function as a swarm service, and restores the old one on a failure."""

from __future__ import annotations

import contextlib
import copy
import functools
from collections.abc import Collection
from typing import Any

import docker.errors

from funker.announcements import announce
from funker.backends.base import Outcome, Permit
from funker.backends.deployment import Running, Written, with_replicas
from funker.backends.errors import BackendError, NameTaken, NoNodeFits, Removed
from funker.backends.swarm import function_keys, image_pull_check
from funker.backends.swarm.engine import Engine
from funker.backends.swarm.health_check import check_health
from funker.backends.swarm.network import network_names, without_gone
from funker.backends.swarm.replica_start import has_loaded, wait_for_tasks, wait_for_update
from funker.backends.swarm.resource_lookup import find_attachments, require_attachments
from funker.backends.swarm.service_reader import (
    Service,
    container_of,
    counts_resources,
    is_function,
    policies_of,
    replicas_wanted,
    spec_of,
    stack_of,
    unix_time,
)
from funker.backends.swarm.service_spec import same, service_spec
from funker.backends.swarm.services import Services
from funker.backends.swarm.tasks import TaskWatch
from funker.backends.swarm.trial import TRIAL_LABEL, try_out
from funker.backends.swarm.update_config import UPDATE, UPDATE_AT_ONCE, UPDATE_IN_PLACE
from funker.spec import FunctionSpec, SpecError


class ServiceRollout:
    """Implements `deployment.Rollout`."""

    def __init__(
        self,
        engine: Engine,
        spec: FunctionSpec,
        *,
        subnet: str | None = None,
        permit: Permit = contextlib.nullcontext,
    ) -> None:
        """`subnet` is for the network `funker`, if this deploy has to create it."""
        self._engine = engine
        self._services = Services(engine)
        self._spec = spec
        self._subnet = subnet
        self._permit = permit
        self._is_update = False
        self._before: Service | None = None
        self._after: Service = {}

    def old_spec(self) -> FunctionSpec | None:
        """Raises `SpecError` if a person has edited the service so that no deploy accepts it."""
        before = self._before or (None if self._after else self._services.named(self._spec.name))
        self._is_update = before is not None
        return None if before is None else spec_of(before, network_names(self._engine))

    def new_spec(self) -> FunctionSpec:
        return self._spec

    def preview(self) -> tuple[FunctionSpec | None, FunctionSpec]:
        """Return the function's present spec and the spec that `write` would give it."""
        info = self._engine.require_manager()
        before = self._before = self._services.named(self._spec.name)
        if before is None:
            require_attachments(self._engine, self._spec, info)
            return None, self._spec
        _require_deployable(self._spec.name, before)
        spec = with_replicas(self._spec, replicas_wanted(before["Spec"]))
        wanted, _ = without_gone(lambda gone: self._wanted(spec, info, gone))
        names = network_names(self._engine)
        return spec_of(before, names), spec_of({"Spec": wanted}, names)

    def write(self) -> Written:
        """Try a new version before the update."""
        name = self._spec.name
        info = self._engine.require_manager()
        before = self._before = self._services.named(name)
        if before is not None:
            _require_deployable(name, before)
        elif self._is_update:
            raise Removed(name)
        present = None if before is None else replicas_wanted(before["Spec"])
        spec = with_replicas(self._spec, present)
        try:
            outcome, restarted, warnings = without_gone(lambda gone: self._put(spec, info, gone))
        except docker.errors.APIError as error:
            if before is None or self._services.named(name) is not None:
                raise
            raise Removed(name) from error  # the new service spec names the removed key
        self._after = self._services.existing(name)
        # A global service runs on every node: waiting for one replica is enough.
        replicas = replicas_wanted(self._after["Spec"])
        return Written(
            outcome=outcome,
            replicas=1 if replicas is None else replicas,
            restarted=restarted,
            was_pinned=before is not None and policies_of(before).pinned,
            warnings=warnings,
        )

    def wait(self) -> list[str]:
        try:
            return wait_for_update(self._engine, self._after)
        except KeyboardInterrupt:
            if self._is_in_place and self._before is not None:
                self._restore(self._before)  # the new version had no trial
            raise

    def put_back(self) -> bool:
        now = self._services.named(self._spec.name)
        if now is None or now["ID"] != self._after["ID"]:
            return False
        if container_of(now) != container_of(self._after):
            return False
        if self._before is None:
            self._engine.api.remove_service(self._after["ID"])
            function_keys.remove(self._engine, self._spec.name)
        else:
            self._restore(self._before)
            if self._is_in_place:  # else the old replicas still run
                with contextlib.suppress(BackendError):
                    service = self._services.existing(self._spec.name)
                    wait_for_update(self._engine, service)
        return True

    @property
    def _is_in_place(self) -> bool:
        return bool((self._after["Spec"].get("UpdateConfig") or {}).get("Order") == "stop-first")

    def _restore(self, before: Service) -> None:
        order = {"UpdateConfig": UPDATE_IN_PLACE} if self._is_in_place else {}
        self._services.update(before["ID"], before["Spec"] | order)

    def tried(self, wanted: dict[str, Any]) -> dict[str, Any]:
        """Try the new version, and return its service spec with the health check it needs.

        A trial isn't possible if the old replicas hold all GPUs or other counted resources. Then
        the update stops old replicas first, one by one, and calls wait. Raises as `try_out`.
        """
        assert self._before is not None
        try:
            pong = try_out(self._engine, wanted)
        except NoNodeFits as error:
            frees = counts_resources(wanted) and counts_resources(self._before["Spec"])
            is_full = frees and "insufficient resources" in error.message
            if not (is_full and replicas_wanted(self._before["Spec"])):
                raise
            name = wanted["Name"]
            announce(f"{name}: no room for both versions: the old one stops first, calls wait")
            return {**wanted, "UpdateConfig": UPDATE_IN_PLACE}
        check_health(self._engine, wanted, pong)
        if same(wanted.get("UpdateConfig"), UPDATE_IN_PLACE):  # the last deploy had no room
            return {**wanted, "UpdateConfig": UPDATE}
        return wanted

    def _put(
        self, spec: FunctionSpec, info: dict[str, Any], gone: Collection[str]
    ) -> tuple[Outcome, bool, tuple[str, ...]]:
        """Return the outcome, whether tasks restart, and warnings."""
        wanted, warnings = self._wanted(spec, info, gone)
        if self._before is None:
            warnings += self._reach(wanted, info)
            announce(f"creating the service {spec.name}")
            with self._permit():
                self._services.create(wanted)
            return "created", True, warnings
        current = self._before["Spec"]
        if same(wanted["TaskTemplate"], current["TaskTemplate"]):  # so no task restarts
            wanted["TaskTemplate"] = copy.deepcopy(current["TaskTemplate"])
            wanted["UpdateConfig"] = current.get("UpdateConfig")
        if same(wanted, current):
            self._services.renew_login(self._before["ID"], spec.image)
            return "unchanged", False, warnings
        restarted = not same(wanted["TaskTemplate"], current["TaskTemplate"])
        if restarted:
            warnings += self._reach(wanted, info)
            wanted = self.tried(wanted)
        announce(f"updating the service {spec.name}")
        with self._permit():
            self._services.update(self._before["ID"], wanted)
        return "updated", restarted, warnings

    def _reach(self, wanted: dict[str, Any], info: dict[str, Any]) -> tuple[str, ...]:
        """Warn about nodes that can't get the image."""
        here = str(info["Swarm"]["NodeID"])
        warning = image_pull_check.lacking(self._engine, wanted, here=here, label=TRIAL_LABEL)
        if warning:
            announce(f"{wanted['Name']}: {warning}")
        return (warning,) if warning else ()

    def _wanted(
        self, spec: FunctionSpec, info: dict[str, Any], gone: Collection[str]
    ) -> tuple[dict[str, Any], tuple[str, ...]]:
        found = find_attachments(
            self._engine,
            spec,
            info,
            self._before,
            subnet=self._subnet,
            gone=gone,
        )
        return service_spec(found.spec, found.swarm), found.warnings


class Rollback(ServiceRollout):
    """Deploys an earlier version. The present version gets no further calls."""

    def tried(self, wanted: dict[str, Any]) -> dict[str, Any]:
        """Skip the trial: this version has run before, and a rollback is urgent."""
        return {**wanted, "UpdateConfig": UPDATE_AT_ONCE}


def running(engine: Engine, service: Service | None) -> Running | None:
    """Return None if there is no function that a deploy could have made."""
    if service is None or stack_of(service):
        return None
    try:
        spec = spec_of(service, network_names(engine))
    except SpecError:  # edited by hand
        return None
    works = functools.partial(has_loaded, engine, service)
    return Running(spec, unix_time(service["UpdatedAt"]), works)


def scale(engine: Engine, service: Service, replicas: int, *, wait: bool) -> None:
    """Set the number of replicas, and with `wait` return when exactly that many run."""
    services = Services(engine)
    name = service["Spec"]["Name"]
    watch = TaskWatch(name, service["Spec"]["TaskTemplate"], wanted=replicas)
    if services.scale(service, replicas):
        announce(f"{name}: {replicas} replica{'' if replicas == 1 else 's'} wanted")
    service = services.existing(name)
    services.revive(service)  # a larger number doesn't restart dead replicas
    if not wait:
        return
    if replicas:
        wait_for_tasks(watch, lambda: services.tasks(service))
    services.wait_for_surplus(service)


def _require_deployable(name: str, service: Service) -> None:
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
