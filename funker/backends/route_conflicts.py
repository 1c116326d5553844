"""Decides which function owns an address (host name and path) that several claim. Pure.

A deploy can't take another function's address. Conflicts can still arise, because stack files are
never rejected and because two deploys can race. The function that was created first then keeps the
address.

Copies of a function in a project's environments may claim the same address. The production copy
owns it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from funker.backends.errors import AddressTaken
from funker.backends.models import DeployedFunction
from funker.spec.environments import PROJECT_LABEL, read
from funker.spec.function import FunctionSettings
from funker.spec.labels import read_http
from funker.spec.route import Address


def require_free_address(
    spec: FunctionSettings,
    functions: Iterable[DeployedFunction],
    *,
    releasing: Collection[str] = (),
) -> None:
    """Raise `AddressTaken` if the spec's address belongs to another function.

    The functions in `releasing` are about to release their addresses, and are ignored.
    """
    if (address := spec.address) is None:
        return
    original = _production_identity(spec.name, spec.labels)
    claimants = [
        function
        for function in functions
        if _claimed_address(function.labels) == address
        and function.name not in releasing
        and (
            function.name == spec.name
            or _production_identity(function.name, function.labels) != original
        )
    ]
    if claimants and (owner := _owner(claimants)).name != spec.name:
        raise AddressTaken(str(address), owner.name, claimant=spec.name)


def owner_of_host(host: str, functions: Iterable[DeployedFunction]) -> str:
    """Return the name of a function served at this host name, or an empty string."""
    hosts = ((function.name, _claimed_address(function.labels)) for function in functions)
    return next((name for name, address in hosts if address and address.host == host), "")


def with_owners(functions: Sequence[DeployedFunction]) -> list[DeployedFunction]:
    """Set `address_owner` on the functions whose address belongs to another function."""
    claimants_by_address: defaultdict[Address, list[DeployedFunction]] = defaultdict(list)
    for function in functions:
        if address := _claimed_address(function.labels):
            claimants_by_address[address].append(function)
    conflicts: dict[str, tuple[Address, DeployedFunction]] = {}
    for address, claimants in claimants_by_address.items():
        owner = _owner(claimants)
        conflicts |= {
            claimant.name: (address, owner) for claimant in claimants if claimant is not owner
        }
    return [
        _without_address(function, *conflicts[function.name])
        if function.name in conflicts
        else function
        for function in functions
    ]


def _claimed_address(labels: Mapping[str, str]) -> Address | None:
    return Address.read(read_http(labels))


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
    function = replace(function, address_owner=owner.name)
    if _production_identity(function.name, function.labels) == _production_identity(
        owner.name, owner.labels
    ):
        return function  # copies of one function: intended by the project file, so no warning
    warnings = (*function.warnings, f"{address} belongs to {owner.name}, which is older")
    problem = "; ".join(warnings) if function.has_only_warnings else function.problem
    return replace(function, warnings=warnings, problem=problem)
