"""Carries out the commands of an adopted service's owner, and keeps their record current."""

from __future__ import annotations

import logging
from typing import cast

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.engine.version_conflicts import retry_on_conflict
from funker.backends.swarm.services.adoption_records import change_ownership
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.ownership import Ownership, mark_of
from funker.backends.swarm.services.service_reader import desired_replicas

log = logging.getLogger(__name__)


def set_count(engine: Engine, service: Service, replicas: int | None) -> None:
    """Set the owner's count, and hold the service at one of 0. None only ends that hold."""

    def change(known: Ownership) -> Ownership:
        kept = 1 if known.replicas == 0 and replicas is None else known.replicas
        pinned_at = None if known.pinned_at is None else replicas or known.pinned_at
        return known.changed(
            replicas=replicas or kept, is_stopped=replicas == 0, pinned_at=pinned_at
        )

    if desired_replicas(service["Spec"]) is None:
        raise BackendError(f"{service['Spec']['Name']} has no number of replicas")
    services = Services(engine)
    change_ownership(engine, service, change)
    if replicas is not None:
        services.set_replicas_if(service, replicas, lambda _: True)
        services.wait_for_surplus(services.existing(service["Spec"]["Name"]))


def roll_back(engine: Engine, service: Service, *, has_failed: bool = False) -> bool:
    """Undo the owner's last write. Return whether that had changed more than the count.

    If that write `has_failed`, no later rollback returns to it, as after Swarm's `failure_action`.
    """
    name = service["Spec"]["Name"]

    def change(known: Ownership) -> Ownership:
        if known.previous is None:
            raise BackendError(f"{name} has no previous version", hint="Deploy the one you want.")
        undone = None if has_failed else service["Spec"]
        return known if known.pending else known.rolled_back(service, undone)

    is_pending = change_ownership(engine, service, change).pending is not None
    retry_on_conflict(lambda: keep_up(engine, Services(engine).existing(name)))
    return is_pending


def keep_up(engine: Engine, service: Service) -> bool:
    """Store what the owner has written, and finish a rollback. Return whether there was one."""
    ownership = change_ownership(engine, service, lambda known: known)
    if (pending := ownership.pending) is None:
        return False
    name = service["Spec"]["Name"]
    services = Services(engine)
    services.replace_spec(service, cast("ServiceSpec", pending))
    log.info("%s: rolled back to its previous version", name)

    def forget_failed_version() -> None:
        latest = services.existing(name)
        if mark_of(latest["Spec"]) == mark_of(pending):
            services.roll_back_in_place(latest)

    # Swarm would report a completed update, and return to the failed version at the next rollback.
    if ownership.previous is None:
        retry_on_conflict(forget_failed_version)
    return True
