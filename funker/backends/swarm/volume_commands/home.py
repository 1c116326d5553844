"""`funker volume home`: chooses a node's copy of a volume. Raises Docker's errors."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import (
    MissingResource,
    VolumeUnavailable,
)
from funker.backends.operations.manager import Operations
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.services.components import component_of
from funker.backends.swarm.services.exclusion_label import (
    home_constraints,
)
from funker.backends.swarm.services.placement import (
    hostname,
)
from funker.backends.swarm.services.service_reader import (
    container_of,
    desired_replicas,
)
from funker.backends.swarm.temporary_service import runs_once
from funker.backends.swarm.volume_commands.lookup import (
    mount_of,
    mounting,
    named_node,
    operation_names,
)
from funker.backends.swarm.volume_commands.switch import record_home, switching
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.rule import Homes, describe
from funker.backends.swarm.volumes.survey import Survey
from funker.progress_log import report_progress, report_warning


def set_home(
    engine: Engine, operations: Operations, source: str, node_name: str, *, empty: bool, force: bool
) -> list[str]:
    """See `VolumeManager.set_volume_home`."""

    def users() -> list[Service]:
        return mounting(engine.api.services(), source)

    if any(map(component_of, users())):
        hint = "For the job store, use `funker up --jobs-on NODE`, or `--new-jobs`."
        raise VolumeUnavailable(f"{source} belongs to the controller", hint=hint)
    with operations.hold_all(
        "change of a volume's home", lambda: operation_names([source], users())
    ):
        homes = store.load(engine)
        node = named_node(homes, node_name)
        _require_content(engine, homes, source, node, users(), empty=empty)
        records = [record for record in homes.records.values() if record.source == source]
        left = [(r, home) for r in records for home in r.homes if home.node_id != node["ID"]]
        is_new = all(node["ID"] not in record.node_ids for record in records)
        for record, home in left if is_new and not force else ():
            if (empty or hostname(node) in record.copies) and not homes.home_problem(record, home):
                raise VolumeUnavailable(
                    f"{home.hostname} is available, and has newer data in {source}",
                    hint=f"`funker volume move {source} {node_name}` takes that along. To leave it "
                    "behind, add `--force`.",
                )
        if left:
            followers = [each for each in users() if _follows(engine, each)]
            with switching(engine, operations, [source], node, followers):
                report_progress(f"switching {source} to {hostname(node)}")
        else:
            record_home(engine, source, node)
            Keeper(engine, [source]).settle()
    homes = store.load(engine)
    for service in users():
        if obstacle := homes.obstacle(service["Spec"]):
            report_warning(f"{service['Spec']['Name']} can't start with it: {obstacle}")
    if not (records or users()):
        report_warning(f"nothing has mounted a {describe(source)} so far: see `funker volume ls`")
    return sorted({home.hostname for _, home in left})


def _follows(engine: Engine, user: Service) -> bool:
    is_replicated = desired_replicas(user["Spec"]) is not None and not runs_once(engine, user)
    return is_replicated and bool(home_constraints(user["Spec"]))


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
        remedy = "Restore them there first"
        if record and node["ID"] not in record.node_ids:
            remedy += f", or copy them with `funker volume move {source} {name}`"
        raise MissingResource(
            problem if content else f"Funker can't read a {data} on {name}",
            hint=f"{remedy}. To go on without the data, add `--empty`.",
        )
