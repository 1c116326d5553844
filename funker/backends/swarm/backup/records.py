"""The public key for backups and the marker of an unfinished restore, each in a swarm config."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterator

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.store import SwarmStore
from funker.backup import stored_key
from funker.backup.restore_state import RestoreMarker, require_complete

#: Marks the config with the public key that backups are encrypted with.
KEY_LABEL = "funker.backup-key"
#: Marks the config that records an unfinished restore.
MARKER_LABEL = "funker.restore"


def read_public_key(engine: Engine) -> str:
    content = _read(engine, KEY_LABEL)
    return "" if content is None else stored_key.decode(content)


def write_public_key(engine: Engine, public_key: str) -> None:
    _write(engine, KEY_LABEL, stored_key.encode(public_key))


def read_marker(engine: Engine) -> RestoreMarker | None:
    content = _read(engine, MARKER_LABEL)
    return None if content is None else RestoreMarker.parse(content)


def write_marker(engine: Engine, marker: RestoreMarker) -> None:
    _write(engine, MARKER_LABEL, marker.model_dump_json().encode())


@contextlib.contextmanager
def restore_finished(engine: Engine) -> Iterator[None]:
    """Guard a block that starts the controller, and then remove the marker of a restore.

    Raises `RestoreIncomplete`.
    """
    engine.require_manager()
    require_complete(read_marker(engine))
    yield
    store = SwarmStore(engine)
    for item in reversed(store.items("config", MARKER_LABEL)):  # the newest one counts
        store.remove(item)


def _read(engine: Engine, label: str) -> bytes | None:
    items = SwarmStore(engine).items("config", label)
    return items[0].content if items else None


def _write(engine: Engine, label: str, content: bytes) -> None:
    name = f"{label.replace('.', '-')}-{secrets.token_hex(4)}"
    SwarmStore(engine).replace("config", name, content, label, "true")
