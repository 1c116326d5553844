"""`funker volume ls`. Raises Docker's errors."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.models import VolumeReport
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.services.components import GUARD_LABEL, is_adopted_service
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import is_function, labels_of
from funker.backends.swarm.volume_commands.lookup import mounting
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.record import VolumeRecord, constraint_for
from funker.backends.swarm.volumes.rule import Homes, local_mounts, user_of
from funker.backends.swarm.volumes.survey import Survey


def list_volumes(engine: Engine) -> list[VolumeReport]:
    homes, services = store.load(engine), engine.api.services(status=True)
    homeless = {
        source
        for service in services
        if is_function(service) or is_adopted_service(service)
        for source, mount in local_mounts(service["Spec"]).items()
        if not homes.record(source) and not (mount.get("Type") == "bind" and mount.get("ReadOnly"))
    }
    records = [*homes.records.values(), *(VolumeRecord(source=source) for source in homeless)]
    survey = Survey(engine)
    reports = (
        _report(record, homes, services, survey)
        for record in sorted(records, key=lambda record: (record.source, record.user))
    )
    return [report for report in reports if report]


def _report(
    record: VolumeRecord, homes: Homes, services: Sequence[Service], survey: Survey
) -> VolumeReport | None:
    """Return None for a volume that has no users, and that no node has any more."""
    source, names = record.source, {node["ID"]: hostname(node) for node in homes.nodes}
    users = [
        service
        for service in mounting(services, source)
        if homes.record(source, user_of(service["Spec"])) in (record, None)
    ]
    listed = {} if source.startswith("/") else survey.volumes
    found = {names[id] for id in listed.keys() & names if source in listed[id]}
    unknown = {*names.values()} - {names.get(id) for id in listed}
    own = [names.get(home.node_id, home.hostname) for home in record.homes]
    copies = (found | ((record.copies | record.incomplete) & unknown)) - {*own}
    if not (users or found or copies) and record.node_ids & names.keys() <= listed.keys():
        return None
    findings = (homes.home_problem(record, home, article="the") for home in record.homes)
    problem = next(filter(None, findings), None)
    status = "ok" if record.homes else "each node has its own"
    if move := next((move for move in homes.moves if source in move.sources), None):
        status, problem = f"moving to {move.destination.hostname}", None
    elif problem:
        status = "unavailable"
    elif any(source not in listed.get(id, [source]) for id in record.node_ids):
        status = "missing"
    elif any(
        home.stamp and home.node_id not in _guarded_on(services, source) for home in record.homes
    ):
        status = "not protected from a prune"
    elif (len(own) > 1 and not record.component) or record.user:
        status = "split"
    return VolumeReport(
        name=source,
        homes=tuple(own),
        users=tuple(sorted(service["Spec"]["Name"] for service in users)),
        copies=tuple(sorted(copies)),
        copy_ages={name: record.describe_copy(name) for name in sorted(copies)},
        incomplete=tuple(sorted(copies & record.incomplete)),
        status=status,
        problem=str(problem) if problem and users else "",
        constraint=constraint_for(record.key) if record.homes else "",
    )


def _guarded_on(services: Sequence[Service], source: str) -> set[str]:
    return {
        labels_of(service)[GUARD_LABEL]
        for service in services
        if GUARD_LABEL in labels_of(service)
        and source in local_mounts(service["Spec"])
        and service["ServiceStatus"]["RunningTasks"]
    }
