"""`funker volume home`: chooses a node's copy of a volume. Raises Docker's errors."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import MissingResource, VolumeUnavailable
from funker.backends.models import HomeChange
from funker.backends.operations.manager import Operations
from funker.backends.swarm.adopted import owners
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.rollout import stop_first
from funker.backends.swarm.services.components import component_of, is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.home_label import home_constraints
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.service_reader import (
    container_of,
    desired_replicas,
    is_function,
    policies_of,
)
from funker.backends.swarm.temporary_service import runs_once
from funker.backends.swarm.volume_commands.lookup import (
    allowed_for,
    mount_of,
    mounting,
    named_node,
    operation_names,
)
from funker.backends.swarm.volume_commands.switch import record_home, switching
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.record import Home, VolumeRecord
from funker.backends.swarm.volumes.rule import Homes, describe, restore_command
from funker.backends.swarm.volumes.survey import Survey
from funker.progress_log import report_progress, report_warning


def set_home(
    engine: Engine, operations: Operations, source: str, node_name: str, *, empty: bool, force: bool
) -> HomeChange:
    """See `VolumeManager.set_volume_home`."""

    def users() -> list[Service]:
        return mounting(engine.api.services(), source)

    with operations.lock_all(
        "change of a volume's home", lambda: operation_names([source], users())
    ):
        homes = store.load(engine)
        node = named_node(homes, node_name)
        _require_content(engine, homes, source, node, users(), empty=empty)
        records = [record for record in homes.records.values() if record.source == source]
        left = [(r, home) for r in records for home in r.homes if home.node_id != node["ID"]]
        for record, home in () if force else left:
            if homes.node(home):
                raise _leaves_data_error(record, home, node, empty=empty)
            if not empty and hostname(node) in record.copies:
                raise _older_copy_error(record, home, node)
        if empty:
            allowed_for(homes, users(), [node])
        if records:
            store.give_up(engine, source)
        if empty:
            store.set_awaits_files(engine, source, value=True)
        stopped = [each for each in users() if empty and _scales(engine, each)]
        start_commands = [_stop(engine, each) for each in stopped]
        for name in (each["Spec"]["Name"] for each in stopped):
            Services(engine).wait_for_surplus(Services(engine).existing(name))
        if left:
            followers = [each for each in users() if _follows(engine, each)]
            with switching(engine, operations, [source], node, followers):
                report_progress(f"switching {source} to {hostname(node)}")
        else:
            record_home(engine, source, node)
            Keeper(engine, [source]).settle()
        if not empty:
            store.set_awaits_files(engine, source, value=False)
    homes = store.load(engine)
    for service in users():
        if obstacle := homes.misplacement(service["Spec"]):
            report_warning(f"{service['Spec']['Name']} can't start with it: {obstacle}")
    if not (records or users()):
        report_warning(f"nothing has mounted a {describe(source)} so far: see `funker volume ls`")
    if empty and any(record.component == "jobs" for record in records):
        start_commands.append("funker up --new-jobs")
    previous = sorted({home.hostname for _, home in left if homes.node(home)})
    return HomeChange(tuple(previous), tuple(filter(None, start_commands)))


def _leaves_data_error(
    record: VolumeRecord, home: Home, node: Node, *, empty: bool
) -> VolumeUnavailable:
    source, name = record.source, hostname(node)
    problem = f"{home.hostname} is still in the swarm, and is the home of {source}"
    if not empty and node["ID"] not in record.node_ids:
        problem += f", unlike {name} ({record.describe_copy(name)})"
    return VolumeUnavailable(
        problem,
        hint=f"To give up the data on {home.hostname}, add `--force`. To take it along while that "
        "node is available, use `funker volume move`.",
    )


def _older_copy_error(record: VolumeRecord, home: Home, node: Node) -> VolumeUnavailable:
    source, name = record.source, hostname(node)
    return VolumeUnavailable(
        f"the copy of {source} on {name} ({record.describe_copy(name)}) lacks all that was written "
        f"on {home.hostname}",
        hint=f"A backup may be newer: {restore_command(source)}. To use this copy, add `--force`.",
    )


def _stop(engine: Engine, user: Service) -> str:
    """Stop a user until further notice. Return the command that starts it, if it needs one."""
    name, services = user["Spec"]["Name"], Services(engine)
    replicas = desired_replicas(user["Spec"])
    if is_function(user):
        services.change_spec(user, lambda spec: stop_first.scaled_spec(spec, 0))
        if policies_of(user).active_scale:
            return f"funker scale {name}=auto"
        return f"funker scale {name}={replicas}" if replicas else ""
    if is_adopted_service(user):  # a request would wake it
        owners.set_count(engine, user, 0)
        return f"funker scale {name}=auto"
    services.set_replicas_if(user, 0, lambda _: True)
    return f"docker service scale {name}={replicas}" if replicas else ""


def _scales(engine: Engine, user: Service) -> bool:
    """Whether Funker sets its replica count."""
    is_managed = is_function(user) or is_adopted_service(user) or home_constraints(user["Spec"])
    return bool(is_managed) and _is_replicated(engine, user)


def _is_replicated(engine: Engine, user: Service) -> bool:
    return desired_replicas(user["Spec"]) is not None and not runs_once(engine, user)


def _follows(engine: Engine, user: Service) -> bool:
    return _is_replicated(engine, user) and bool(
        component_of(user) or home_constraints(user["Spec"])
    )


def _require_content(
    engine: Engine, homes: Homes, source: str, node: Node, users: Sequence[Service], *, empty: bool
) -> None:
    survey = Survey(engine, container_of(users[0])["Image"] if users else "")
    content = survey.content(mount_of(users, source), [node]).get(node["ID"])
    name, data, record = hostname(node), describe(source), homes.record(source)
    if content == "files" and record and name in record.incomplete:
        raise VolumeUnavailable(
            f"the {data} on {name} is the incomplete copy of a cancelled move",
            hint=f"Repeat the move. Or run `docker volume rm {source}` there, and add `--empty`.",
        )
    if content == "files" and empty:
        raise VolumeUnavailable(
            f"the {data} on {name} has files, which Funker doesn't delete",
            hint="Leave out `--empty` to use them.",
        )
    if content != "files" and not empty:
        problem = f"{name} has no files in a {data}"
        remedy = f"Restore them with {restore_command(source)}"
        if record and node["ID"] not in record.node_ids and any(map(homes.node, record.homes)):
            remedy += f", or copy them with `funker volume move {source} {name}`"
        raise MissingResource(
            problem if content else f"Funker can't read a {data} on {name}",
            hint=f"{remedy}. To go on without the data, add `--empty`.",
        )
