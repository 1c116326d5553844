"""Controller settings that outlive its services, stored as JSON in a swarm config.

Configs are immutable, so each change creates a new one, and the newest wins. Its label is the
installation's format number.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from funker.backends.errors import BackendError
from funker.backends.installation_format import FORMAT, require_current, require_known
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.store import SETTINGS_LABEL, SwarmStore

LABEL = SETTINGS_LABEL
_SAVE_ATTEMPTS = 3
#: The field in which a restore leaves an operator's changes of the gateway, until `up` creates it.
RESTORED_GATEWAY = "gateway"
#: The field with the format for which a migration has added all that the new controller needs.
PREPARED_FORMAT = "prepared_format"


def load(engine: Engine) -> dict[str, Any]:
    """Return the saved settings. Raises `OtherFormat` for those of a later release."""
    return _read(SwarmStore(engine).items("config", LABEL))


def options(engine: Engine) -> dict[str, str] | None:
    """Return the variables of the last `funker up`, or None if there has been none."""
    return load(engine).get("settings")


def stored_format(engine: Engine) -> int | None:
    """Return the installation's format number, or None before anything has saved settings."""
    return _format(SwarmStore(engine).items("config", LABEL))


def require_prepared(engine: Engine) -> None:
    """Raise `OtherFormat` unless a controller of this release can read the stored data."""
    configs = SwarmStore(engine).items("config", LABEL)
    require_current(_read(configs).get(PREPARED_FORMAT) or _format(configs))


def _format(configs: Sequence[Item]) -> int | None:
    return int(configs[0].labels[LABEL]) if configs else None


def _read(configs: Sequence[Item]) -> dict[str, Any]:
    require_known(_format(configs))
    settings: dict[str, Any] = json.loads(configs[0].content) if configs else {}
    return settings


def save(engine: Engine, changes: Mapping[str, Any], *, format: int | None = None) -> None:
    """Without `format`, the number stays. A new installation gets the current one."""
    store = SwarmStore(engine)
    for _ in range(_SAVE_ATTEMPTS):
        old = store.items("config", LABEL)
        before = _read(old)
        settings = {**before, **changes}
        if settings == before and format in (None, _format(old)):
            return
        # Concurrent changes get the same name, so all but the first start over.
        name = f"funker-memory-{old[0].id if old else 0}"
        labels = {LABEL: str(format or _format(old) or FORMAT)}
        if store.put("config", name, json.dumps(settings).encode(), labels):
            for config in old:
                store.remove(config)
            return
    raise BackendError("other commands keep changing the controller's settings", hint="Try again.")
