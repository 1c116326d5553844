"""Refuses commands that would delete a database with a function's replicas.

A rollback, a removal, revoking a secret and narrowing access are urgent, so they only warn. Other
commands are also refused if the router, which has the replicas' reports, doesn't respond.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from funker.backends.errors import BackendError, DeployFailed
from funker.backends.interfaces.combined import FunctionLocator
from funker.backends.interfaces.connections import Connector
from funker.backends.models import DeployedFunction
from funker.backends.propagation import router_status
from funker.protocol.errors import FunkerError
from funker.protocol.status import FunctionStatus
from funker.spec import FunctionSpec, access, disposable
from funker.spec.environments import temporary_owner
from funker.spec.function import FunctionSettings
from funker.spec.replica_env import environment
from funker.spec.settings_table import SETTINGS
from funker.spec.unsaved_databases import UnsavedDatabase, unsaved_databases
from funker.spec.versions import in_order
from funker.util.data_loss import VOLUME_HINT, loss_warning

#: The fields whose change alone replaces no replica, unless it changes their variables.
_OUTSIDE_OF_REPLICAS = {
    *(row.field.partition(".")[0] for row in SETTINGS.values() if row.label),
    *("labels", "replicas", "image_name", "platform"),
}


def database_warnings(backend: Connector, functions: Iterable[FunctionSettings]) -> dict[str, str]:
    """Return a warning for each function whose replicas have unsaved databases."""
    warnings = {}
    for spec in functions:
        with contextlib.suppress(FunkerError):  # the replicas' logs have a warning, too
            if databases := _find(backend, spec, spec):
                warnings[spec.name] = loss_warning(_paths(databases))
    return warnings


def require_saved(
    backend: FunctionLocator,
    current: FunctionSettings,
    action: str,
    *,
    wanted: FunctionSettings | None = None,
    is_in_file: bool = False,
) -> None:
    """Raise `BackendError` if `action`, which stops the function's replicas, may delete a database.

    `wanted` is the version of a deploy, whose label counts instead of the current one.
    """
    if current.isolation == "container":  # each call's files end with that call
        return
    wanted = wanted or current
    try:
        databases = _find(backend, current, wanted)
    except FunkerError as error:
        function = backend.find(current.name)
        if not (function.running and function.needs_router):  # one without a key never reports
            return
        consent = disposable.setting({}, ["/"], is_in_file=is_in_file)
        raise BackendError(
            f"{current.name}: can't tell whether {action} would delete a database: {error.message}",
            hint="Run `funker up`, and try again. If all its files may be lost, deploy with "
            f"`{consent}`.",
        ) from error
    if not databases:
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


def require_no_silent_replicas(function: DeployedFunction) -> None:
    """Raise `BackendError` if a function whose runtime reports no databases may have one."""
    spec = function.spec
    if function.running and spec.isolation != "container" and _may_have_databases(spec, spec):
        raise BackendError(
            f"{spec.name}: can't tell whether a rebuild would delete a database, because its "
            "runtime is too old to report one",
            hint="`docker diff CONTAINER` lists the files that a replica has written, and "
            f"`docker cp` saves them. Then run `funker rebuild --force {spec.name}`.",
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
    current, wanted = in_order(current), in_order(wanted)
    fields = FunctionSpec.model_fields.keys() - _OUTSIDE_OF_REPLICAS
    return (
        replicas < current.replicas
        or environment(current) != environment(wanted)
        or any(getattr(current, field) != getattr(wanted, field) for field in fields)
    )


def _find(
    backend: Connector, current: FunctionSettings, wanted: FunctionSettings
) -> list[UnsavedDatabase]:
    """Raises `FunkerError` if no router responds."""
    if not _may_have_databases(current, wanted):
        return []
    status = router_status(backend).functions.get(current.name, FunctionStatus())
    return unsaved_databases(wanted, status.replicas)


def _may_have_databases(current: FunctionSettings, wanted: FunctionSettings) -> bool:
    return not (
        current.read_only
        or temporary_owner(wanted.labels)
        or "/" in disposable.paths_of(wanted.labels)
    )


def _paths(databases: Iterable[UnsavedDatabase]) -> list[str]:
    return sorted({database.path for database in databases})


def _how_to_rescue(database: UnsavedDatabase) -> str:
    replica = database.replica
    where = "" if replica.host_directory else f" on the node {replica.node}"
    return f"`{database.rescue_command}`{where}"
