"""Warns of the databases that are deleted with a function's replicas."""

from __future__ import annotations

from collections.abc import Iterable

from funker.backends.interfaces.connections import Connector
from funker.backends.propagation import router_status
from funker.protocol.errors import FunkerError
from funker.spec.environments import temporary_owner
from funker.spec.function import FunctionSettings


def database_warnings(backend: Connector, functions: Iterable[FunctionSettings]) -> dict[str, str]:
    """Return a warning for each function whose replicas have a database in their own directory."""
    # `funker dev` keeps the databases of its functions.
    names = [
        spec.name for spec in functions if not (spec.read_only or temporary_owner(spec.labels))
    ]
    try:
        statuses = router_status(backend).functions if names else {}
    except FunkerError:
        return {}  # the replicas' logs have the warning, too
    warnings = {name: statuses[name].database_warning for name in names if name in statuses}
    return {name: warning for name, warning in warnings.items() if warning}
