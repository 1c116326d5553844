"""Keeps the replicas of a `stop-first` function from overlapping with those that replace them.

A swarm's own `stop-first` starts the new task after a minute, even if the old one still runs. So
the service is scaled to zero, and gets replicas again only when all of its tasks have exited.

- A stopped service is pinned, so that no autoscaler wakes it, and has `STOPPED_LABEL`.
- Its spec is the one to fall back to. `resume` starts that, and needs nothing but the service.
- If the command that has stopped it is interrupted or killed, the reconciler resumes it.
- It isn't resumed after an interrupted release command, which may run on, and change the data.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import json
import logging
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from funker.backends.errors import BackendError, Overtaken
from funker.backends.interfaces.function_writer import Permit
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.rollout.release_command import has_release_command
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import (
    container_of,
    desired_replicas,
    labels_of,
    policies_of,
)
from funker.backends.swarm.services.tasks import live_slots, stopping_tasks
from funker.spec.labels import PINNED_LABEL, STOPPED_LABEL, stops_first

log = logging.getLogger(__name__)

#: The version of the format of `STOPPED_LABEL`.
_FORMAT = 1
#: A command writes the next spec within a second of the last task's exit. After this long, it has
#: been killed.
ABANDONED_AFTER_S = 20.0


class _Stop(NamedTuple):
    """The content of `STOPPED_LABEL`."""

    #: The replica count and the pin to restore.
    replicas: int
    was_pinned: bool
    #: Whether a command waits for the tasks to exit. Otherwise the reconciler resumes at once.
    has_command: bool


def applies_to(*specs: ServiceSpec) -> bool:
    """Whether any of these versions of a service has `--update-order stop-first`."""
    return any(stops_first(spec.get("Labels") or {}) for spec in specs)


def is_stopped(service: Service) -> bool:
    return _stop_of(service["Spec"]) is not None and desired_replicas(service["Spec"]) == 0


def stopped_spec(spec: ServiceSpec, *, has_command: bool = True) -> ServiceSpec:
    """Return the spec without replicas, and with what `resume` needs to undo that."""
    spec = resumed_spec(spec)
    policies = policies_of({"Spec": spec})
    stop = _Stop(desired_replicas(spec) or 0, policies.pinned, has_command)
    spec["Labels"][STOPPED_LABEL] = json.dumps({"format": _FORMAT, **stop._asdict()})
    if policies.scale is not None:
        spec["Labels"][PINNED_LABEL] = "true"
    spec["Mode"] = {"Replicated": {"Replicas": 0}}
    return spec


def awake_spec(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with at least one replica if it is autoscaled, so that it can be verified."""
    spec = resumed_spec(spec)
    if policy := policies_of({"Spec": spec}).active_scale:
        replicas = max(1, policy.clamp(desired_replicas(spec) or 0))
        spec["Mode"] = {"Replicated": {"Replicas": replicas}}
    return spec


@contextlib.contextmanager
def stopped(
    engine: Engine, service: Service, *, permit: Permit = contextlib.nullcontext
) -> Iterator[None]:
    """Stop the service, and run the block, which writes its next spec, once no task runs.

    If the block fails, the service is resumed. `permit` is held while the service is scaled down.
    """
    services = Services(engine)
    with permit():
        services.change_spec(service, stopped_spec)
    service = wait_until_stopped(engine, service["Spec"]["Name"])
    try:
        yield
    except BaseException:
        with contextlib.suppress(BackendError), engine.errors():  # or the reconciler resumes it
            if not has_release_command(engine, service["Spec"]["Name"]):
                resume(engine, service)
        raise


def wait_until_stopped(engine: Engine, name: str) -> Service:
    """Wait until the tasks of a stopped service have exited, and return the service.

    Raises `Overtaken` if another command has started it, and `BackendError` after its grace period.
    """
    services = Services(engine)
    service = services.existing(name)
    if is_stopped(service):
        services.wait_for_surplus(service)
    latest = services.existing(name)
    if not is_stopped(latest) or container_of(latest) != container_of(service):
        raise Overtaken(f"{name} was changed by another client in the meantime", hint="Try again.")
    return latest


def resume(engine: Engine, service: Service) -> None:
    """Start a stopped service whose tasks have exited, unless it has another version by now."""

    def start(spec: ServiceSpec) -> ServiceSpec:
        is_same = container_of({"Spec": spec}) == container_of(service)
        return awake_spec(spec) if is_same and _stop_of(spec) else spec

    Services(engine).change_spec(service, start)


def restore_spec(engine: Engine, service: Service, spec: ServiceSpec) -> bool:
    """Like `Services.restore_spec`, which never waits. `AbandonedStops` starts the replicas."""
    services = Services(engine)
    if desired_replicas(spec) is None or not applies_to(service["Spec"], spec):
        return services.restore_spec(service, spec)
    if is_stopped(service):
        raise BackendError("another update is stopping its replicas")
    stop = functools.partial(stopped_spec, has_command=False)
    return services.restore_spec(service, awake_spec(spec), stop)


class AbandonedStops:
    """Resumes the stopped services for which no command waits. For the reconciler."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: When each version of a service was first seen without tasks, by ID and version index.
        self._exited_at: dict[tuple[str, int], float] = {}

    def resume(self, services: Iterable[Service], now: float) -> None:
        """Resume those of the observed services that are due. `now` is monotonic time."""
        earlier = self._exited_at
        self._exited_at = {}
        for service in services:
            if (stop := _stop_of(service["Spec"])) is None:
                continue
            key = (service["ID"], service["Version"]["Index"])
            try:
                with self._engine.errors():
                    if not is_stopped(service):  # a user has scaled it up
                        Services(self._engine).change_spec(service, _without_outdated_stop)
                    elif self._has_exited(service):
                        exited_at = self._exited_at[key] = earlier.get(key, now)
                        if not stop.has_command or now - exited_at >= ABANDONED_AFTER_S:
                            resume(self._engine, service)
            except BackendError as error:
                log.warning("can't start %s again: %s", service["Spec"]["Name"], error.message)

    def _has_exited(self, service: Service) -> bool:
        """Whether no task is left, and no release command."""
        tasks = Services(self._engine).tasks(service)
        if live_slots(tasks) or stopping_tasks(tasks):
            return False
        return not has_release_command(self._engine, service["Spec"]["Name"])


def _stop_of(spec: ServiceSpec) -> _Stop | None:
    if (label := labels_of({"Spec": spec}).get(STOPPED_LABEL)) is None:
        return None
    try:
        fields = json.loads(label)
        if fields["format"] != _FORMAT:
            return None
        return _Stop(
            int(fields["replicas"]), bool(fields["was_pinned"]), bool(fields["has_command"])
        )
    except (ValueError, KeyError, TypeError):  # manually edited
        return None


def resumed_spec(spec: ServiceSpec) -> ServiceSpec:
    """Return a copy of the spec as it was before a stop."""
    stop = _stop_of(spec)
    spec = copy.deepcopy(_without_outdated_stop(spec))
    if stop is not None and desired_replicas(spec) == 0:
        del spec["Labels"][STOPPED_LABEL]
        if not stop.was_pinned:
            spec["Labels"].pop(PINNED_LABEL, None)
        spec["Mode"] = {"Replicated": {"Replicas": stop.replicas}}
    return spec


def _without_outdated_stop(spec: ServiceSpec) -> ServiceSpec:
    if desired_replicas(spec) == 0:
        return spec
    labels = labels_of({"Spec": spec})
    return spec | {"Labels": {key: text for key, text in labels.items() if key != STOPPED_LABEL}}
