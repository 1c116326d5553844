"""Decides which function owns an address (host name and path) that several claim. Pure.

A deploy can't take another function's address. Conflicts can still arise, because stack files are
never rejected and because two deploys can race. The function that was created first then keeps the
address.

Copies of a function in a project's environments may claim the same address. The production copy
owns it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from funker.backends.errors import AddressTaken
from funker.backends.models import DeployedFunction
from funker.protocol.conditions import causes
from funker.spec.environments import PROJECT_LABEL, read
from funker.spec.function import FunctionSettings
from funker.spec.labels import read_http
from funker.spec.route import Address


def require_free_address(
    spec: FunctionSettings,
    functions: Iterable[DeployedFunction],
    *,
    vacating: Collection[str] = (),
) -> None:
    """Raise `AddressTaken` if one of the spec's addresses belongs to another function.

    The functions in `vacating` are about to give up their addresses, and are ignored.
    """
    original = _production_identity(spec.name, spec.labels)
    rivals = [
        function
        for function in functions
        if function.name not in vacating
        and (
            function.name == spec.name
            or _production_identity(function.name, function.labels) != original
        )
    ]
    claimants = _claimants_by_address(rivals)
    for address in spec.addresses:
        if address in claimants and (owner := _owner(claimants[address])).name != spec.name:
            raise AddressTaken(str(address), owner.name, claimant=spec.name)


def owner_of_host(host: str, functions: Iterable[DeployedFunction]) -> str:
    """Return the name of a function served at this host name, or an empty string."""
    routes = _claimants_by_address(functions).items()
    return next((claimants[0].name for address, claimants in routes if address.host == host), "")


def with_owners(functions: Sequence[DeployedFunction]) -> list[DeployedFunction]:
    """Set `lost_hosts` on the functions that claim an address of another function."""
    by_name = {function.name: function for function in functions}
    for address, claimants in _claimants_by_address(functions).items():
        owner = _owner(claimants)
        for claimant in claimants:
            if claimant is not owner:
                by_name[claimant.name] = _without_address(by_name[claimant.name], address, owner)
    return [*by_name.values()]


def _claimants_by_address(
    functions: Iterable[DeployedFunction],
) -> dict[Address, list[DeployedFunction]]:
    claimants: dict[Address, list[DeployedFunction]] = {}
    for function in functions:
        for address in read_http(function.labels).addresses:
            claimants.setdefault(address, []).append(function)
    return claimants


def _owner(claimants: Sequence[DeployedFunction]) -> DeployedFunction:
    originals = {
        function.name: _production_identity(function.name, function.labels)
        for function in claimants
    }
    oldest = min(claimants, key=lambda function: (function.created, function.name))
    copies = [
        function for function in claimants if originals[function.name] == originals[oldest.name]
    ]
    return min(
        copies,
        key=lambda function: (
            function.name != originals[function.name][1],
            function.created,
            function.name,
        ),
    )


def _production_identity(name: str, labels: Mapping[str, str]) -> tuple[str, str]:
    """Return a function's project and its name in production, whichever environment it is in."""
    if environment := read(labels):
        return environment.project, name.removesuffix(environment.suffix)
    return labels.get(PROJECT_LABEL, "").partition("/")[0], name


def _without_address(
    function: DeployedFunction, address: Address, owner: DeployedFunction
) -> DeployedFunction:
    function = replace(function, lost_hosts=(*function.lost_hosts, address.host))
    if _production_identity(function.name, function.labels) == _production_identity(
        owner.name, owner.labels
    ):
        return function  # copies of one function: intended by the project file, so no warning
    warning = f"{address} belongs to {owner.name}, which is older"
    return function.with_conditions(*causes("advisory", warning))
