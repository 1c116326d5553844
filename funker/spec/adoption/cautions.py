"""Finds what sleep would lose although the reconciler allows it. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from funker.names.lookup import short
from funker.spec.adoption.finding import Finding
from funker.spec.adoption.images import has_data_mount
from funker.spec.adoption.inventory import InventoryItem
from funker.spec.adoption.roles import STORES, Role, background_work, is_backend

#: Matches the options with which Redis is only a cache.
_has_cache_options = re.compile(r"--maxmemory-policy[ =]allkeys").search
#: Images declare these as volumes, but keep nothing there that a single server needs again.
_is_disposable_volume = re.compile(r"^/(?:data/configdb|tmp|run|var/(?:run|log|cache))\b").search


def find_cautions(item: InventoryItem, role: Role) -> Iterator[Finding]:
    service = item.description
    unmounted = [path for path in item.unmounted_volumes if not _is_disposable_volume(path)]
    if role is Role.KEY_VALUE_STORE:
        if not (has_data_mount(service) or _is_cache(item)):
            problem = "it has no volume, so each sleep deletes its queued jobs and sessions"
            yield Finding(problem, "Mount a volume, unless it is only a cache")
    elif unmounted:
        problem = f"its image has a VOLUME at {', '.join(unmounted)}, which each sleep empties"
        yield Finding(problem, "Mount a named volume there first")
    public_networks = [name for name in service.networks if name not in item.private_networks]
    if (role in STORES or is_backend(item)) and public_networks:
        problem = f"other stacks can reach it on {public_networks[0]}, and wouldn't wake it"
        yield Finding(problem, "Check that none uses it")
    if work := background_work(item):
        yield Finding(f"sleep pauses its {work}")


def _is_cache(item: InventoryItem) -> bool:
    service = item.description
    is_named_cache = "cache" in short(service.name, service.stack).lower()
    return is_named_cache or bool(_has_cache_options(" ".join(service.arguments)))
