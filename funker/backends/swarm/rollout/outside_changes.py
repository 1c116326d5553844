"""Notices changes by Docker's own commands, which take no operation record."""

from __future__ import annotations

from funker.backends.errors import ChangedOutside, Removed
from funker.backends.operations.locks import require_lock
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.saved_counts import resumed_spec
from funker.backends.swarm.stack_versions import template_of
from funker.spec.access import OtherVersions


def require_unchanged(known: Service, latest: Service) -> None:
    """Raise `ChangedOutside` if the two differ in more than the reconciler or a stop changes."""
    if _settings(known) != _settings(latest):
        raise ChangedOutside(known["Spec"]["Name"])


def reread(services: Services, known: Service) -> Service:
    """Return the latest service. Raises `Overtaken` unless this command may still change it."""
    name = known["Spec"]["Name"]
    latest = services.named(name)
    require_lock(name)
    if latest is None:
        raise Removed(name)
    require_unchanged(known, latest)
    return latest


def _settings(service: Service) -> tuple[object, ...]:
    spec = resumed_spec(service["Spec"])
    labels = OtherVersions().applied_to(spec.get("Labels") or {})
    return service["ID"], labels, template_of(spec)
