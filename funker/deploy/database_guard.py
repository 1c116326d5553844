"""Refuses commands that would delete a database with a function's replicas.

A rollback, a removal, revoking a secret and narrowing access are urgent, so they only warn.
"""

from __future__ import annotations

from collections.abc import Iterable

from funker.backends.errors import DeployFailed
from funker.backends.interfaces.connections import Connector
from funker.backends.propagation import router_status
from funker.protocol.errors import FunkerError
from funker.protocol.status import FunctionStatus
from funker.spec import FunctionSpec, access, disposable
from funker.spec.function import FunctionSettings
from funker.spec.replica_env import environment
from funker.spec.settings_table import SETTINGS
from funker.spec.unsaved_databases import UnsavedDatabase, unsaved_databases
from funker.util.data_loss import VOLUME_HINT, loss_warning

#: The fields whose change alone replaces no replica, unless it changes their variables.
_OUTSIDE_OF_REPLICAS = {
    *(row.field.partition(".")[0] for row in SETTINGS.values() if row.label),
    *("labels", "replicas", "image_name", "platform"),
}


def database_warnings(backend: Connector, functions: Iterable[FunctionSettings]) -> dict[str, str]:
    """Return a warning for each function whose replicas have unsaved databases."""
    found = {spec.name: _find(backend, spec, spec) for spec in functions}
    return {name: loss_warning(_paths(databases)) for name, databases in found.items() if databases}


def require_saved(
    backend: Connector,
    current: FunctionSettings,
    action: str,
    *,
    wanted: FunctionSettings | None = None,
    is_in_file: bool = False,
) -> None:
    """Raise `DeployFailed` if `action`, which stops the function's replicas, deletes a database.

    `wanted` is the version of a deploy, whose label counts instead of the current one.
    """
    if current.isolation == "container":  # each call's files end with that call
        return
    wanted = wanted or current
    if not (databases := _find(backend, current, wanted)):
        return
    paths = _paths(databases)
    commands = ", ".join(dict.fromkeys(map(_how_to_rescue, databases)))
    consent = disposable.setting(wanted.labels, paths, is_in_file=is_in_file)
    raise DeployFailed(
        f"{current.name}: {action} would delete {', '.join(paths)}, which "
        f"{'is' if len(paths) == 1 else 'are'} on no volume",
        hint=f"Copy the data out while nothing writes to it: {commands}. Then, or if it may be "
        f"lost, deploy with `{consent}`. {VOLUME_HINT}.",
    )


def must_keep_databases(current: FunctionSpec, wanted: FunctionSpec) -> bool:
    """Whether a deploy stops replicas for any other reason than a revoked secret or less access."""
    urgent: list[str] = []
    if {each.source for each in current.secrets} - {each.source for each in wanted.secrets}:
        urgent.append("secrets")
    if access.Access.of(current).beyond(access.Access.of(wanted)):
        urgent += access.FIELDS
    if current.internet and not wanted.internet:
        urgent.append("internet")
    rest = wanted.model_copy(update={field: getattr(current, field) for field in urgent})
    return stops_replicas(current, rest)


def stops_replicas(current: FunctionSpec, wanted: FunctionSpec) -> bool:
    """Whether a deploy replaces replicas, or lowers their number."""
    replicas = wanted.scale.clamp(current.replicas) if wanted.scale else wanted.replicas
    fields = FunctionSpec.model_fields.keys() - _OUTSIDE_OF_REPLICAS
    return (
        replicas < current.replicas
        or environment(current) != environment(wanted)
        or any(getattr(current, field) != getattr(wanted, field) for field in fields)
    )


def _find(
    backend: Connector, current: FunctionSettings, wanted: FunctionSettings
) -> list[UnsavedDatabase]:
    if current.read_only:
        return []
    try:
        status = router_status(backend).functions.get(current.name, FunctionStatus())
    except FunkerError:
        return []  # a broken controller must not block a repair. The replicas' logs have a warning
    return unsaved_databases(wanted, status.replicas)


def _paths(databases: Iterable[UnsavedDatabase]) -> list[str]:
    return sorted({database.path for database in databases})


def _how_to_rescue(database: UnsavedDatabase) -> str:
    replica = database.replica
    where = "" if replica.host_directory else f" on the node {replica.node}"
    return f"`{database.rescue_command}`{where}"
