"""Finds which services use which, including likely uses that nothing states. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from funker.adoption.dependencies import Dependencies
from funker.adoption.inventory import InventoryItem
from funker.adoption.labels import NEEDS
from funker.adoption.roles import STORES, Role, is_shell

DEPENDS_ON = "depends_on"


class Use(NamedTuple):
    user: str
    used: str
    #: Where the user names the other service. Empty if they only share a network.
    place: str = ""


def find_uses(items: Sequence[InventoryItem], roles: Mapping[str, Role]) -> list[Use]:
    """Return at most one use for each pair of services, the stated ones first."""
    dependencies = Dependencies([item.description for item in items], ())
    uses: dict[tuple[str, str], Use] = {}
    for item in items:
        places = {
            **dict.fromkeys(item.depends_on, DEPENDS_ON),
            **dependencies.callees(item.name),
            **dict.fromkeys(dependencies.needs(item.name), NEEDS),
        }
        for used, place in places.items():
            if used in roles and used != item.name:
                uses[item.name, used] = Use(item.name, used, place)
    named = {used for _, used in uses}
    # An app may have its database's name in a configuration file, or as a default.
    stores = [item for item in items if roles[item.name] in STORES]
    apps = [item for item in items if roles[item.name] not in (*STORES, Role.PROXY)]
    for store in stores:
        networks = store.description.networks if store.name in named else store.private_networks
        for app in apps:
            is_in_stack = app.description.stack == store.description.stack != ""
            if is_in_stack and not is_shell(app) and {*networks} & {*app.description.networks}:
                uses.setdefault((app.name, store.name), Use(app.name, store.name))
    return [*uses.values()]
